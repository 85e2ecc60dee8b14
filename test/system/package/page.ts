import { readFileSync } from "node:fs";
import path from "node:path";
import { packageDir } from "./installed.js";

/** A Markdown file of the installed package. */
export class Page {
  readonly text: string;
  /** The shell blocks that `shell` has not returned yet. */
  readonly unused: Set<string>;
  readonly #shellBlocks: readonly string[];

  constructor(file: string) {
    this.text = readFileSync(path.join(packageDir, file), "utf8");
    // Of a transcript, only the lines that start with a prompt are commands.
    const transcripts = ["", "text", "console"]
      .flatMap((language) => this.code(language))
      .flatMap((block) => block.match(/(?<=^\$ ).*\n/gm)?.join("") ?? []);
    const scripts = ["sh", "bash", "shell"].flatMap((language) => this.code(language));
    this.#shellBlocks = [...scripts, ...transcripts];
    this.unused = new Set(this.#shellBlocks);
  }

  /** Returns the code blocks of a language, without the indentation of a list item. */
  code(language: string): string[] {
    return [...this.text.matchAll(/^( *)```(.*?)\n(.*?)^\1```$/gms)]
      .filter((match) => match[2] === language)
      .map(([, indent, , code]) => code!.replaceAll(new RegExp(`^${indent}`, "gm"), ""));
  }

  /** Returns the only shell block that contains `text`. */
  shell(text: string): string {
    const found = this.#shellBlocks.filter((block) => block.includes(text));
    if (found.length !== 1) throw new Error(`${found.length} shell blocks contain "${text}"`);
    this.unused.delete(found[0]!);
    return found[0]!;
  }
}
