/** Turns normalized content into the bodies and inline parts of a message. */
import type { SentText } from "../mail/drafts.ts";
import { htmlToText } from "../mail/html-to-text.ts";
import { startSide } from "./direction.ts";
import { normalizeHtml } from "./normalize.ts";
import { picturesOf } from "./pictures.ts";

export function sentText(root: HTMLElement): SentText {
  // A document without a window loads no images.
  const copy = document.implementation.createHTMLDocument().importNode(root, true);
  for (const unsent of copy.querySelectorAll(".squire-image-resize-container, img[data-missing]")) unsent.remove();
  for (const element of copy.querySelectorAll("[class]")) element.removeAttribute("class");
  inlineEditorStyles(copy);
  const pictures = picturesOf(copy);
  for (const image of copy.querySelectorAll("img")) {
    const { cid, remoteSrc } = image.dataset;
    const source = cid ? `cid:${encodeURI(cid)}` : remoteSrc;
    if (source) image.setAttribute("src", source);
    for (const name of ["tabindex", "data-cid", "data-remote-src"]) image.removeAttribute(name);
  }
  return { html: copy.innerHTML.replaceAll("\u200b", ""), text: htmlToText(copy), pictures };
}

/** The outgoing body for HTML that is not in an editor. */
export function sentTextOfHtml(html: string): SentText {
  return sentText(normalizeHtml(html));
}

/** Mirrors the rules for `.editor` in composer.css. */
function inlineEditorStyles(root: HTMLElement): void {
  for (const quote of root.querySelectorAll<HTMLElement>("blockquote:not([style])")) {
    const side = startSide(quote).toLowerCase();
    quote.style.cssText = `margin:8px 0;padding-${side}:12px;border-${side}:2px solid #aab2b9`;
  }
  for (const { style } of root.querySelectorAll("pre")) style.whiteSpace ||= "pre-wrap";
  for (const { style } of root.querySelectorAll<HTMLElement>("img[src]")) {
    style.maxWidth ||= "100%";
    style.height ||= "auto";
  }
}
