/** Dates and ages in a query, in the browser's time zone. */

/** A day, month or year. The end is exclusive. */
export interface Period {
  start: string;
  end: string;
}

const AGE_HOURS: Record<string, number> = { h: 1, d: 24, w: 7 * 24, m: 30 * 24, y: 365 * 24 };

const utcDate = (date: Date) => `${date.toISOString().slice(0, 19)}Z`;

/** Reads `2025`, `2025-04`, `2025/04/16`, `16.04.2025`, `04/16/2025`, `today` or `yesterday`. */
export function periodOf(text: string, locale?: string): Period | null {
  const [year, month, day] = numbersOf(inAscii(text, locale), locale);
  if (year === undefined) return null;
  const start = new Date(year, (month ?? 1) - 1, day ?? 1);
  // The 31st of February would become a day in March.
  if (start.getMonth() !== (month ?? 1) - 1) return null;
  const end = day ? new Date(year, start.getMonth(), day + 1) : new Date(year, month ?? 12);
  return { start: utcDate(start), end: utcDate(end) };
}

/** The time that lies an age such as `2d` in the past. */
export function dateOfAge(text: string): string | null {
  const [, digits, unit = ""] = /^(\d+)([hdwmy])$/.exec(text) ?? [];
  const date = new Date(Date.now() - Number(digits) * (AGE_HOURS[unit] ?? 0) * 3_600_000);
  return date.getFullYear() >= 1000 ? utcDate(date) : null;
}

/** Replaces the locale's digits, and drops the direction marks and the final dot that some locales write. */
function inAscii(text: string, locale: string | undefined): string {
  const digits = [...(9_876_543_210).toLocaleString(locale, { useGrouping: false })].reverse();
  return text
    .replace(/\p{Bidi_Control}|\.$/gu, "")
    .replace(/\p{Nd}/gu, (digit) => (digits.includes(digit) ? String(digits.indexOf(digit)) : digit));
}

/** Year, month and day, as far as the text names them. The locale decides whether `04/05/2025` is in April. */
function numbersOf(text: string, locale: string | undefined): number[] {
  if (text === "today" || text === "yesterday") {
    const date = new Date();
    if (text === "yesterday") date.setDate(date.getDate() - 1);
    return [date.getFullYear(), date.getMonth() + 1, date.getDate()];
  }
  const numbers = text.split(/[-/.]/).map(Number);
  if (/^[12]\d{3}([-/.]\d\d?){0,2}$/.test(text)) return numbers;
  if (!/^(\d\d?[-/.]){1,2}[12]\d{3}$/.test(text)) return [];
  const [first = 0, second = 0, year] = numbers;
  if (year === undefined) return [second, first];
  const order = new Intl.DateTimeFormat(locale).formatToParts().map(({ type }) => type);
  const prefersMonth = !text.includes(".") && order.indexOf("month") < order.indexOf("day");
  return second > 12 || (first <= 12 && prefersMonth) ? [year, first, second] : [year, second, first];
}
