/**
 * Moves the effect of a message's style sheets into `style` attributes, for quoting. The sheets themselves cannot go
 * along: they would also apply to the writer's own text.
 */
import { addFrame, documentOf } from "./empty-frames.ts";

/** Properties that hide text or change its meaning. Layout is left out: its computed values fit only one width. */
const PROPERTIES = [
  "display",
  "visibility",
  "opacity",
  "max-height",
  "overflow-x",
  "overflow-y",
  "color",
  "background-color",
  "font-size",
  "font-style",
  "font-weight",
  "text-decoration-line",
  "text-transform",
  "text-align",
  "vertical-align",
  "white-space",
  "direction",
  "list-style-type",
];

/** Width for media queries while no message is on the screen. */
const DEFAULT_WIDTH_PX = 680;

/** The browser resolves the cascade, in a frame like the reader's: nothing runs or loads there. */
export async function inlineStyles(body: HTMLElement): Promise<void> {
  if (!body.querySelector("style")) return;
  const width = document.querySelector(".message-frame")?.clientWidth || DEFAULT_WIDTH_PX;
  const place = document.body.appendChild(document.createElement("div"));
  place.style.cssText = `position:fixed;top:0;visibility:hidden;width:${width}px`;
  const home = body.ownerDocument;
  try {
    const frame = addFrame(place);
    // The recipient's theme is not known.
    frame.style.colorScheme = "light";
    let page = documentOf(frame);
    for (; !page; page = documentOf(frame)) await new Promise((resolve) => (frame.onload = resolve));
    page.body.replaceWith(body);
    replaceSheets(body);
  } finally {
    home.adoptNode(body);
    place.remove();
  }
}

function replaceSheets(body: HTMLElement): void {
  // Text that fades in counts as shown.
  for (const animation of body.ownerDocument.getAnimations()) {
    if (Number.isFinite(animation.effect?.getComputedTiming().endTime)) animation.finish();
  }
  const shown = [body, ...body.querySelectorAll<HTMLElement>(":not(style)")].map((element) => {
    const style = getComputedStyle(element);
    return { element, style, values: PROPERTIES.map((name) => [name, style.getPropertyValue(name)] as const) };
  });
  for (const sheet of body.querySelectorAll("style")) sheet.remove();
  // Parents come first, so an inherited value is written only once.
  for (const { element, style, values } of shown) {
    const lost = values.filter(([name, value]) => style.getPropertyValue(name) !== value);
    for (const [name, value] of lost) element.style.setProperty(name, value);
    if (style.display !== "none") element.removeAttribute("hidden");
  }
  // A quote has no `<body>` of its own.
  const wrapper = body.ownerDocument.createElement("div");
  for (const name of PROPERTIES) wrapper.style.setProperty(name, body.style.getPropertyValue(name));
  if (wrapper.style.length === 0) return;
  wrapper.append(...body.childNodes);
  body.append(wrapper);
}
