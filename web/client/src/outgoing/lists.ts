/** States the kind of a list both as an attribute, for Outlook, and as a style, which a webmail's own CSS cannot undo. */
import { LIST_STYLES, listStyleOf } from "../mail/list-markers.ts";

export function normalizeLists(body: HTMLElement): void {
  for (const element of body.querySelectorAll<HTMLElement>("ol, ul, li")) {
    const style = listStyleOf(element);
    if (!style) continue;
    element.style.listStyleType = style;
    const [type] = [...LIST_STYLES].find(([, name]) => name === style) ?? [];
    if (type) element.setAttribute("type", type);
  }
}
