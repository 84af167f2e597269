/** Protects normalized HTML from the clean-up that Squire applies to everything it loads. */
import { preservesSpace } from "../mail/html-to-text.ts";
import { moveChildren } from "../outgoing/elements.ts";
import { type HtmlSource, normalizeHtml } from "../outgoing/normalize.ts";

export function editorFragment(html: string, source?: HtmlSource): DocumentFragment {
  const fragment = document.createDocumentFragment();
  moveChildren(document.importNode(normalizeHtml(html, source), true), fragment);
  // Squire merges adjacent lists of the same class and style, whatever their numbers.
  for (const list of fragment.querySelectorAll("ol")) if (list.start !== 1) list.className = `start-${list.start}`;
  // It also replaces a span that has only font styles, and drops its direction.
  for (const { style } of fragment.querySelectorAll<HTMLElement>("span[dir]")) style.unicodeBidi ||= "isolate";
  markTextStyles(fragment);
  shieldSpace(fragment, false);
  return fragment;
}

/** Squire trims text outside `<pre>`, whatever its style. Zero-width spaces shield it, and are never sent. */
function shieldSpace(parent: Node, isPreserved: boolean): void {
  for (const node of parent.childNodes) {
    if (node instanceof HTMLElement) shieldSpace(node, preservesSpace(node, isPreserved));
    else if (node instanceof Text && isPreserved) node.data = node.data.replace(/^(?=[ \t])|(?<=[ \t])$/g, "\u200b");
  }
}

/** Squire finds the colour or size to replace by its class, which is removed from a saved draft. */
function markTextStyles(root: DocumentFragment): void {
  for (const span of root.querySelectorAll("span")) {
    if (span.style.length !== 1) continue;
    if (span.style.color) span.className = "color";
    else if (span.style.fontSize) span.className = "size";
  }
}
