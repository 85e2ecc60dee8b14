import protobuf from "protobufjs";
import { getErrorMessage } from "../../lib/errors.js";

/** An error in a .proto file, formatted as `file:line: message`. */
export class SchemaError extends Error {
  override readonly name = "SchemaError";
}

/** The source text of a .proto file. Locates errors, for which protobufjs often reports no line. */
export class Source {
  readonly file: string;
  readonly text: string;
  /** The text with comments blanked out, so that searches match only declarations. */
  readonly code: string;

  constructor(file: string, text: string) {
    this.file = file;
    this.text = text;
    this.code = text.replaceAll(/\/\*[\s\S]*?\*\/|\/\/[^\n]*|"(?:\\.|[^"\\\n])*"/g, (match) =>
      match.startsWith('"') ? match : match.replaceAll(/[^\n]/g, " "),
    );
  }

  /** A negative `position` means unknown; the error then has no line number. */
  errorAt(position: number, text: string, cause?: unknown): SchemaError {
    const line = position < 0 ? "" : `:${this.code.slice(0, position).split("\n").length}`;
    return new SchemaError(`${this.file}${line}: ${text}`, { cause });
  }

  importPosition(target: string): number {
    return this.#search(new RegExp(`"${escapeRegExp(target)}"`), 0);
  }

  /** Returns the offset of the declaration of `object`, searching from its parent's declaration. */
  findPosition(object: protobuf.ReflectionObject): number {
    const { parent } = object;
    const inside = parent instanceof protobuf.Type || parent instanceof protobuf.Service;
    const start = inside ? this.findPosition(parent) : 0;
    return start < 0 ? start : this.#search(createDeclarationPattern(object), start);
  }

  /** Uses the line number in the parser's message, or else searches for the name or ID that it mentions. */
  parseError(error: unknown): SchemaError {
    const text = getErrorMessage(error);
    const located = /^(.*) \((?:.*, )?line (\d+)\)$/s.exec(text);
    if (located !== null) {
      return new SchemaError(`${this.file}:${located[2]}: ${located[1]}`, { cause: error });
    }
    return this.errorAt(this.#positionOfFault(text), text, error);
  }

  /** Locates a parser error: the second occurrence of x for `duplicate name 'x' in Type M`, otherwise the first. */
  #positionOfFault(text: string): number {
    const fault = /(?:name '([^']+)'|id (\d+)) .*in \w+ (\w+)$/.exec(text);
    if (fault === null) return -1;
    const [, name, id, parent] = fault;
    const pattern =
      name === undefined
        ? new RegExp(`=\\s*${id!}\\b`, "g")
        : new RegExp(`\\b${escapeRegExp(name)}\\s*[={(]`, "g");
    const start = Math.max(0, this.#search(new RegExp(`\\b(?:message|enum)\\s+${parent!}\\b`), 0));
    const found = [...this.code.slice(start).matchAll(pattern)].map(({ index }) => start + index);
    return (text.startsWith("duplicate") ? found[1] : undefined) ?? found[0] ?? -1;
  }

  #search(pattern: RegExp, start: number): number {
    const index = this.code.slice(start).search(pattern);
    return index < 0 ? -1 : start + index;
  }
}

function createDeclarationPattern(object: protobuf.ReflectionObject): RegExp {
  const name = escapeRegExp(object.name);
  if (object instanceof protobuf.Field) return new RegExp(`\\b${name}\\s*=\\s*${object.id}\\b`);
  return new RegExp(`\\b(?:message|enum|service|rpc|oneof|group)\\s+${name}\\b`);
}

function escapeRegExp(text: string): string {
  return text.replaceAll(/[\\^$.*+?()[\]{}|]/g, "\\$&");
}
