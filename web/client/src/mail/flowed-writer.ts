/** Writes `format=flowed` text (RFC 3676), whose paragraphs the recipient's client wraps to its own width. */

/** Lines up to the limit that RFC 5322 recommends stay whole. Longer ones are wrapped with room for quote marks. */
const LINE_CHARS_MAX = 78;
const WRAP_CHARS = 72;

const SIGNATURE_SEPARATOR = "-- ";

/** A line that only a patch has: the start of a Git diff, or of a unified or context hunk. */
const PATCH_LINE = /^(diff --git |@@+ -\d|\*{3} \d+(,\d+)? \*{4})/m;

/** Null if the text is better sent as it is: no line needs wrapping, or it has a patch, in which every space counts. */
export function toFlowed(text: string): string | null {
  if (PATCH_LINE.test(text)) return null;
  const lines = text.split(/\r?\n/);
  const paragraphs = lines.map(flowLine);
  return paragraphs.some((wrapped) => wrapped.length > 1) ? paragraphs.flat().join("\n") : null;
}

function flowLine(line: string): string[] {
  const quotes = /^>*/.exec(line)?.[0] ?? "";
  const content = quotes ? line.slice(quotes.length).replace(/^ /, "") : line;
  // A trailing space would join the next line to this one.
  const trimmed = content === SIGNATURE_SEPARATOR ? content : content.trimEnd();
  // Deep quotes still get some words on each line.
  const width = Math.max(WRAP_CHARS - quotes.length, WRAP_CHARS / 2);
  const pieces = line.length > LINE_CHARS_MAX ? wrap(trimmed, width) : [trimmed];
  // Space-stuffing: the reader removes one leading space.
  return pieces.map((piece) =>
    piece && (quotes || /^( |>|From )/.test(piece)) ? `${quotes} ${piece}` : quotes + piece,
  );
}

/** Breaks only after spaces, so that links stay whole. */
function wrap(text: string, width: number): string[] {
  const pieces: string[] = [];
  let piece = "";
  for (const word of text.split(/(?<= )(?! )/)) {
    if (piece.trim() && piece !== SIGNATURE_SEPARATOR && piece.length + word.length > width) {
      pieces.push(piece);
      piece = "";
    }
    piece += word;
  }
  return [...pieces, piece];
}
