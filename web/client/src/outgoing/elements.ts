/** Reduces HTML to the elements that the editor keeps. Squire unwraps the others, which joins lines and drops styles. */
import { isHidden } from "../mail/sanitized-html.ts";

export const BLOCKS = "div,p,h1,h2,h3,h4,h5,h6,pre,address,blockquote,figure,ol,ul,li,dl,dt,dd,table,caption,td,th";

const OTHER_BLOCKS =
  "article,aside,center,details,fieldset,figcaption,footer,header,hgroup,legend,main,menu,nav,section,summary";
const OTHER_INLINES = "big,font,label,mark,nobr";

/** Squire keeps these only around text. */
const FORMATS = "b,strong,i,em,u,s,strike,del,small,span";

const DEFAULT_STYLES = Object.entries({
  center: "text-align:center;",
  "b,strong": "font-weight:bold;",
  "i,em": "font-style:italic;",
  u: "text-decoration:underline;",
  "s,strike,del": "text-decoration:line-through;",
  small: "font-size:smaller;",
  big: "font-size:larger;",
  mark: "color:black;background-color:yellow;",
  nobr: "white-space:nowrap;",
});

/** Other programs' data attributes hold what the writer cannot see, such as a spreadsheet's formulas. */
const UNSENT_ATTRIBUTE = /^(class|id|role|popover|inert|data-(?!(cid|remote-src|missing|signature|quote)$).*)$/;

/** Sizes 1 to 7 of `<font>`. */
const FONT_SIZES_PX = [10, 13, 16, 18, 24, 32, 48];

const PAGE_PROPERTIES =
  "color background-color font-family font-size font-style font-weight text-align white-space".split(" ");

/** Moves the page's styles and direction to a `<div>`: a quotation has no `<body>` of its own. */
export function wrapBody(body: HTMLElement): void {
  const wrapper = body.ownerDocument.createElement("div");
  body.style.color ||= legacyColour(body, "text");
  body.style.backgroundColor ||= legacyColour(body, "bgcolor");
  for (const name of PAGE_PROPERTIES) {
    const value = body.style.getPropertyValue(name) || body.parentElement?.style.getPropertyValue(name);
    if (value) wrapper.style.setProperty(name, value);
  }
  const isLoose = (node: Node) => node.textContent?.trim() && !(node instanceof Element && node.matches(BLOCKS));
  if (wrapper.style.length === 0 && !(body.closest("[dir]") && [...body.childNodes].some(isLoose))) return;
  moveChildren(body, wrapper);
  body.append(wrapper);
}

/** Keeps the state of a check box or a radio button as text, because the sanitizer removes the element. */
export function writeCheckMark(node: Node): void {
  const isBox = node instanceof HTMLInputElement && /checkbox|radio/.test(node.type);
  if (isBox && !isHidden(node)) node.after(node.checked ? "☑ " : "☐ ");
}

export function simplifyElements(body: HTMLElement): void {
  // Children come first, so that a parent sees which of them have become blocks.
  for (const element of [...body.querySelectorAll<HTMLElement>("*")].reverse()) {
    for (const name of element.getAttributeNames()) if (UNSENT_ATTRIBUTE.test(name)) element.removeAttribute(name);
    // A relative link would lead nowhere.
    const href = element.getAttribute("href")?.replace(/^\/\//, "https://") ?? "";
    if (/^(#|[a-z]+:)/i.test(href)) element.setAttribute("href", href);
    else element.removeAttribute("href");
    if (element.localName === "font") inlineFont(element);
    const hasBlocks = element.matches(`${FORMATS},${OTHER_INLINES}`) && element.querySelector(BLOCKS);
    if (hasBlocks || element.matches(OTHER_BLOCKS)) rename(element, "div");
    else if (element.matches(OTHER_INLINES)) rename(element, "span");
  }
}

/** Replaces an element with one of another kind that looks the same. */
export function rename(element: HTMLElement, name: string): HTMLElement {
  const renamed = element.ownerDocument.createElement(name);
  const [, defaults = ""] = DEFAULT_STYLES.find(([selector]) => element.matches(selector)) ?? [];
  renamed.style.cssText = defaults + element.style.cssText;
  if (element.dir) renamed.dir = element.dir;
  moveChildren(element, renamed);
  element.replaceWith(renamed);
  return renamed;
}

export function moveChildren(from: Node, to: Node): void {
  while (from.firstChild) to.appendChild(from.firstChild);
}

/** A colour attribute as a CSS value. */
export function legacyColour(element: Element, attribute: string): string {
  return element.getAttribute(attribute)?.replace(/^[\da-f]{6}$/i, "#$&") ?? "";
}

function inlineFont(font: HTMLElement): void {
  font.style.color ||= legacyColour(font, "color");
  font.style.fontFamily ||= font.getAttribute("face") ?? "";
  const written = font.getAttribute("size") ?? "";
  const size = Number.parseInt(written, 10) + (/^[+-]/.test(written) ? 3 : 0);
  if (!Number.isNaN(size)) font.style.fontSize ||= `${FONT_SIZES_PX[Math.min(7, Math.max(1, size)) - 1]}px`;
}
