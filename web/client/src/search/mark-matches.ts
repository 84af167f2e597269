/** Marks search matches in a displayed message. The server names them as they are written, so nothing is stemmed here. */

/** Bounds the work in a very long message. */
const MARKS_MAX = 1_000;

/** The server may see a word boundary where this file sees none. A shorter match must stand alone all the same. */
const WORD_PART_CHARS_MIN = 4;

/** Scripts in which spaces do not delimit what is searched. */
const UNSPACED = ["Han", "Hiragana", "Katakana", "Hangul", "Thai", "Lao", "Khmer", "Myanmar"]
  .map((script) => `\\p{scx=${script}}`)
  .join("");

const INSIDE_WORD = new RegExp(`^(?:(?![${UNSPACED}])[\\p{L}\\p{N}]){2}$`, "u");

const LINE_BREAKING = /^(p|div|br|hr|h\d|li|d[dt]|t[dh]|pre|blockquote|center|section|article|header|footer|address)$/;
const SKIPPED = /^(style|title|svg|math|textarea|select)$/;

/** Inline and important, to hold against the message's own styles and the dark theme. */
const MARK_STYLE = "background: #fbe9a7 !important; color: #1f2428 !important";

export interface MatchedWords {
  words: string[];
  /** The message's subject, which may be the only place where a word has matched. */
  subject: string;
}

type Span = [start: number, end: number];

/** Sorted, disjoint places of the words. One that occurs as a whole is not marked inside others: "port" in "report". */
export function findMatches(text: string, { words, subject }: MatchedWords): Span[] {
  const spans = words.flatMap((word) => {
    const { all, whole } = occurrences(text, word);
    const isWhole = whole.length + occurrences(subject, word).whole.length > 0;
    return isWhole || word.length < WORD_PART_CHARS_MIN ? whole : all;
  });
  const merged: Span[] = [];
  for (const span of spans.sort(([a], [b]) => a - b)) {
    const last = merged.at(-1);
    if (last && span[0] < last[1]) last[1] = Math.max(last[1], span[1]);
    else merged.push(span);
  }
  return merged.slice(0, MARKS_MAX);
}

/** Wraps the matches in `<mark data-match>`, also across elements, and opens the quotes that hide them. */
export function markMatches(root: Element, matched: MatchedWords | null): void {
  if (!matched?.words.length) return;
  const { text, nodes } = readText(root);
  // Working backwards keeps the earlier offsets valid.
  for (const [start, end] of findMatches(text, matched).reverse()) {
    for (let last = nodes.at(-1); last; last = nodes.at(-1)) {
      wrap(last.node, Math.max(start - last.offset, 0), Math.min(end - last.offset, last.node.length));
      if (last.offset <= start) break;
      nodes.pop();
    }
  }
  for (const fold of root.querySelectorAll("details")) fold.open ||= fold.querySelector("[data-match]") !== null;
}

function occurrences(text: string, word: string): { all: Span[]; whole: Span[] } {
  // Soft hyphens may interrupt a word, and line breaks with quote marks a phrase.
  const parts = (word.match(/[^\s>]+/g) ?? []).map((part) =>
    (part.match(/\P{Cf}/gu) ?? []).map((letter) => `\\u{${letter.codePointAt(0)?.toString(16)}}`).join("\\p{Cf}*"),
  );
  const found = parts.some(Boolean) ? [...text.matchAll(new RegExp(parts.join("[\\s>]+"), "gu"))] : [];
  const all = found.map(({ index, 0: { length } }): Span => [index, index + length]);
  return { all, whole: all.filter((span) => !span.some((at) => INSIDE_WORD.test(text.substring(at - 1, at + 1)))) };
}

function readText(root: Element) {
  const nodes: { node: Text; offset: number }[] = [];
  let text = "";
  const visit = (node: Node) => {
    const name = node.nodeName.toLowerCase();
    if (node.nodeType === Node.TEXT_NODE) {
      nodes.push({ node: node as Text, offset: text.length });
      text += node.nodeValue;
    } else if (!SKIPPED.test(name)) {
      const gap = LINE_BREAKING.test(name) ? "\n" : "";
      text += gap;
      node.childNodes.forEach(visit);
      text += gap;
    }
  };
  visit(root);
  return { text, nodes };
}

function wrap(node: Text, start: number, end: number): void {
  if (end <= start || !node.data.slice(start, end).trim()) return;
  const mark = node.ownerDocument.createElement("mark");
  mark.dataset.match = "";
  mark.style.cssText = MARK_STYLE;
  const match = node.splitText(start);
  match.splitText(end - start);
  match.replaceWith(mark);
  mark.append(match);
}
