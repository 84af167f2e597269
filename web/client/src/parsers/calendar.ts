/** Reads an invitation with ical.js. Expanding a time zone's rules takes unbounded time, so this runs in a worker. */
import ICAL from "ical.js";
import type { EmailAddress } from "../jmap/types.ts";
import type { CalendarEvent, Invitation } from "../mail/invitation.ts";

// Accepts dates that lack VALUE=DATE.
ICAL.design.strict = false;

const ECHOED = ["uid", "sequence", "recurrence-id", "dtstart", "dtend", "duration", "summary", "organizer"];

/** Null if the file has no event. Throws if it is malformed. */
export function parseInvitation(text: string): Invitation | null {
  // ical.js rejects the whole file for a stray line, such as the rest of a description with a raw line break.
  const lines = unfold(text).filter((line) => /^[\w-]+(;[\w-]+=.*)?:/.test(line));
  const parsed = ICAL.parse(lines.join("\r\n"));
  if (parsed.length === 0) return null;
  const calendar = new ICAL.Component(Array.isArray(parsed[0]) ? parsed[0] : parsed);
  const events = calendar.getAllSubcomponents("vevent");
  const main = events.find((event) => !event.hasProperty("recurrence-id")) ?? events[0];
  if (!main) return null;
  const organizer = main.getFirstProperty("organizer");
  const isException = (event: ICAL.Component) =>
    event !== main && event.hasProperty("recurrence-id") && textOf(event, "uid") === textOf(main, "uid");
  return {
    ...readEvent(main),
    method: textOf(calendar, "method").toUpperCase() || "PUBLISH",
    repeats: main.hasProperty("rrule") || main.hasProperty("rdate"),
    organizer: organizer && addressOf(organizer),
    attendees: main.getAllProperties("attendee").map((attendee) => ({
      ...addressOf(attendee),
      participation: attendee.getFirstParameter("partstat")?.toUpperCase() ?? "NEEDS-ACTION",
    })),
    exceptions: events.filter(isException).map(readEvent),
    timeZoneLines: calendar.getAllSubcomponents("vtimezone").flatMap((zone) => unfold(zone.toString())),
  };
}

function unfold(text: string): string[] {
  return text.replace(/\r?\n[ \t]/g, "").split(/[\r\n]+/);
}

function textOf(component: ICAL.Component, name: string): string {
  return String(component.getFirstPropertyValue(name) ?? "");
}

function addressOf(property: ICAL.Property): EmailAddress {
  return {
    name: property.getFirstParameter("cn") || null,
    email: String(property.getFirstValue()).replace(/^mailto:/i, ""),
  };
}

function readEvent(component: ICAL.Component): CalendarEvent {
  const echoed = ECHOED.flatMap((name) => component.getFirstProperty(name) ?? []);
  for (const property of echoed) convertUndefinedZone(property);
  const event = new ICAL.Event(component, { exceptions: [], strictExceptions: false });
  const start = component.getFirstProperty("dtstart");
  return {
    summary: textOf(component, "summary"),
    location: textOf(component, "location"),
    start: start && event.startDate.toJSDate(),
    end: start && event.endDate.toJSDate(),
    isAllDay: start !== null && event.startDate.isDate,
    unknownZone: start && undefinedZone(start),
    recurrenceId: event.recurrenceId?.toJSDate() ?? null,
    includesFuture:
      component.getFirstProperty("recurrence-id")?.getFirstParameter("range")?.toUpperCase() === "THISANDFUTURE",
    isCancelled: textOf(component, "status").toUpperCase() === "CANCELLED",
    identifyingLines: echoed.map((property) => property.toICALString()),
  };
}

/** The property's TZID, if the file has no VTIMEZONE for it. */
function undefinedZone(property: ICAL.Property): string | null {
  const value = property.getFirstValue();
  const zone = value instanceof ICAL.Time && !value.isDate && property.getFirstParameter("tzid");
  return zone && !property.parent.getTimeZoneByID(zone) ? zone : null;
}

/** Many senders name an IANA zone without defining it. ical.js has no zone data, so the browser converts to UTC. */
function convertUndefinedZone(property: ICAL.Property): void {
  const zone = undefinedZone(property);
  if (!zone) return;
  const time = property.getFirstValue() as ICAL.Time;
  const local = time.toUnixTime() * 1_000;
  const near = time.zone === ICAL.Timezone.utcTimezone ? 0 : knownOffset(zone, local);
  if (near === null) return;
  const offset = near && (knownOffset(zone, local - near * 60_000) ?? near);
  property.removeParameter("tzid");
  property.setValue(ICAL.Time.fromJSDate(new Date(local - offset * 60_000), true));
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
