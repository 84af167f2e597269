/** Splits a plain-text message into text, quotes, signature and links, for display. */

export type TextBlock = { kind: "text" | "quote" | "signature"; text: string; isFolded: boolean };

export type TextSpan = { text: string; link: string | null };

/** Folding a shorter quote saves no space. */
const FOLDED_LINES_MIN = 4;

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
    // Trailing punctuation is not part of the link, except a bracket that the link itself opened.
    let found = withoutPunctuation(match[0]);
    if (found.endsWith(")") && !found.includes("(")) found = found.slice(0, -1);
    const link = /^https?:/i.test(found) ? found : found.includes("@") ? `mailto:${found}` : `https://${found}`;
    spans.push({ text: text.slice(end, match.index), link: null }, { text: found, link });
    end = match.index + found.length;
  }
  spans.push({ text: text.slice(end), link: null });
  return spans.filter((span) => span.text !== "");
}
