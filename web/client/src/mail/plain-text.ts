/** Splits a plain-text message into text, quotes, signature and links, for display. */
import { outlookQuoteStart } from "./outlook-quote.ts";

export type TextBlock = { kind: "text" | "quote" | "signature"; text: string; isFolded: boolean };

export type TextSpan = { text: string; link: string | null };

/** Folding a shorter quote saves no space. */
const FOLDED_LINES_MIN = 4;

/** Each block, run and link is an element. Text with more of them is shown with less markup. */
const BLOCKS_MAX = 1_000;
const RUNS_MAX = 100;
const SPANS_MAX = 10_000;

/** Deeper quotes get no more bars, which would leave no room for their text. */
const QUOTE_DEPTH_MAX = 6;

const ATTRIBUTION = /^(On|Am|Le|El|Il|Op|Den|\d{1,4}[-./]).{5,200}:$/;

function kindOf(line: string): TextBlock["kind"] {
  return line.startsWith(">") ? "quote" : "text";
}

export function textBlocks(text: string, mayFold = true): TextBlock[] {
  const body = text.replace(/\r\n?/g, "\n").trimEnd();
  const signatureAt = body.search(/^-- $/m);
  const signature = signatureAt >= 0 && !/^>/m.test(body.slice(signatureAt)) ? body.slice(signatureAt) : "";
  const lines = (signature ? body.slice(0, signatureAt) : body).split("\n");
  const blocks: { kind: TextBlock["kind"]; lines: string[] }[] = [];
  for (const line of lines) {
    const last = blocks.at(-1);
    const kind = kindOf(line);
    if (last && (last.kind === kind || (kind === "text" && line.trim() === ""))) last.lines.push(line);
    else blocks.push({ kind, lines: [line] });
  }
  // The limit on links applies to each block, so many blocks would multiply it.
  const isCrowded = blocks.length > BLOCKS_MAX || 2 * (body.match(LINK)?.length ?? 0) > SPANS_MAX;
  if (isCrowded) return [{ kind: "text", text: body, isFolded: false }];
  const all = body.split("\n");
  const start = mayFold ? outlookQuoteStart(all) : -1;
  if (start > 0) {
    const quote: TextBlock = { kind: "quote", text: all.slice(start).join("\n"), isFolded: true };
    return [...textBlocks(all.slice(0, start).join("\n"), false), quote];
  }
  const result = blocks.flatMap((block, index): TextBlock[] => {
    // Only a trailing quote is folded: inline replies need their context.
    const isFolded = mayFold && block.kind === "quote" && index === blocks.length - 1 && index > 0;
    const isLong = block.lines.length >= FOLDED_LINES_MIN;
    return [{ kind: block.kind, text: block.lines.join("\n"), isFolded: isFolded && isLong }];
  });
  takeAttribution(result);
  if (signature) result.push({ kind: "signature", text: signature, isFolded: false });
  return result.filter((block) => block.text.trim() !== "");
}

/** Moves an attribution ("On Monday, Anna wrote:") into the quote that it introduces. */
function takeAttribution(blocks: TextBlock[]): void {
  const [before, quote] = blocks.slice(-2);
  if (!before || !quote?.isFolded) return;
  const lines = before.text.trimEnd().split("\n");
  for (const count of [1, 2]) {
    const introduction = lines.slice(-count).join(" ");
    if (!ATTRIBUTION.test(introduction)) continue;
    before.text = lines.slice(0, -count).join("\n");
    quote.text = `${introduction}\n${quote.text}`;
    return;
  }
}

/** Splits a quote into runs of lines of equal depth, without their `>`. */
export function quoteRuns(quote: string): { depth: number; text: string }[] {
  const runs: { depth: number; text: string }[] = [];
  for (const line of quote.trimEnd().split("\n")) {
    const marks = /^(?:> ?){0,100}/.exec(line)?.[0] ?? "";
    const depth = Math.min(marks.replaceAll(" ", "").length, QUOTE_DEPTH_MAX);
    const last = runs.at(-1);
    if (last?.depth === depth) last.text += `\n${line.slice(marks.length)}`;
    else runs.push({ depth, text: line.slice(marks.length) });
    if (runs.length > RUNS_MAX) return [{ depth: 0, text: quote }];
  }
  return runs;
}

const EXAMINED_CHARS_MAX = 20_000;
const PATCH = /^(?:diff --git |@@ -\d+(?:,\d+)? \+\d)/m;

/** A gap between columns, or a table's border. Two spaces after a sentence are not a gap. */
const ALIGNED_LINE = /[^\s>](?: {3,}|\t+)\S|^ {0,8}[|+│┌├└].*[|+│┐┤┘]$/;
const ALIGNED_LINES_MIN = 3;

/** True for a patch, and for text with several consecutive lines in columns. */
export function needsFixedWidth(text: string): boolean {
  const start = text.slice(0, EXAMINED_CHARS_MAX);
  let count = 0;
  for (const line of start.split(/\r?\n/)) {
    count = ALIGNED_LINE.test(line) ? count + 1 : 0;
    if (count >= ALIGNED_LINES_MIN) return true;
  }
  return PATCH.test(start);
}

/** Mail clients wrap between these columns, less the marks of a quote. */
const WRAP_COLUMN_MIN = 66;
const WRAP_COLUMN_MAX = 80;

/** Undoes the sender's line wrapping, for a screen that would wrap each line a second time. Lists stay as they are. */
export function joinWrappedLines(text: string): string {
  const lines = text.split("\n");
  return lines
    .map((line, index) => {
      if (index === lines.length - 1) return line;
      const word = /^[("“]?\p{L}\S*/u.exec(lines[index + 1] ?? "")?.[0];
      const isFull = word && line.length + 1 + word.length >= WRAP_COLUMN_MIN && line.length <= WRAP_COLUMN_MAX;
      const isWrapped = isFull && line.length >= WRAP_COLUMN_MIN / 2 && !word.endsWith(":");
      return isWrapped ? `${line.trimEnd()} ` : `${line}\n`;
    })
    .join("");
}

/** Addresses must start at a word boundary and have bounded parts, so matching stays linear on long unbroken text. */
const LINK = /\b(?:https?:\/\/|www\.)[^\s<>"]+|(?<![\w.+-])[\w.+-]{1,64}@[\w-]{1,63}(?:\.[\w-]{1,63})+/gi;

const PUNCTUATION = ".,;:!?'*";

function withoutPunctuation(link: string): string {
  let end = link.length;
  while (end > 0 && PUNCTUATION.includes(link.charAt(end - 1))) end -= 1;
  return link.slice(0, end);
}

export function textSpans(text: string): TextSpan[] {
  const spans: TextSpan[] = [];
  let end = 0;
  for (const match of text.matchAll(LINK)) {
    if (spans.length >= SPANS_MAX) break;
    // Trailing punctuation is not part of the link, except a bracket that the link itself opened.
    let found = withoutPunctuation(match[0]);
    if (found.endsWith(")") && !found.includes("(")) found = found.slice(0, -1);
    const link = /^https?:/i.test(found) ? found : `${/^[\w.+-]+@/.test(found) ? "mailto:" : "https://"}${found}`;
    spans.push({ text: text.slice(end, match.index), link: null }, { text: found, link });
    end = match.index + found.length;
  }
  spans.push({ text: text.slice(end), link: null });
  return spans.filter((span) => span.text !== "");
}
