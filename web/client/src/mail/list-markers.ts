/** The numbers and letters of list items, as text. */

/** Counter styles by the `type` attribute of a list or an item. */
export const LIST_STYLES = new Map(
  Object.entries({ 1: "decimal", a: "lower-alpha", A: "upper-alpha", i: "lower-roman", I: "upper-roman" }),
);

const ROMAN = Object.entries({
  m: 1000,
  cm: 900,
  d: 500,
  cd: 400,
  c: 100,
  xc: 90,
  l: 50,
  xl: 40,
  x: 10,
  ix: 9,
  v: 5,
  iv: 4,
  i: 1,
});
const ROMAN_MAX = 3_999;

/** Hebrew numerals: the letters for 1 to 9, 10 to 90, and 100 to 400. */
const HEBREW = "אבגדהוזחטיכלמנסעפצקרשת";
const HEBREW_MAX = 999;

/** The counter style that the element itself declares; empty if there is none. */
export function listStyleOf(element: HTMLElement): string {
  const type = element.getAttribute("type") ?? "";
  const declared = element.style.listStyleType.replace("latin", "alpha").replace(/^(inherit|unset)$/, "");
  return declared || (LIST_STYLES.get(type) ?? type.toLowerCase().match(/^(disc|circle|square|none)$/)?.[0] ?? "");
}

/** The marker of an item, such as `iv.`. Scripts other than Latin and Hebrew get decimal numbers. */
export function markerOf(number: number, style: string): string {
  if (style === "none") return "";
  if (style.startsWith('"')) return style.slice(1, -1).trim();
  if (/^(disc|circle|square|initial)/.test(style)) return "•";
  let text = String(number).padStart(style === "decimal-leading-zero" ? 2 : 1, "0");
  if (number > 0 && style.endsWith("alpha")) text = letters(number);
  if (number > 0 && number <= ROMAN_MAX && style.endsWith("roman")) text = roman(number);
  if (number > 0 && number <= HEBREW_MAX && style === "hebrew") text = hebrew(number);
  return `${style.startsWith("upper") ? text.toUpperCase() : text}.`;
}

/** The inverse of {@link markerOf} for {@link LIST_STYLES}; null if the style has no such marker. */
export function numberOf(marker: string, style: string): number | null {
  if (!/^(\d{1,9}|[a-z]{1,2}|[ivxlcdm]{1,15})\.$/i.test(marker)) return null;
  const text = marker.slice(0, -1).toLowerCase();
  let number = Number(text);
  if (style.endsWith("alpha"))
    number = [...text].reduce((sum, letter) => sum * 26 + Number.parseInt(letter, 36) - 9, 0);
  if (style.endsWith("roman")) number = romanValue(text);
  return markerOf(number, style) === marker ? number : null;
}

function letters(number: number): string {
  return number > 0 ? letters(Math.floor((number - 1) / 26)) + (((number - 1) % 26) + 10).toString(36) : "";
}

function roman(number: number): string {
  const [digits, value = 0] = ROMAN.find(([, value]) => value <= number) ?? [];
  return digits ? digits + roman(number - value) : "";
}

/** 15 and 16 are written as 9 + 6 and 9 + 7 (https://www.w3.org/TR/css-counter-styles-3/#hebrew). */
function hebrew(number: number): string {
  if (number === 15 || number === 16) return hebrew(9) + hebrew(number - 9);
  const letterValue = (index: number) => ((index % 9) + 1) * 10 ** Math.floor(index / 9);
  const index = [...HEBREW].findLastIndex((_, at) => letterValue(at) <= number);
  return index < 0 ? "" : HEBREW.charAt(index) + hebrew(number - letterValue(index));
}

function romanValue(text: string): number {
  const [digits, value = 0] = ROMAN.find(([digits]) => text.startsWith(digits)) ?? [];
  return digits ? value + romanValue(text.slice(digits.length)) : 0;
}
