import { isUtf8 } from "node:buffer";
import descriptor from "protobufjs/ext/descriptor.js";
import textformat from "protobufjs/ext/textformat.js";
import { getErrorMessage } from "../../lib/errors.js";

/** An error in a .proto file, formatted as `file:line: message`. */
export class SchemaError extends Error {
  override readonly name = "SchemaError";
}

export interface Token {
  /** Empty at the end of the file. */
  readonly text: string;
  /** `file:line`. */
  readonly location: string;
  /** The comment directly above the token. */
  readonly leading: string | null;
  /** The comment that follows the token on its line. */
  trailing: string | null;
}

export function errorAt({ location }: Token, text: string, cause?: unknown): SchemaError {
  return new SchemaError(`${location}: ${text}`, { cause });
}

/** A comment, or a token: a word, a number, a string or any other character. */
const lexeme =
  /(\/\/[^\n]*|\/\*[\s\S]*?\*\/)|[A-Za-z_]\w*|\.?\d(?:[eE][+-]|[\w.])*|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'|\S|\n|$/g;

/** A cursor over the tokens of a .proto file. Its methods throw SchemaError at an unexpected token. */
export class Tokens {
  readonly #tokens: Token[] = [];
  #index = 0;

  constructor(path: string, source: string) {
    let [line, tokenLine, commentLine] = [1, 0, 0];
    let comments: string[] = [];
    for (const [text, comment] of source.matchAll(lexeme)) {
      if (line > commentLine + 1) comments = [];
      if (comment !== undefined) {
        if (line === tokenLine) this.#tokens.at(-1)!.trailing = stripMarkers(comment);
        else comments.push(stripMarkers(comment));
        commentLine = line += comment.split("\n").length - 1;
      } else if (text === "\n") line++;
      else {
        const leading = comments.splice(0).join("\n").trim() || null;
        this.#tokens.push({ text, location: `${path}:${line}`, leading, trailing: null });
        tokenLine = line;
      }
    }
  }

  peek(offset = 0): Token {
    return this.#tokens[this.#index + offset] ?? this.#tokens.at(-1)!;
  }

  /** Consumes the next token if it is `text`. */
  accept(text: string): boolean {
    if (this.peek().text !== text) return false;
    this.#index++;
    return true;
  }

  expect(text: string): void {
    if (!this.accept(text)) throw this.unexpected(`"${text}"`);
  }

  unexpected(expected: string): SchemaError {
    const { text } = this.peek();
    const found = text === "" ? "end of file" : `token ${text}`;
    return errorAt(this.peek(), `illegal ${found}: expected ${expected}`);
  }

  /** Consumes a token that matches `pattern`. */
  read(pattern: RegExp, expected: string): string {
    if (!pattern.test(this.peek().text)) throw this.unexpected(expected);
    return this.#tokens[this.#index++]!.text;
  }

  readName(): string {
    return this.read(/^[A-Za-z_]/, "a name");
  }

  /** Reads a name such as `a.b` or `.a.b`. */
  readPath(): string {
    let path = (this.accept(".") ? "." : "") + this.readName();
    while (this.accept(".")) path += `.${this.readName()}`;
    return path;
  }

  readInteger(min: bigint | number, max: bigint | number): bigint {
    const sign = this.accept("-") ? -1n : 1n;
    const digits = this.read(/^(?:0x[\da-f]+|0[0-7]*|[1-9]\d*)$/i, "an integer");
    const value = sign * BigInt(digits.replace(/^0(?=\d)/, "0o"));
    if (value >= min && value <= max) return value;
    throw errorAt(this.peek(-1), `${value} is out of range: expected ${min} to ${max}`);
  }

  /** Reads adjacent string literals, and returns the bytes that they denote. */
  readBytes(): Buffer {
    const text = `string_value: ${this.#readLiterals()}`;
    try {
      // The text format has the same escape sequences, so any message with a bytes field can decode them.
      const message = textformat.fromText(descriptor.UninterpretedOption, text);
      return Buffer.from(Reflect.get(message, "stringValue") as Uint8Array);
    } catch (error) {
      throw errorAt(this.peek(-1), getTextFormatMessage(error), error);
    }
  }

  readString(): string {
    const bytes = this.readBytes();
    if (!isUtf8(bytes)) throw errorAt(this.peek(-1), "the string is not valid UTF-8");
    return bytes.toString();
  }

  /** Reads the value of an option, and returns it in protobuf's text format. */
  readValue(): string {
    if (this.isAtString()) return this.#readLiterals();
    if (this.peek().text !== "{")
      return (this.accept("-") ? "-" : "") + this.read(/^\.?\w/, "a value");
    const parts = [];
    let depth = 0;
    do {
      const text = this.read(/./, '"}"');
      depth += Number(text === "{") - Number(text === "}");
      parts.push(text);
    } while (depth > 0);
    return parts.join(" ");
  }

  isAtString(): boolean {
    return /^["']./.test(this.peek().text);
  }

  #readLiterals(): string {
    let literals = "";
    do literals += this.read(/^["']./, "a string");
    while (this.isAtString());
    return literals;
  }
}

/** Drops the line number, which refers to the text that was passed to the text format parser. */
export function getTextFormatMessage(error: unknown): string {
  return getErrorMessage(error).replace(/ \(line \d+\)$/, "");
}

function stripMarkers(comment: string): string {
  const text = comment.startsWith("//") ? comment.replace(/^\/+/, "") : comment.slice(2, -2);
  const lines = text.split("\n").map((line) => line.replace(/^\s*\*/, "").trim());
  return lines.join("\n").trim();
}
