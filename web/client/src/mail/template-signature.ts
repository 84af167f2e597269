/**
 * A template keeps the signature that it was saved with. A message that is made from it gets the current one.
 *
 * In HTML, `data-signature` marks it: as "exact", as "edited" if it has become the user's text, or without a value in
 * the templates of 0.4.0, where the element may also hold text that was typed next to it.
 */
import type { Identity } from "../jmap/types.ts";
import { normalizeHtml } from "../outgoing/normalize.ts";
import { type Draft, type SentText, signatureHtml, textToHtml } from "./drafts.ts";
import { htmlToText } from "./html-to-text.ts";

/** RFC 3676 §4.3. In HTML it loses its space, and starts a block of several lines. */
const SEPARATOR = /^--( $|\s*\n)/;

const POSTSCRIPT = /^\s*P\.?(P\.?)?[SD]\b/;

/** The first line of a quotation or of forwarded text. */
const QUOTE = /^(>|-{5,} .* -{5,}$)/m;

const isSentence = (line: string) => /[.?!:]\s*$/.test(line);

/** All numbers count as the same word, because they are what changes most. */
const wordsOf = (line: string): string[] =>
  line
    .toLowerCase()
    .replace(/\d[\d\s()/.-]*/g, "0")
    .match(/\p{L}+|0|^--/gu) ?? [];

/** True if the lines begin alike, share half of their words, and are both sentences or both not. */
function resembles(line: string, other: string): boolean {
  const [a, b] = [wordsOf(line), wordsOf(other)];
  const shared = a.filter((word) => b.includes(word)).length;
  return (
    shared > 0 && a[0] === b[0] && 2 * shared >= Math.max(a.length, b.length) && isSentence(line) === isSentence(other)
  );
}

/**
 * The lines that hold an earlier version of `signature`: those from a separator on, or else the last ones that are like
 * its own, in the same order. A postscript is never a part of it. If there is none, the empty range at the end.
 */
function signatureRange(lines: string[], signature: string, inserted: string): [start: number, end: number] {
  // For an identity without a signature, a block after a separator is the template's own text.
  if (!signature.trim() && !inserted.trim()) return [lines.length, lines.length];
  const isBlank = (index: number) => !lines[index]?.trim();
  const endFrom = (index: number, isEnd = (_: number) => false) =>
    [...lines, ""].findIndex(
      (line, end) => end > index && (end === lines.length || POSTSCRIPT.test(line) || isEnd(end)),
    );
  const separator = lines.findLastIndex((line) => SEPARATOR.test(line));
  if (separator >= 0) return [separator, endFrom(separator)];
  let own = signature.split("\n");
  const alike: number[] = [];
  // One other line may lie between two such lines.
  for (let index = lines.length - 1, gap = 0; index >= 0 && gap < 2; index -= 1) {
    const like = own.findLastIndex((other) => resembles(lines[index] ?? "", other));
    if (like >= 0) [own, gap] = [own.slice(0, like), 0];
    if (like >= 0) alike.unshift(index);
    else if (alike.length > 0 && !isBlank(index)) gap += 1;
  }
  const [start = lines.length] = alike;
  const end = endFrom(alike.at(-1) ?? 0, isBlank);
  // A single line may be a mention, such as the company's name in a list.
  const below = lines.slice(end).find((line) => line.trim());
  const isFound = alike.length > 1 || (/\p{L}/u.test(lines[start] ?? "") && (!below || POSTSCRIPT.test(below)));
  return isFound ? [start, end] : [lines.length, lines.length];
}

function replacedInText(text: string, known: string, inserted: string): string {
  const all = text.split("\n");
  const quote = all.findIndex((line, index) => QUOTE.test(line) || all[index + 1]?.startsWith(">"));
  const [start, end] = signatureRange(quote < 0 ? all : all.slice(0, quote), known, inserted);
  const parts = [all.slice(0, start).join("\n").trimEnd(), inserted.trim(), all.slice(end).join("\n").trim()];
  return `${parts.filter((part, index) => part || index === 0).join("\n\n")}\n`;
}

const textOf = (node: Node) => (node instanceof Text ? node.data : htmlToText(node)).trim();

/** The lines of an inexact signature's element that are the user's own: a postscript, or sentences around it. */
function typedLines(lines: Node[], signature: string): [above: Node[], below: Node[]] {
  const texts = lines.map(textOf);
  const isAlike = texts.map((text) => signature.split("\n").some((other) => resembles(text, other)));
  const [first, last] = [isAlike.indexOf(true), isAlike.lastIndexOf(true)];
  const below = texts.findIndex((text, at) => at > last && (POSTSCRIPT.test(text) || (last >= 0 && isSentence(text))));
  const above = texts.findLastIndex((text, at) => at < first && isSentence(text));
  return [lines.slice(0, above + 1), below < 0 ? [] : lines.slice(below)];
}

