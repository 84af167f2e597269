/** Keeps text inside the page. A document's margins, into which it may hang, do not exist in a message. */
import { pixels } from "../mail/image-proportions.ts";
import { startSide } from "./direction.ts";

/** The browsers' indent of a list, which has room for the markers. */
const MARKER_ROOM_PX = 40;
const MARKER_ROOM_PX_MIN = 15;

const FONT_SIZE_PX = 16;

/** Styles that draw outside an element's place. Pasted or quoted text must not cover the writer's. */
const DISPLACING =
  /^(position|transform|translate|rotate|scale|offset-|outline-|(box|text)-shadow|filter|border-image-outset)/;

export function keepOnPage(body: HTMLElement): void {
  for (const element of body.querySelectorAll<HTMLElement>("[style]")) {
    const { style } = element;
    for (const name of [...style]) {
      const value = style.getPropertyValue(name);
      if (DISPLACING.test(name) && !/^(initial|0)$/.test(value)) style.removeProperty(name);
      else if (name.startsWith("margin") && value.includes("-")) style.setProperty(name, "0");
    }
    if (style.textIndent.startsWith("-")) {
      const hanging = -length(style.textIndent);
      if (!hanging || hanging > indentOf(element)) style.textIndent = `${-indentOf(element)}px`;
    }
  }
  for (const item of body.querySelectorAll<HTMLElement>(":is(ol, ul) > li")) {
    const list = item.parentElement as HTMLElement;
    if (item.style.display || (item.style.listStyleType || list.style.listStyleType) === "none") continue;
    const room = indentOf(item) + (item.dir === list.dir ? indentOf(list, MARKER_ROOM_PX) : 0);
    if (room < MARKER_ROOM_PX_MIN) item.style[`margin${startSide(item)}`] = `${MARKER_ROOM_PX}px`;
  }
}

function indentOf(element: HTMLElement, defaultPaddingPx = 0): number {
  const [{ style }, side] = [element, startSide(element)];
  const padding = style.paddingInlineStart || style[`padding${side}`];
  return length(style.marginInlineStart || style[`margin${side}`]) + (padding ? length(padding) : defaultPaddingPx);
}

/** In pixels; zero if the length depends on the layout. */
export function length(value: string): number {
  if (value.startsWith("-")) return -length(value.slice(1));
  return value.endsWith("em") ? Number.parseFloat(value) * FONT_SIZE_PX : pixels(value);
}
