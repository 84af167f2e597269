/**
 * Folds the quoted conversation at the end of a reply. When in doubt, nothing is folded: new text must stay visible.
 */
import { FORWARD_HEADING, outlookQuoteStart } from "./outlook-quote.ts";

const QUOTES = "blockquote[type=cite], .gmail_quote, .yahoo_quoted, .protonmail_quote";

/** Containers of an attribution line and a `blockquote`. They can also contain inline replies and forwarded text. */
const WRAPPERS = "div.gmail_quote, div.protonmail_quote";

/** Outlook's header block: on the web and phones, on Windows, and on the Mac. */
const OUTLOOK_HEADER = "[id$=divRplyFwdMsg], div[style*='border-top:solid #E1E1E1' i], div[style*='#B5C4DF' i]";

const LINE_BREAKS = "br, hr, div, p, li, tr, blockquote, h1, h2, h3";

/** Number of characters searched for a heading, on either side of a quote's start. */
const HEADING_CHARS = 60;

const ATTRIBUTION_CHARS_MAX = 300;
const SIGNATURE_CHARS_MAX = 400;

/** Content of `parent` before and after `node`. */
function around(parent: Node, node: Node): [before: Range, after: Range] {
  const [before, after] = [document.createRange(), document.createRange()];
  before.selectNodeContents(parent);
  before.setEndBefore(node);
  after.selectNodeContents(parent);
  after.setStartAfter(node);
  return [before, after];
}

function hasOnlyQuotedText(quote: Element): boolean {
  if (!quote.matches(WRAPPERS)) return true;
  const inner = quote.querySelector(":scope > blockquote");
  if (!inner) return false;
  const [before, after] = around(quote, inner);
  const attribution = before.toString().trim();
  const isAttribution = attribution.length <= ATTRIBUTION_CHARS_MAX && /(^|[:：])$/.test(attribution);
  const hasOwnImage = [...quote.querySelectorAll("img")].some((image) => !inner.contains(image));
  return isAttribution && after.toString().trim() === "" && !hasOwnImage;
}

/** The lines of text, each with its first node. Those in other programs' quotations start with `>`. */
function linesOf(body: HTMLElement): { node: Text; text: string }[] {
  const lines: { node: Text; text: string }[] = [];
  let isBroken = true;
  const visit = (node: Node, mark: string) => {
    if (node.nodeType === Node.TEXT_NODE) {
      const [text, last] = [node.textContent?.replace(/\s+/g, " ") ?? "", lines.at(-1)];
      if (last && !isBroken) last.text += text;
      else if (text.trim()) lines.push({ node: node as Text, text: mark + text });
      isBroken &&= !text.trim();
    } else if (node.nodeType === Node.ELEMENT_NODE && node.nodeName !== "STYLE") {
      const element = node as Element;
      const [isBlock, inner] = [element.matches(LINE_BREAKS), element.matches(QUOTES) ? ">" : mark];
      isBroken ||= isBlock;
      for (const child of element.childNodes) visit(child, inner);
      isBroken ||= isBlock;
    }
  };
  visit(body, "");
  return lines;
}

/** Takes Outlook's quotation out of the body, with the rule or the border above its header block. */
function extractOutlookQuote(body: HTMLElement): DocumentFragment | null {
  const lines = linesOf(body);
  const header = body.querySelector(OUTLOOK_HEADER);
  const marked = lines.findIndex(({ node, text }) => header?.contains(node) && /^[^>:：]{1,20}[:：]/.test(text));
  const texts = lines.map(({ text }) => text);
  let first: Node | undefined = lines[outlookQuoteStart(texts, marked)]?.node;
  if (!first) return null;
  const isEmpty = (node: Node) => !node.textContent?.trim() && !/<img/i.test((node as Element).outerHTML ?? "");
  for (;;) {
    while (first.previousSibling && isEmpty(first.previousSibling)) first = first.previousSibling;
    if (first.previousSibling || !first.parentNode || first.parentNode === body) break;
    first = first.parentNode;
  }
  const range = body.ownerDocument.createRange();
  range.selectNodeContents(body);
  range.setStartBefore(first);
  return range.extractContents();
}

/** The element that other programs put around the quotation, unless it must stay visible. */
function markedQuote(body: HTMLElement): Element | null {
  const quote = body.querySelector(QUOTES);
  if (!quote || !hasOnlyQuotedText(quote)) return null;
  const [before = "", after = ""] = around(body, quote).map((range) => range.toString().trim());
  const heading = `${before.slice(-HEADING_CHARS)} ${quote.textContent?.trim().slice(0, HEADING_CHARS)}`;
  // Inline replies need their quotes for context.
  const isInterleaved = [...body.querySelectorAll("blockquote[type=cite]")].some((other) => !quote.contains(other));
  const isNeeded = before === "" || after.length > SIGNATURE_CHARS_MAX || isInterleaved;
  return isNeeded || FORWARD_HEADING.test(heading) ? null : quote;
}

export function foldQuotes(body: HTMLElement, label: string): void {
  const quote = extractOutlookQuote(body) ?? markedQuote(body);
  if (!quote) return;
  const details = document.createElement("details");
  const summary = document.createElement("summary");
  summary.textContent = "•••";
  summary.title = label;
  summary.setAttribute("aria-label", label);
  (quote.parentNode ?? body).insertBefore(details, quote.parentNode && quote);
  details.append(summary, quote);
}
