/** Replaces the signature in the rich-text editor when the sender changes. */
import { editorFragment } from "./editor-html.ts";

/** Text and pictures of a node, whatever the editor has done to its markup. */
function contentOf(node: Node): string {
  if (node instanceof HTMLImageElement) return "\ufffc";
  return node instanceof Text ? node.data.replace(/[\s\u200b]/g, "") : [...node.childNodes].map(contentOf).join("");
}

/** Moves the lines that the user has added out of a signature's element. False if the signature itself was edited. */
function isolate(element: Element, signature: string): boolean {
  if (contentOf(element) === signature) return true;
  const lines = [...element.childNodes];
  const contents = lines.map(contentOf);
  for (const start of lines.keys()) {
    const last = lines.findIndex((_, end) => contents.slice(start, end + 1).join("") === signature);
    if (last < start || !contents[start]) continue;
    const [above, below] = [lines.slice(0, start), lines.slice(last + 1)];
    // Anything but a block is on one of the signature's lines.
    if (![...above, ...below].every((line) => /^(DIV|P|UL|OL|BLOCKQUOTE|TABLE|PRE)$/.test(line.nodeName))) return false;
    element.before(...above);
    element.after(...below);
    return true;
  }
  return false;
}

/** `before` and `after` come from `signatureHtml`. An edited signature is the user's text, and stays. */
export function replaceSignature(root: HTMLElement, before: string, after: string): void {
  const next = editorFragment(after);
  const marked = [...root.querySelectorAll(":scope > [data-signature]")];
  const signature = contentOf(editorFragment(before));
  // In another client's draft, the quote starts with the line that introduces it.
  const quote =
    root.querySelector(":scope > [data-quote]") ?? root.querySelector(":scope > blockquote")?.previousSibling;
  if (marked.length === 0) root.insertBefore(next, quote ?? null);
  else marked.find((element) => isolate(element, signature))?.replaceWith(next.lastChild ?? "");
}