function replacedInHtml(html: string, known: string, inserted: string): string {
  const body = normalizeHtml(html);
  const all = [...body.childNodes];
  const quote = all.findIndex((node) => node instanceof Element && node.matches("[data-quote], [type=cite]"));
  const blocks = quote < 0 ? all : all.slice(0, quote);
  const marked = blocks.filter(
    (node): node is HTMLElement => node instanceof HTMLElement && "signature" in node.dataset,
  );
  const kind = marked[0]?.dataset.signature;
  if (kind === "edited") return html;
  const place = document.createComment("");
  const [start, end] = signatureRange(blocks.map(textOf), known, inserted);
  const old = marked.length > 0 ? marked : blocks.slice(start, end);
  body.insertBefore(place, old[0] ?? all[blocks.length] ?? null);
  const [before, after] = typedLines(kind ? [] : marked.flatMap((element) => [...element.childNodes]), known);
  place.before(...before);
  place.after(...after);
  for (const node of old) node.remove();
  // The signature brings its own empty line, but the first line is there to write in.
  const above = place.previousSibling;
  if (above instanceof Element && above.previousSibling && above.innerHTML === "<br>") above.remove();
  place.replaceWith(...normalizeHtml(inserted).childNodes);
  return body.innerHTML;
}

function replaced(draft: Draft, author: Identity | undefined, signer: Identity | undefined): Draft {
  const known = author?.textSignature ?? "";
  if (draft.text === null) return { ...draft, html: replacedInHtml(draft.html, known, signatureHtml(signer)) };
  const text = replacedInText(draft.text, known, signer?.textSignature ?? "");
  return { ...draft, text, html: textToHtml(text) };
}

/** A template's draft with the signature that its identity has now. */
export function withCurrentSignature(draft: Draft, identity: Identity | undefined): Draft {
  return replaced(draft, identity, identity);
}

/** A template's draft without its signature. `identity` is the one that it was saved with. */
export function withoutSignature(draft: Draft, identity: Identity | undefined): Draft {
  return replaced(draft, identity, undefined);
}

/** The characters and pictures of a node without white space, each with its place. */
function symbolsOf(node: Node): { symbol: string; parent: Node; offset: number }[] {
  if (node instanceof Text) {
    return [...node.data.matchAll(/[^\s\u200b]/g)].map(({ 0: symbol, index }) => ({
      symbol,
      parent: node,
      offset: index,
    }));
  }
  return [...node.childNodes].flatMap((child, offset) =>
    child.nodeName === "IMG" ? { symbol: "\ufffc", parent: node, offset } : symbolsOf(child),
  );
}

/** Moves what the user has typed above or below a signature out of its element. False if it is not there unchanged. */
function setApart(element: HTMLElement, signature: Node): boolean {
  const symbols = symbolsOf(element);
  const [whole = "", own = ""] = [symbols, symbolsOf(signature)].map((all) => all.map(({ symbol }) => symbol).join(""));
  const start = whole.lastIndexOf(own);
  const [first, last] = [symbols[start], symbols[start + own.length - 1]];
  if (!first || !last) return false;
  const extract = (limit: (range: Range) => void, cut: "firstChild" | "lastChild") => {
    const [range, block] = [element.ownerDocument.createRange(), element.ownerDocument.createElement("div")];
    range.selectNodeContents(element);
    limit(range);
    block.append(range.extractContents());
    // The cut leaves an empty half of the signature's own line.
    if (symbolsOf(block[cut] ?? block).length === 0) block[cut]?.remove();
    return block;
  };
  if (last !== symbols.at(-1))
    element.after(extract((range) => range.setStart(last.parent, last.offset + 1), "firstChild"));
  if (start > 0) element.before(extract((range) => range.setEnd(first.parent, first.offset), "lastChild"));
  return true;
}

/** Marks the signature while it is still known, so that a later one replaces all of it, and nothing else. */
export function forTemplate(draft: Draft, sent: SentText, identity: Identity | undefined): [Draft, SentText] {
  if (draft.text !== null) {
    const plain = identity?.textSignature.trim() ?? "";
    const text = draft.text.trimEnd();
    const isLast = plain && text.endsWith(`\n${plain}`) && !plain.startsWith("-- \n");
    return [isLast ? { ...draft, text: `${text.slice(0, -plain.length)}-- \n${plain}\n` } : draft, sent];
  }
  const { body } = new DOMParser().parseFromString(sent.html, "text/html");
  const marked = [...body.querySelectorAll<HTMLElement>(":scope > [data-signature]")];
  const own = marked.find((element) => setApart(element, normalizeHtml(signatureHtml(identity))));
  for (const element of marked) {
    if (own && element !== own) element.removeAttribute("data-signature");
    else element.dataset.signature = own ? "exact" : "edited";
  }
  return [draft, { ...sent, html: body.innerHTML }];
}
