/** Reads `format=flowed` text (RFC 3676). */

const FLOWED = /;\s*format\s*=\s*"?flowed\b/i;
const DELETES_SPACE = /;\s*delsp\s*=\s*"?yes\b/i;

const SIGNATURE_SEPARATOR = "-- ";

/** Joins the lines of each paragraph, if `contentType` says that the text is flowed. Quotes keep their `>`. */
export function unflow(text: string, contentType: string | null | undefined): string {
  if (!contentType || !FLOWED.test(contentType)) return text;
  const deletesSpace = DELETES_SPACE.test(contentType);
  const paragraphs: { depth: number; text: string; isOpen: boolean }[] = [];
  // Quote marks are counted first, then stuffing is removed, then a trailing space marks a flowed line.
  for (const line of text.split(/\r?\n/)) {
    const depth = line.search(/[^>]|$/);
    const content = line.slice(line[depth] === " " ? depth + 1 : depth);
    const isSeparator = content === SIGNATURE_SEPARATOR;
    const isOpen = content.endsWith(" ") && !isSeparator;
    const piece = isOpen && deletesSpace ? content.slice(0, -1) : content;
    const last = paragraphs.at(-1);
    if (last?.isOpen && last.depth === depth && !isSeparator) Object.assign(last, { text: last.text + piece, isOpen });
    else paragraphs.push({ depth, text: piece, isOpen });
  }
  return paragraphs
    .map(({ depth, text: content }) => {
      // An unquoted line that starts with `>` keeps its stuffing, or it would be taken for a quote.
      const hasSpace = depth > 0 ? content !== "" : content.startsWith(">");
      return ">".repeat(depth) + (hasSpace ? " " : "") + content;
    })
    .join("\n");
}
