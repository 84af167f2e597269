/** The out-of-office period: whole days in the browser's time zone, stored as UTC instants (RFC 8621 §8). */
import type { VacationResponse } from "../jmap/types.ts";

export type VacationStatus = "off" | "scheduled" | "on" | "ended";

export function vacationStatus({ isEnabled, fromDate, toDate }: VacationResponse, now: number): VacationStatus {
  if (!isEnabled) return "off";
  if (toDate && Date.parse(toDate) <= now) return "ended";
  return fromDate && Date.parse(fromDate) > now ? "scheduled" : "on";
}

/** `fromDate` for a first day such as "2026-03-29". */
export function startOfDay(day: string): string {
  return midnight(day, 0);
}

/** `toDate` for a last day. The bound is exclusive, so it is the next midnight. */
export function endOfDay(day: string): string {
  return midnight(day, 1);
}

export function firstDay(fromDate: string): string {
  return localDay(new Date(fromDate));
}

export function lastDay(toDate: string): string {
  return localDay(new Date(Date.parse(toDate) - 1));
}

/** Counts calendar days, because a day has 23 or 25 hours when daylight saving time changes. */
function midnight(day: string, daysLater: number): string {
  const date = new Date(`${day}T12:00`);
  date.setDate(date.getDate() + daysLater);
  date.setHours(0);
  return date.toISOString().replace(".000Z", "Z");
}

function localDay(date: Date): string {
  const pad = (number: number, length: number) => String(number).padStart(length, "0");
  return `${pad(date.getFullYear(), 4)}-${pad(date.getMonth() + 1, 2)}-${pad(date.getDate(), 2)}`;
}
