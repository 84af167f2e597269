/** Reads what Chromium has laid out, including the list markers that the DOM does not expose. */
import type { Page } from "playwright-core";

const STYLES = [
  "direction",
  "color",
  "font-weight",
  "font-style",
  "visibility",
  "background-color",
  "text-decoration-line",
  "border-left-style",
  "border-right-style",
];

/** Text colours that a page supplies by default: the browser's, and the webmail's on white. */
const DEFAULT_COLOURS = ["rgb(0, 0, 0)", "rgb(31, 36, 40)"];
const NO_DECORATION = ["none", "rgba(0, 0, 0, 0)", "rgb(255, 255, 255)"];

export interface Word {
  /** `•` for any bullet, and `[width]` for a picture that is shown. */
  text: string;
  direction: string;
  /** Colours, emphasis and borders; empty for a marker or a picture. */
  look: string;
  isOnPage: boolean;
}

/** The words inside the first element that matches `selector`, in document order. */
export async function renderedWords(page: Page, selector: string): Promise<Word[]> {
  const widths = await page.locator(selector).evaluate(async (root) => {
    const images = [...root.querySelectorAll("img")];
    await Promise.allSettled(images.map((image) => image.decode()));
    return images.map(({ naturalWidth }) => naturalWidth);
  });
  const session = await page.context().newCDPSession(page);
  const { root: top } = await session.send("DOM.getDocument");
  const found = await session.send("DOM.querySelector", { nodeId: top.nodeId, selector });
  const { backendNodeId } = (await session.send("DOM.describeNode", found)).node;
  const { documents, strings } = await session.send("DOMSnapshot.captureSnapshot", { computedStyles: STYLES });
  await session.detach();
  const [{ nodes, layout }] = documents as [(typeof documents)[0]];
  const root = nodes.backendNodeId?.indexOf(backendNodeId) ?? -1;
  const nameOf = (node: number) => strings[nodes.nodeName?.[node] ?? -1];
  const stylesOf = (node: number) =>
    layout.styles[layout.nodeIndex.indexOf(node)]?.map((id) => strings[id] ?? "") ?? [];
  const pathOf = (node: number): number[] =>
    node < 0 || node === root ? [node] : [node, ...pathOf(nodes.parentIndex?.[node] ?? -1)];
  const [pageLeft = 0, , pageWidth = 0] = layout.bounds[layout.nodeIndex.indexOf(root)] ?? [];
  return layout.nodeIndex.flatMap((node, box) => {
    const path = pathOf(node);
    const [direction = "", colour = "", weight, slant, visibility] = stylesOf(node);
    if (path.pop() !== root || visibility === "hidden") return [];
    const pictureWidth = nameOf(node) === "IMG" && widths.shift();
    const content = pictureWidth ? `[${pictureWidth}]` : (strings[layout.text[box] ?? -1] ?? "");
    const decorations = new Set(
      path.flatMap((each) => stylesOf(each).slice(5)).filter((each) => !NO_DECORATION.includes(each)),
    );
    const look = [DEFAULT_COLOURS.includes(colour) ? "" : colour, weight, slant, ...[...decorations].sort()].join(" ");
    const [left = 0, , width = 0] = layout.bounds[box] ?? [];
    const isOnPage = left >= pageLeft - 1 && left + width <= pageLeft + pageWidth + 1;
    return (content.match(/[^\s\u200b]+/g) ?? []).map((word) => {
      const text = word.replace(/^[·o§◦■▪]$/, "•");
      return { text, direction, look: /[•.\]]$/.test(text) ? "" : look, isOnPage };
    });
  });
}
