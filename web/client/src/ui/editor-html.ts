/** HTML on its way into the editor, and out of it. */
import { isLogo, newLogoCid, type Picture, type SentText } from "../mail/drafts.ts";
import { htmlToText, preservesSpace } from "../mail/html-to-text.ts";
import { createPurifier, removeHidden } from "../mail/sanitized-html.ts";
import { inlinePastedStyles } from "./pasted-styles.ts";

/** The outgoing body: inline images are referenced by Content-ID, and remote images by URL. */
export function sentText(root: HTMLElement): SentText {
  // A document without a window loads no images.
  const copy = document.implementation.createHTMLDocument().importNode(root, true);
  copy.querySelector(".squire-image-resize-container")?.remove();
  const pictures: Picture[] = [];
  for (const image of copy.querySelectorAll("img")) {
    const { cid, remoteSrc } = image.dataset;
    const data = image.getAttribute("src") ?? "";
    if (cid && /^data:[\w/+.-]+;base64,/.test(data)) {
      const name = isLogo(cid) ? `logo.${data.slice(data.indexOf("/") + 1, data.indexOf(";"))}` : image.alt;
      pictures.push({ cid, name, data });
      image.setAttribute("src", `cid:${encodeURI(cid)}`);
    } else if (remoteSrc && !data) image.setAttribute("src", remoteSrc);
    image.removeAttribute("tabindex");
    delete image.dataset.cid;
    delete image.dataset.remoteSrc;
  }
  return { html: copy.innerHTML.replaceAll("\u200b", ""), text: htmlToText(copy), pictures };
}

/** Squire trims text outside `<pre>`, whatever its style. Zero-width spaces shield it, and are never sent. */
function shieldSpace(parent: Node, isPreserved: boolean): void {
  for (const node of parent.childNodes) {
    if (node instanceof HTMLElement) shieldSpace(node, preservesSpace(node, isPreserved));
    else if (node instanceof Text && isPreserved) node.data = node.data.replace(/^(?=[ \t])|(?<=[ \t])$/g, "\u200b");
  }
}

/** Squire unwraps elements that it does not know, which joins their lines and drops their styles. */
function keepBlocks(root: DocumentFragment): void {
  for (const element of root.querySelectorAll<HTMLElement>(
    "center, details, summary, fieldset, hgroup, main, menu, nav",
  )) {
    const block = document.createElement("div");
    block.style.cssText = element.style.cssText;
    if (element.localName === "center") block.style.textAlign ||= "center";
    block.append(...element.childNodes);
    element.replaceWith(block);
  }
}

/** Remote images are sent but not loaded. A signature's pictures are sent as parts: many clients block `data:` URLs. */
function prepareImages(root: DocumentFragment): void {
  for (const image of root.querySelectorAll<HTMLElement>("img[src]")) {
    const source = image.getAttribute("src") ?? "";
    image.removeAttribute("srcset");
    if (source.startsWith("data:")) {
      if (image.closest("[data-signature]")) image.dataset.cid ??= newLogoCid();
      continue;
    }
    image.removeAttribute("src");
    if (/^https?:/i.test(source)) image.dataset.remoteSrc = source;
    else image.remove();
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

export function sanitizeToFragment(html: string): DocumentFragment {
  const fragment = createPurifier().sanitize(html, {
    USE_PROFILES: { html: true },
    FORBID_TAGS: ["style", "form", "input", "button", "select", "textarea"],
    FORBID_ATTR: ["id", "tabindex"],
    RETURN_DOM_FRAGMENT: true,
  });
  if (fragment) prepareImages(fragment);
  const imported = fragment ? document.importNode(fragment, true) : document.createDocumentFragment();
  inlinePastedStyles(html, imported);
  for (const element of imported.querySelectorAll("[class]")) element.removeAttribute("class");
  removeHidden(imported);
  keepBlocks(imported);
  markTextStyles(imported);
  shieldSpace(imported, false);
  return imported;
}

/** What would be sent for this HTML, without an editor. */
export function sentTextOfHtml(html: string): SentText {
  const root = document.createElement("div");
  root.append(sanitizeToFragment(html));
  return sentText(root);
}
