/** Calendar invitations (iCalendar, RFC 5545; iMIP, RFC 6047): parsing for the card, and the reply to the organizer. */
import type { EmailAddress } from "../jmap/types.ts";

export type Participation = "ACCEPTED" | "TENTATIVE" | "DECLINED";

export interface Invitation {
  /** REQUEST, CANCEL, REPLY, PUBLISH … */
  method: string;
  summary: string;
  location: string;
  start: Date | null;
  end: Date | null;
  isAllDay: boolean;
  repeats: boolean;
  organizer: EmailAddress | null;
  attendees: (EmailAddress & { participation: string })[];
  /** Lines that a reply must echo. */
  identifyingLines: string[];
}

interface Property {
  name: string;
  parameters: Record<string, string>;
  value: string;
  line: string;
  /** Enclosing components, innermost last. */
  path: string;
}

const PROPERTY = /^([\w-]+)((?:;[\w-]+=(?:"[^"]*"|[^";:,]*)(?:,(?:"[^"]*"|[^";:,]*))*)*):(.*)$/;

function parseProperties(text: string): Property[] {
  const properties: Property[] = [];
  const components: string[] = [];
  // Unfold continuation lines.
  for (const line of text.replace(/\r?\n[ \t]/g, "").split(/\r?\n/)) {
    const [, name = "", parameters = "", value = ""] = PROPERTY.exec(line) ?? [];
    if (name.toUpperCase() === "BEGIN") components.push(value.toUpperCase());
    else if (name.toUpperCase() === "END") components.pop();
    else if (name) {
      const pairs = [...parameters.matchAll(/;([\w-]+)=(?:"([^"]*)"|([^;]*))/g)];
      const entries = pairs.map(([, key = "", quoted, bare]) => [key.toUpperCase(), quoted ?? bare ?? ""]);
      const path = components.join("/");
      properties.push({ name: name.toUpperCase(), parameters: Object.fromEntries(entries), value, line, path });
    }
  }
  return properties;
}

function unescapeText(value: string): string {
  return value.replace(/\\([\\;,nN])/g, (_, character: string) => (character.toLowerCase() === "n" ? "\n" : character));
}

function addressOf({ parameters, value }: Property): EmailAddress {
  return { name: parameters.CN || null, email: value.replace(/^mailto:/i, "") };
}

/** UTC offset of a time zone in minutes; null if the browser does not know the zone. */
function knownOffset(zone: string, utc: number): number | null {
  try {
    const format = new Intl.DateTimeFormat("en", { timeZone: zone, timeZoneName: "longOffset" });
    const name = format.formatToParts(utc).find(({ type }) => type === "timeZoneName")?.value ?? "";
    const [, sign, hours = "0", minutes = "0"] = /GMT(?:([+-])(\d+):(\d+))?/.exec(name) ?? [];
    return (Number(hours) * 60 + Number(minutes)) * (sign === "-" ? -1 : 1);
  } catch {
    return null;
  }
}

const WEEKDAYS = ["SU", "MO", "TU", "WE", "TH", "FR", "SA"];

/** The time in a given year at which a rule such as `BYMONTH=3;BYDAY=-1SU` takes effect. */
function ruleStart(rule: string, year: number): number {
  const month = Number(/BYMONTH=(\d+)/.exec(rule)?.[1] ?? 1) - 1;
  const [, nth = "1", day = "SU"] = /BYDAY=(-?\d+)?(\w\w)/.exec(rule) ?? [];
  const weekday = WEEKDAYS.indexOf(day);
  if (nth.startsWith("-")) {
    const last = new Date(Date.UTC(year, month + 1, 0));
    return last.setUTCDate(last.getUTCDate() - ((last.getUTCDay() - weekday + 7) % 7));
  }
  const first = new Date(Date.UTC(year, month, 1));
  return first.setUTCDate(1 + ((weekday - first.getUTCDay() + 7) % 7) + (Number(nth) - 1) * 7);
}

/** UTC offset for a custom time zone that the invitation defines itself, as Exchange does. */
function definedOffset(zone: string, local: number, properties: Property[]): number {
  const start = properties.findIndex(({ name, value }) => name === "TZID" && value === zone);
  const rest = properties.slice(start + 1);
  const own = rest.slice(
    0,
    Math.max(
      0,
      rest.findIndex(({ name, path }) => name === "TZID" || !path.includes("VTIMEZONE")),
    ),
  );
  const parts = ["STANDARD", "DAYLIGHT"].flatMap((kind) => {
    const within = own.filter(({ path }) => path.endsWith(kind));
    const offset = within.find(({ name }) => name === "TZOFFSETTO")?.value;
    const rule = within.find(({ name }) => name === "RRULE")?.value ?? "";
    if (!offset) return [];
    const minutes = Number(offset.slice(1, 3)) * 60 + Number(offset.slice(3, 5));
    const begins = rule ? ruleStart(rule, new Date(local).getUTCFullYear()) : 0;
    return [{ begins, minutes: offset.startsWith("-") ? -minutes : minutes }];
  });
  parts.sort((a, b) => a.begins - b.begins);
  // Before the year's first transition, the previous year's last one applies.
  return (parts.findLast(({ begins }) => begins <= local) ?? parts.at(-1))?.minutes ?? 0;
}

function dateOf(property: Property | undefined, properties: Property[]): Date | null {
  const digits = /^(\d{4})(\d\d)(\d\d)(?:T(\d\d)(\d\d)(\d\d)(Z?))?$/.exec(property?.value ?? "");
  if (!property || !digits) return null;
  const [year = 0, month = 1, day = 1, hour = 0, minute = 0, second = 0] = digits
    .slice(1, 7)
    .map((part) => Number(part ?? 0));
  const zone = property.parameters.TZID;
  // Dates and floating times are in the user's local time zone.
  if (!digits[7] && !zone) return new Date(year, month - 1, day, hour, minute, second);
  const local = Date.UTC(year, month - 1, day, hour, minute, second);
  if (digits[7] || !zone) return new Date(local);
  const near = knownOffset(zone, local);
  const offset = near === null ? definedOffset(zone, local, properties) : knownOffset(zone, local - near * 60_000);
  return new Date(local - (offset ?? 0) * 60_000);
}

export function parseInvitation(text: string): Invitation | null {
  const properties = parseProperties(text);
  const event = properties.filter(({ path }) => path === "VCALENDAR/VEVENT");
  if (event.length === 0) return null;
  const find = (name: string) => event.find((property) => property.name === name);
  const organizer = find("ORGANIZER");
  return {
    method: properties.find(({ name }) => name === "METHOD")?.value.toUpperCase() ?? "PUBLISH",
    summary: unescapeText(find("SUMMARY")?.value ?? ""),
    location: unescapeText(find("LOCATION")?.value ?? ""),
    start: dateOf(find("DTSTART"), properties),
    end: dateOf(find("DTEND"), properties),
    isAllDay: find("DTSTART")?.value.length === 8,
    repeats: find("RRULE") !== undefined,
    organizer: organizer ? addressOf(organizer) : null,
    attendees: event
      .filter(({ name }) => name === "ATTENDEE")
      .map((attendee) => ({ ...addressOf(attendee), participation: attendee.parameters.PARTSTAT ?? "NEEDS-ACTION" })),
    identifyingLines: ["UID", "SEQUENCE", "RECURRENCE-ID", "DTSTART", "DTEND", "SUMMARY", "ORGANIZER"].flatMap(
      (name) => find(name)?.line ?? [],
    ),
  };
}

/** Lines are limited to 75 octets (RFC 5545 §3.1). Folds earlier, to allow for multi-byte characters. */
function fold(line: string): string {
  return line.replace(/(.{35})(?=.)/gu, "$1\r\n ");
}

export function invitationReply(invitation: Invitation, attendee: EmailAddress, participation: Participation): string {
  const name = attendee.name ? `;CN="${attendee.name.replace(/["\r\n]/g, "")}"` : "";
  const lines = [
    "BEGIN:VCALENDAR",
    "PRODID:-//Mailrook//Webmail//EN",
    "VERSION:2.0",
    "METHOD:REPLY",
    "BEGIN:VEVENT",
    ...invitation.identifyingLines,
    `DTSTAMP:${new Date().toISOString().replace(/[-:]|\.\d+/g, "")}`,
    `ATTENDEE;PARTSTAT=${participation}${name}:mailto:${attendee.email}`,
    "END:VEVENT",
    "END:VCALENDAR",
  ];
  return `${lines.map(fold).join("\r\n")}\r\n`;
}
