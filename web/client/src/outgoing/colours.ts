/** Keeps text readable on the recipient's white page when its dark background does not go along. */
import { legacyColour } from "./elements.ts";

/** Limits of brightness, from 0 to 1. */
const DARK_MAX = 0.25;
const LIGHT_MIN = 0.75;

/** Chromium and Safari write the page's computed style, with this property, on the outermost elements that they copy. */
export const COPIED_FROM_PAGE = "[style*=-webkit-text-stroke-width]:not(pre, table)";

export const WITH_BACKGROUND_PICTURE = '[background], [style*="url("]';

let parser: CanvasRenderingContext2D | null = null;

/** Removes the background of a dark page from text that was copied there. */
export function removeDarkTheme(body: HTMLElement): void {
  for (const { style } of body.querySelectorAll<HTMLElement>(COPIED_FROM_PAGE)) {
    if (brightness(style.backgroundColor) <= DARK_MAX) Object.assign(style, { backgroundColor: "", color: "" });
  }
}

/** Removes light text colours that have no background. In a whole document, only background pictures get lost. */
export function restoreContrast(body: HTMLElement, isExcerpt: boolean): void {
  const visit = (element: HTMLElement, removedColour: string) => {
    const { style } = element;
    const background = brightness(style.backgroundColor || legacyColour(element, "bgcolor"));
    if (background < LIGHT_MIN || style.backgroundImage.includes("gradient")) {
      style.color ||= removedColour;
      return;
    }
    const { color } = style;
    const isLost = brightness(color) >= LIGHT_MIN && (isExcerpt || element.closest(WITH_BACKGROUND_PICTURE));
    if (isLost) style.color = "";
    for (const child of element.children) visit(child as HTMLElement, isLost ? color : color ? "" : removedColour);
  };
  visit(body, "");
}

/** `#rrggbb` for an opaque sRGB colour; empty for one that is missing, unknown or transparent. */
export function canonicalColour(colour: string): string {
  parser ??= document.createElement("canvas").getContext("2d");
  // System colours would be resolved in the writer's theme, and `currentcolor` as black.
  if (!parser || !colour || /text$|^currentcolor$/i.test(colour)) return "";
  parser.fillStyle = "transparent";
  const transparent = parser.fillStyle;
  parser.fillStyle = colour;
  return parser.fillStyle === transparent ? "" : parser.fillStyle;
}

/** NaN for a colour that is missing, unknown or mostly transparent. */
function brightness(colour: string): number {
  const parsed = canonicalColour(colour);
  if (!parsed) return Number.NaN;
  const numbers = parsed.startsWith("#")
    ? parsed.match(/\w\w/g)?.map((hex) => Number.parseInt(hex, 16))
    : parsed.match(/[\d.]+/g)?.map(Number);
  const [first = 0, second = 0, third = 0, alpha = 1] = numbers ?? [];
  if (alpha < 0.5) return Number.NaN;
  if (/^(ok)?l/.test(parsed)) return parsed.startsWith("ok") ? first : first / 100;
  // Luma, as in ITU-R BT.601.
  return (0.299 * first + 0.587 * second + 0.114 * third) / (parsed.startsWith("color") ? 1 : 255);
}
