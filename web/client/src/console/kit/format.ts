/** Sizes, durations and times as text. The parsers take the command line's syntax, and throw on anything else. */

const SIZE_UNITS = ["B", "KB", "MB", "GB", "TB", "PB"];
const SECONDS = { d: 86_400, h: 3600, m: 60, s: 1 };
const INPUT_SECONDS: Record<string, number> = { ...SECONDS, w: 604_800 };
const DURATION = /^(\d+ *[wdhms] *)+$/;

export const formatCount = (count: number) => count.toLocaleString("en");

export function plural(count: number, one: string, many = `${one}s`): string {
  return `${formatCount(count)} ${count === 1 ? one : many}`;
}

export function formatSize(bytes: number): string {
  const power = Math.min(Math.floor(Math.log10(Math.max(bytes, 1)) / 3), SIZE_UNITS.length - 1);
  const value = bytes / 1000 ** power;
  return `${Number(value.toFixed(value < 100 ? 1 : 0))} ${SIZE_UNITS[power]}`;
}

/** Formats the two largest units, such as `2d 4h`. */
export function formatDuration(seconds: number): string {
  if (seconds <= 0) return "0s";
  if (seconds < 1) return `${Number((seconds * 1000).toPrecision(2))}ms`;
  let rest = Math.round(seconds);
  const parts = Object.entries(SECONDS).map(([unit, length]) => {
    const count = Math.floor(rest / length);
    rest %= length;
    return count > 0 ? `${count}${unit}` : "";
  });
  const first = parts.findIndex(Boolean);
  return parts
    .slice(first, first + 2)
    .join(" ")
    .trim();
}

/** Formats RFC 3339 text or Unix milliseconds in the browser's time zone, such as `2026-03-09 14:05:00`. */
export function formatTime(at: string | number | Date): string {
  const date = new Date(at);
  if (Number.isNaN(date.getTime())) return String(at);
  return new Date(date.getTime() - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 19).replace("T", " ");
}

function wholeNumber(value: number, text: string, expected: string): number {
  if (!Number.isSafeInteger(value)) throw new Error(`"${text}" is not ${expected}`);
  return value;
}

export function parseCount(text: string): number {
  return wholeNumber(Number(/^\d+$/.exec(text.trim())?.[0]), text, "a whole number, such as 1000");
}

/** Returns bytes. */
export function parseSize(text: string): number {
  const [, number, unit = ""] = /^(\d+(?:\.\d\d?)?) *([kmgt]i?b?|b)$/.exec(text.trim().toLowerCase()) ?? [];
  const factor = (unit.charAt(1) === "b" ? 1000 : 1024) ** "bkmgt".indexOf(unit.charAt(0));
  return wholeNumber(
    Math.floor((Math.round(Number(number) * 100) * factor) / 100),
    text,
    "a size, such as 500MB or 2GB",
  );
}

/** Returns seconds. */
export function parseDuration(text: string): number {
  const parts = [...text.matchAll(/(\d+) *(\w)/g)];
  const seconds = parts.reduce((sum, [, count, unit = ""]) => sum + Number(count) * (INPUT_SECONDS[unit] ?? 0), 0);
  return wholeNumber(
    DURATION.test(text.trim()) ? seconds : Number.NaN,
    text,
    "a duration, such as 90s, 15m, 12h or 7d",
  );
}

/** Converts a local date or time, or a duration before now, to RFC 3339. */
export function parseTime(text: string): string {
  const trimmed = text.trim();
  const [, day, time = "00:00"] = /^(\d{4}-\d\d-\d\d)(?:[T ](.+))?$/.exec(trimmed) ?? [];
  // `Date` turns February 30 into a day in March.
  const isDay = day !== undefined && new Date(day).toJSON()?.startsWith(day);
  const absolute = isDay ? Date.parse(`${day}T${time}`) : Number.NaN;
  const ms = DURATION.test(trimmed) ? Date.now() - parseDuration(trimmed) * 1000 : absolute;
  const date = new Date(wholeNumber(ms, text, "a time, such as 2026-03-09 14:05, or 2h for two hours ago"));
  return date.toISOString().replace(/\.\d+/, "");
}
