const maxSuggestions = 5;
const minSimilarity = 0.4;

/** Returns the few names that are most like `wanted`, best first. `Queue.enqueue` is also compared as `enqueue`. */
export function findSimilarNames(wanted: string, names: readonly string[]): string[] {
  const rate = (name: string): number =>
    Math.max(getSimilarity(wanted, name), getSimilarity(toLastPart(wanted), toLastPart(name)));
  return [...new Set(names)]
    .map((name) => ({ name, similarity: rate(name) }))
    .filter(({ similarity }) => similarity >= minSimilarity)
    .sort((a, b) => b.similarity - a.similarity)
    .slice(0, maxSuggestions)
    .map(({ name }) => name);
}

/** Returns a name without its class or directory. */
function toLastPart(name: string): string {
  return name.split(/[./]/).at(-1)!;
}

/** The Dice coefficient of the bigrams, from 0 to 1. Unlike an edit distance, it also finds a name by one of its words. */
function getSimilarity(a: string, b: string): number {
  const [first, second] = [toBigrams(a), toBigrams(b)];
  const shared = [...first].filter((bigram) => second.has(bigram));
  return (2 * shared.length) / (first.size + second.size);
}

function toBigrams(name: string): Set<string> {
  const padded = ` ${name.toLowerCase().replaceAll("-", " ")} `;
  return new Set(Array.from({ length: padded.length - 1 }, (_, at) => padded.slice(at, at + 2)));
}
