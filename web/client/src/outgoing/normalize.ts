/**
 * The only way by which HTML enters an outgoing message. The result needs no style sheet, class or local file, so it looks
 * the same in the editor and to the recipient. Normalizing it again does not change how it looks.
 *
 * All steps are synchronous, because a paste cannot wait, and work in a document without a window, which loads nothing.
 */
import { keepProportions } from "../mail/image-proportions.ts";
import { createPurifier, type EmbeddedImages, FORBIDDEN_TAGS, purifiedBody } from "../mail/sanitized-html.ts";
import { type ClipboardPictures, withVmlPictures } from "./clipboard-pictures.ts";
import { removeDarkTheme, restoreContrast } from "./colours.ts";
import { resolveDirections } from "./direction.ts";
import { simplifyElements, wrapBody, writeCheckMark } from "./elements.ts";
import { emptyIfHidden, removeHiddenElements, removeHiddenText, removeOfficeComments } from "./hidden.ts";
import { keepOnPage } from "./indents.ts";
import { normalizeLists } from "./lists.ts";
import { normalizePictures } from "./pictures.ts";
import { hasOmissions, inlineSheets, removeUnportableStyles } from "./style-sheets.ts";
import { convertWordLists, findWordItems } from "./word-lists.ts";

/** Data that accompanies the HTML. Signatures and the editor's own text have none. */
export interface HtmlSource {
  /** Set for a stored message. */
  embedded?: EmbeddedImages;
  /** Set for a paste or a drop. */
  clipboard?: ClipboardPictures;
  /** Called if a drawing, a background picture, generated text or part of a style sheet is left out. */
  onOmission?: () => void;
}

/** Returns an element whose children are the normalized content. */
export function normalizeHtml(html: string, source: HtmlSource = {}): HTMLElement {
  const purifier = createPurifier();
  // DOMPurify would drop `file:` and `blob:` URLs. `normalizePictures` replaces every picture's source.
  purifier.addHook("uponSanitizeAttribute", (node, attribute) => {
    if (node.nodeName === "IMG" && attribute.attrName === "src") attribute.forceKeepAttr = true;
  });
  // A stored message is quoted as the reading pane shows it, which is after sanitizing.
  purifier.addHook("uponSanitizeElement", (node, { tagName, allowedTags }) => {
    if (!source.clipboard || (allowedTags[tagName] && !FORBIDDEN_TAGS.includes(tagName))) return;
    if (node instanceof SVGSVGElement && !node.closest("[aria-hidden=true]")) source.onOmission?.();
    writeCheckMark(node);
    emptyIfHidden(node);
  });
  const body = purifiedBody(purifier, source.clipboard ? withVmlPictures(html) : html);
  if (source.clipboard) removeOfficeComments(body);
  // Word's own properties are lost as soon as a style is changed.
  const wordItems = findWordItems(body);
  inlineSheets(body);
  convertWordLists(wordItems);
  normalizePictures(body, source);
  removeHiddenElements(body);
  if (hasOmissions(body)) source.onOmission?.();
  // The reading pane does the same.
  if (source.embedded) body.dir ||= "auto";
  wrapBody(body);
  simplifyElements(body);
  if (source.clipboard || source.embedded) removeHiddenText(body);
  if (source.clipboard) removeDarkTheme(body);
  restoreContrast(body, source.clipboard !== undefined);
  removeUnportableStyles(body);
  resolveDirections(body);
  normalizeLists(body);
  keepOnPage(body);
  keepProportions(body);
  return body;
}
