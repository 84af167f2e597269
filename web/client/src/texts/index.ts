/** Texts, numbers and dates in the user's language. */
import { computed, signal } from "@preact/signals";
import { en, type Texts } from "./en.ts";

/** The language that is shown; `languages.ts` sets it. */
export const translation = signal<{ tag: string; texts: Texts }>({ tag: "en", texts: en });

export const language = computed(() => translation.value.tag);

/** Locale of dates and numbers, which needs no translation; `languages.ts` sets it. */
export const locale = signal("en");

export function t(key: keyof Texts, values: Record<string, string | number> = {}): string {
  return translation.value.texts[key].replace(/\{(\w+)\}/g, (_, name: string) => {
    const value = values[name] ?? "";
    return typeof value === "number" ? formatCount(value) : value;
  });
}

/** Keeps the parts of a right-to-left date in order within left-to-right text. */
function isolated(date: string): string {
  return /[\p{sc=Arab}\p{sc=Hebr}\u200f]/u.test(date) ? `\u2067${date}\u2069` : date;
}

const formats = new Map<string, Intl.DateTimeFormat>();

function dateFormat(options: Intl.DateTimeFormatOptions): Intl.DateTimeFormat {
  const key = locale.value + JSON.stringify(options);
  // Date fields and searches know no other calendar.
  const format = formats.get(key) ?? new Intl.DateTimeFormat(locale.value, { ...options, calendar: "gregory" });
  formats.set(key, format);
  return format;
}

export function formatDate(date: Date, options: Intl.DateTimeFormatOptions): string {
  return isolated(dateFormat(options).format(date));
}

/** Shortest unambiguous form: the time for today, the day for this year, otherwise the full date. */
export function shortDate(text: string): string {
  const [date, now] = [new Date(text), new Date()];
  if (date.toDateString() === now.toDateString()) return formatDate(date, { hour: "numeric", minute: "2-digit" });
  if (date.getFullYear() === now.getFullYear()) return formatDate(date, { day: "numeric", month: "short" });
  return formatDate(date, { day: "2-digit", month: "2-digit", year: "numeric" });
}

export function longDate(text: string): string {
  return formatDate(new Date(text), { dateStyle: "full", timeStyle: "short" });
}

export function mediumDate(text: string): string {
  return formatDate(new Date(text), { dateStyle: "medium", timeStyle: "short" });
}

/** Formats a calendar day such as "2026-03-29". */
export function formatDay(day: string): string {
  return formatDate(new Date(`${day}T12:00`), { dateStyle: "medium" });
}

/** Formats a range of dates, or of dates with times. */
export function formatPeriod(start: Date, end: Date | null, isAllDay: boolean): string {
  const day: Intl.DateTimeFormatOptions = { weekday: "short", day: "numeric", month: "long", year: "numeric" };
  const format = dateFormat(isAllDay ? day : { ...day, hour: "numeric", minute: "2-digit" });
  // The end date of an all-day event is exclusive (RFC 5545 §3.6.1).
  const last = isAllDay && end ? new Date(end.getTime() - 1) : end;
  return isolated(last && last > start ? format.formatRange(start, last) : format.format(start));
}

/** Natural order, in which "2 Phase" comes before "10 Phase". */
export const compareNames = new Intl.Collator(undefined, { numeric: true }).compare;

export function formatCount(count: number): string {
  return count.toLocaleString(locale.value);
}

export function formatSize(bytes: number): string {
  const units = ["B", "kB", "MB", "GB", "TB"];
  const power = Math.min(units.length - 1, Math.max(0, Math.floor(Math.log10(Math.max(bytes, 1)) / 3)));
  const number = bytes / 1000 ** power;
  return `${number.toLocaleString(locale.value, { maximumFractionDigits: number < 10 && power > 1 ? 1 : 0 })} ${units[power]}`;
}
