/** Removes content that its source does not show. Later steps, and the plain-text part, would reveal it. */
import { isHidden } from "../mail/sanitized-html.ts";
import { COPIED_FROM_PAGE, canonicalColour, WITH_BACKGROUND_PICTURE } from "./colours.ts";
import { legacyColour } from "./elements.ts";
import { length } from "./indents.ts";

/** Pages hide text by moving it at least this far. */
const OFF_SCREEN_PX = -999;
const OPACITY_MIN = 0.05;

const UNRENDERED = "template, datalist, meter, progress, [popover]:not([style*=display])";

/** Reviewers' comments in Word and Excel, and the marks that refer to comments there and in LibreOffice. */
const OFFICE_COMMENTS = "[style*=mso-element][style*=comment-list], .msocomanchor, .msocomanch, a.comment-indicator";

/** Must precede any change of styles, which drops Word's own properties. */
export function removeOfficeComments(body: HTMLElement): void {
  for (const comment of body.querySelectorAll(OFFICE_COMMENTS)) comment.remove();
}

/** DOMPurify keeps the content of an element that it refuses. LibreOffice writes a cell's note as a `<comment>`. */
export function emptyIfHidden(refused: Node): void {
  if (!(refused instanceof HTMLElement)) return;
  const isClosedDialog = refused instanceof HTMLDialogElement && !refused.open;
  if (refused.nodeName === "COMMENT" || isClosedDialog || isHidden(refused)) refused.textContent = "";
}

export function removeHiddenElements(body: HTMLElement): void {
  for (const element of body.querySelectorAll<HTMLElement>("*")) {
    if (element.matches(UNRENDERED) || isHidden(element) || hasNoArea(element) || isOutOfSight(element.style)) {
      element.remove();
    }
  }
}

function hasNoArea(element: HTMLElement): boolean {
  const { style } = element;
  if (element.localName === "img") {
    // A rule or a spacer is thin in only one direction.
    const sides = (["width", "height"] as const).map((side) => style[side] || element.getAttribute(side) || "");
    return sides.every(isTiny) || sides.some((side) => Number.parseFloat(side) === 0);
  }
  // Tables grow with their content, and padding can make room for it.
  if (element.matches("table, tr, td, th") || Number.parseFloat(style.paddingBottom) > 0) return false;
  const isClipped = /hidden|clip/.test(style.overflowX + style.overflowY) && element.textContent?.trim() !== "";
  const isStretched = [style.minWidth, style.minHeight, style.flexGrow].some((value) => Number.parseFloat(value) > 0);
  return isClipped && !isStretched && [style.width, style.height, style.maxWidth, style.maxHeight].some(isTiny);
}

function isOutOfSight(style: CSSStyleDeclaration): boolean {
  const offsets = /absolute|fixed|relative/.test(style.position) ? [style.left, style.top, style.right] : [];
  const shifts = (style.transform + style.translate).match(/-[\d.]+[a-z]+/g) ?? [];
  return (
    [...offsets, ...shifts, style.marginLeft, style.marginTop].some((offset) => length(offset) <= OFF_SCREEN_PX) ||
    Number.parseFloat(style.opacity) < OPACITY_MIN ||
    (offsets.length > 0 && /^rect\(([01]px[, ]*){4}\)/.test(style.clip)) ||
    /^inset\((50|100)%\)/.test(style.clipPath) ||
    /scale[XY]?\(0[,)]/.test(style.transform) ||
    style.scale === "0" ||
    style.contentVisibility === "hidden"
  );
}

function isTiny(size: string): boolean {
  return Number.parseFloat(size) === 0 || /^1(px)?$/.test(size);
}

/** Inside these, the declared background colour may not be the one behind the text. */
const BACKDROPS = `${WITH_BACKGROUND_PICTURE}, ${COPIED_FROM_PAGE}, [style*=gradient], [style*=absolute], [style*=relative], [style*=text-shadow]`;

/** Inherited styles that can hide text; empty if unknown. */
const UNKNOWN_LOOK = { visibility: "", fontSize: "", textIndent: "", colour: "", background: "" };

/** Keeps the elements: a child may override what it inherits, as the columns of newsletters do with a font size of 0. */
export function removeHiddenText(element: HTMLElement, inherited = UNKNOWN_LOOK): void {
  const { style } = element;
  const background = style.backgroundColor || legacyColour(element, "bgcolor");
  const look = {
    visibility: style.visibility || inherited.visibility,
    fontSize: style.fontSize || inherited.fontSize,
    textIndent: style.textIndent || inherited.textIndent,
    colour: style.color || (element.matches("a[href]") ? "" : inherited.colour),
    background: background ? canonicalColour(background) : inherited.background,
  };
  const isInvisible =
    /hidden|collapse/.test(look.visibility) ||
    isTiny(look.fontSize) ||
    length(look.textIndent) <= OFF_SCREEN_PX ||
    (/^transparent$|^rgba\(.*, 0\)$/.test(look.colour) && !element.closest("[style*=gradient]")) ||
    (look.background.startsWith("#") &&
      look.background === canonicalColour(look.colour) &&
      !element.closest(BACKDROPS));
  for (const child of [...element.childNodes]) {
    if (child instanceof HTMLElement) removeHiddenText(child, look);
    else if (isInvisible && child.textContent?.trim()) child.remove();
  }
}
