/** Calendar invitations (iCalendar, RFC 5545; iMIP, RFC 6047): the content of the card, and the reply to the organizer. */
import type { EmailAddress } from "../jmap/types.ts";

export type Participation = "ACCEPTED" | "TENTATIVE" | "DECLINED";

export interface CalendarEvent {
  summary: string;
  location: string;
  start: Date | null;
  end: Date | null;
  isAllDay: boolean;
  /** A time zone that neither the file nor the browser defines. The times are then shown as written. */
  unknownZone: string | null;
  /** Original start of the occurrence that this event replaces. */
  recurrenceId: Date | null;
  /** True if the change also applies to all later occurrences (RFC 5545 §3.2.13). */
  includesFuture: boolean;
  isCancelled: boolean;
  /** Unfolded lines that a reply must echo. */
  identifyingLines: string[];
}

/** A single event or a series; or the first occurrence in a file that lacks its series. */
export interface Invitation extends CalendarEvent {
  /** REQUEST, CANCEL, REPLY, PUBLISH … */
  method: string;
  repeats: boolean;
  organizer: EmailAddress | null;
  attendees: (EmailAddress & { participation: string })[];
  /** Occurrences that differ from the series. */
  exceptions: CalendarEvent[];
  /** Unfolded VTIMEZONE components, which must accompany each TZID (RFC 5545 §3.6.5). */
  timeZoneLines: string[];
}

/** Lines are limited to 75 octets (RFC 5545 §3.1). A character takes up to four. */
function fold(line: string): string {
  return line.replace(/^[ -~]*$/.test(line) ? /.{74}(?=.)/g : /.{18}(?=.)/gu, "$&\r\n ");
}

/** An exception has its own attendees, so each is answered along with the series (RFC 5546 §3.2.3). */
export function invitationReply(invitation: Invitation, attendee: EmailAddress, participation: Participation): string {
  const name = attendee.name ? `;CN="${attendee.name.replace(/["\r\n]/g, "")}"` : "";
  const events = [invitation, ...invitation.exceptions.filter(({ isCancelled }) => !isCancelled)];
  const lines = [
    "BEGIN:VCALENDAR",
    "PRODID:-//Mailrook//Webmail//EN",
    "VERSION:2.0",
    "METHOD:REPLY",
    ...invitation.timeZoneLines,
    ...events.flatMap(({ identifyingLines }) => [
      "BEGIN:VEVENT",
      ...identifyingLines,
      `DTSTAMP:${new Date().toISOString().replace(/[-:]|\.\d+/g, "")}`,
      `ATTENDEE;PARTSTAT=${participation}${name}:mailto:${attendee.email}`,
      "END:VEVENT",
    ]),
    "END:VCALENDAR",
  ];
  return `${lines.map(fold).join("\r\n")}\r\n`;
}
