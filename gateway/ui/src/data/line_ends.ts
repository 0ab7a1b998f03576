/** A text area turns every line ending into LF. These functions give an edited text its endings back. */

const LINE = /[^\r\n]*(?:\r\n|\r|\n)|[^\r\n]+/g;
const ENDING = /(?:\r\n|\r|\n)$/;

const contentOf = (line = ""): string => line.replace(ENDING, "");
const endingOf = (line = ""): string => ENDING.exec(line)?.[0] ?? "";

export function withLineFeeds(text: string): string {
  return text.replace(/\r\n?/g, "\n");
}

/** A line that the original has keeps its ending. Any other gets that of the line whose place it takes. */
export function withLineEndsOf(original: string, edited: string): string {
  const before = original.match(LINE) ?? [];
  const after = withLineFeeds(edited).match(LINE) ?? [];
  const shorter = Math.min(before.length, after.length);
  let head = 0;
  let tail = 0;
  while (head < shorter && contentOf(before[head]) === contentOf(after[head])) head++;
  while (head + tail < shorter && contentOf(before.at(-1 - tail)) === contentOf(after.at(-1 - tail))) tail++;
  const between = new Map<string, string[]>(); // the endings of each content, last first
  for (const line of before.slice(head, before.length - tail).reverse()) {
    const endings = between.get(contentOf(line)) ?? [];
    between.set(contentOf(line), endings);
    endings.push(endingOf(line));
  }
  const lastEnding = endingOf(before.at(-1)) || endingOf(before.at(-2)) || "\n";
  const endingFor = (line: string, index: number): string => {
    if (index >= after.length - tail) {
      return endingOf(before.at(index - after.length));
    }
    return (index >= head && between.get(contentOf(line))?.pop()) || endingOf(before[index]);
  };
  return after
    .map((line, index) => (endingOf(line) ? contentOf(line) + (endingFor(line, index) || lastEnding) : line))
    .join("");
}
