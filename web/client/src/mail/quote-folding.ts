/**
 * Folds the quoted conversation at the end of a reply. When in doubt, nothing is folded: new text must stay visible.
 */

const QUOTES = "blockquote[type=cite], .gmail_quote, .yahoo_quoted, #divRplyFwdMsg ~ *, .protonmail_quote";

/** Containers of an attribution line and a `blockquote`. They can also contain inline replies and forwarded text. */
const WRAPPERS = "div.gmail_quote, div.protonmail_quote";

const REPLY_PREFIX = /^\s*(\[[^\]]*\]\s*)*(re|aw|sv|antw|odp|res|rif|r|ynt|回复|答复|回覆)(\[\d+\])?\s*[:：]/i;

const FORWARD_HEADING = /forwarded|weitergeleitet|transféré|réexpédié|reenviad|inoltrat|doorgestuurd|encaminhad/i;

/** Number of characters searched for a heading, on either side of a quote's start. */
const HEADING_CHARS = 60;

const ATTRIBUTION_CHARS_MAX = 300;
const SIGNATURE_CHARS_MAX = 400;

/** Mail clients mark up replies and forwards alike, and give both an In-Reply-To. Only the subject differs. */
export function isReplySubject(subject: string | null): boolean {
  return REPLY_PREFIX.test(subject ?? "");
}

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

export function foldQuotes(body: HTMLElement, label: string): void {
  const quote = body.querySelector(QUOTES);
  if (!quote || !hasOnlyQuotedText(quote)) return;
  const [before = "", after = ""] = around(body, quote).map((range) => range.toString().trim());
  const heading = `${before.slice(-HEADING_CHARS)} ${quote.textContent?.trim().slice(0, HEADING_CHARS)}`;
  // Inline replies need their quotes for context.
  const isInterleaved = [...body.querySelectorAll("blockquote[type=cite]")].some((other) => !quote.contains(other));
  if (before === "" || after.length > SIGNATURE_CHARS_MAX || isInterleaved || FORWARD_HEADING.test(heading)) return;
  const details = document.createElement("details");
  const summary = document.createElement("summary");
  summary.textContent = "•••";
  summary.title = label;
  summary.setAttribute("aria-label", label);
  quote.replaceWith(details);
  details.append(summary, quote);
}
