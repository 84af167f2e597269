/**
 * Word and Outlook write a list as paragraphs that begin with their markers. These become HTML lists with the same
 * markers. A marker that HTML cannot count, such as `2.1` or `(a)`, stays text: the wording may refer to it.
 */
import { markerOf, numberOf } from "../mail/list-markers.ts";
import { rename } from "./elements.ts";

interface WordItem {
  paragraph: HTMLElement;
  marker: HTMLElement;
  /** From 1 to 9. */
  level: number;
}

interface Numbering {
  style: string;
  number: number;
}

/** A list, and the number of its next item. */
type OpenList = Numbering & { element: HTMLElement };

/** Word's default bullets, in the fonts Symbol, Courier New and Wingdings. */
const BULLETS = new Map(Object.entries({ "·": "disc", "•": "disc", o: "circle", "§": "square" }));

export function findWordItems(body: HTMLElement): WordItem[] {
  const listProperty = (element: Element) => /mso-list:([^;]*)/i.exec(element.getAttribute("style") ?? "")?.[1] ?? "";
  return [...body.querySelectorAll<HTMLElement>("p span[style*=mso-list]")].flatMap((marker) => {
    const paragraph = marker.closest("p");
    if (!paragraph || !/ignore/i.test(listProperty(marker))) return [];
    // Paragraphs in a style such as "List Number 2" have their level only in its name.
    const level = /level([1-9])/.exec(listProperty(paragraph)) ?? /^MsoList\D+([2-5])/.exec(paragraph.className);
    return { paragraph, marker, level: Number(level?.[1] ?? 1) };
  });
}

export function convertWordLists(items: WordItem[]): void {
  // The lists around the previous item, the outermost first.
  let open: OpenList[] = [];
  for (const { paragraph, marker, level } of items) {
    if (!paragraph.isConnected) continue;
    // Word declares only a direction that differs from the surrounding one.
    const direction = paragraph.closest<HTMLElement>("[dir]")?.dir || "ltr";
    const outermost = open[0]?.element;
    open = previousContent(paragraph) === outermost && outermost.dir === direction ? open.slice(0, level) : [];
    const current = open[level - 1];
    const numbering = numberingOf(marker, current);
    if (!numbering) continue;
    const { style, number } = numbering;
    if (current && (current.style !== style || current.number !== number)) open.pop();
    const isBulleted = markerOf(number, style) === "•";
    while (open.length < level) {
      const element = paragraph.ownerDocument.createElement(isBulleted ? "ul" : "ol");
      element.style.cssText = `margin-top:0;margin-bottom:0;list-style-type:${style}`;
      if (!isBulleted && number !== 1) element.setAttribute("start", String(number));
      element.dir = direction;
      // The editor nests a list as a sibling of the items.
      if (open.length > 0) open.at(-1)?.element.append(element);
      else paragraph.before(element);
      open.push({ element, style, number });
    }
    marker.remove();
    const item = rename(paragraph, "li");
    Object.assign(item.style, { marginLeft: "", marginRight: "", textIndent: "" });
    const list = open[level - 1] as OpenList;
    list.element.append(item);
    if (!isBulleted) list.number += 1;
  }
}

function numberingOf(marker: HTMLElement, current: Numbering | undefined): Numbering | null {
  const text = marker.textContent?.replace(/[\s\u200e\u200f]/g, "") ?? "";
  const font = marker.closest<HTMLElement>("[style*=font-family]")?.style.fontFamily ?? "";
  const isSymbol = marker.querySelector("img") || (text.length === 1 && /symbol|dings/i.test(font));
  if (isSymbol || BULLETS.has(text)) return { style: BULLETS.get(text) ?? "disc", number: 1 };
  // `i.` is a letter after `h.`, and `v.` a numeral after `iv.`.
  if (current && markerOf(current.number, current.style) === text) return current;
  const kinds = /^(i|\w{2,})\./i.test(text) ? ["roman", "alpha"] : ["alpha"];
  for (const style of ["decimal", ...kinds.flatMap((kind) => [`lower-${kind}`, `upper-${kind}`])]) {
    const number = numberOf(text, style);
    if (number !== null) return { style, number };
  }
  return null;
}

function previousContent(node: Node): Node | null {
  let previous = node.previousSibling;
  while (previous instanceof Text && !previous.data.trim()) previous = previous.previousSibling;
  return previous;
}
