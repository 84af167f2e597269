import assert from "node:assert/strict";
import { test } from "node:test";
import { invitationReply } from "../../src/mail/invitation.ts";
import { parseInvitation } from "../../src/parsers/calendar.ts";
import { inventedMail, ME } from "../server/mail.ts";

const calendar = (...events: string[]) =>
  `BEGIN:VCALENDAR\n${events.map((event) => `BEGIN:VEVENT\nUID:1\n${event}\nEND:VEVENT\n`).join("")}END:VCALENDAR\n`;
const read = (text: string) => parseInvitation(text) ?? assert.fail("no event");
const accept = (text: string) => invitationReply(read(text), ME, "ACCEPTED");

test("a reply accepts the series and its moved occurrence, in either order", () => {
  const series = "SEQUENCE:0\nDTSTART:20270104T090000Z";
  const moved = "SEQUENCE:2\nRECURRENCE-ID:20270111T090000Z\nDTSTART:20270112T100000Z";
  const weekly = `${series}\nRRULE:FREQ=WEEKLY`;
  for (const text of [calendar(weekly, moved), calendar(moved, weekly)]) {
    const reply = accept(text).replaceAll("\r", "");
    assert.deepEqual(reply.match(/(?<=UID:1\n).*?(?=\nDTSTAMP)/gs), [series, moved]);
    assert.equal(reply.match(/PARTSTAT=ACCEPTED/g)?.length, 2);
  }
  assert.match(accept(calendar(moved)), /RECURRENCE-ID:20270111T090000Z/);
});

test("a reply defines its time zone, or uses UTC", () => {
  const outlook = [...inventedMail(0)].find((email) => email.conversation === "planning")?.attachments?.[0]?.content;
  const reply = accept(String(outlook).replaceAll("20270112", "20270712"));
  assert.match(reply, /BEGIN:VTIMEZONE\r\nTZID:W. Europe Standard Time\r\n/);
  assert.equal(read(reply).start?.toISOString(), "2027-07-12T12:00:00.000Z");
  assert.match(accept(calendar("DTSTART;TZID=Europe/Berlin:20270701T120000")), /\nDTSTART:20270701T100000Z\r/);
});

test("durations, bare dates, stray lines and unknown zones are read", () => {
  const { end } = read(calendar("DTSTART:20270104T090000Z\nDESCRIPTION:one\ntwo; three\nDURATION:PT90M"));
  assert.equal(end?.toISOString(), "2027-01-04T10:30:00.000Z");
  assert.ok(read(calendar("DTSTART:20270104")).isAllDay);
  const { start, unknownZone } = read(calendar("DTSTART;TZID=Office:20270104T090000"));
  assert.deepEqual([start?.getHours(), unknownZone], [9, "Office"]);
  assert.equal(parseInvitation("x"), null);
});

test("a reply's lines have at most 75 octets", () => {
  for (const summary of ["a", "会", "🎉"].map((letter) => letter.repeat(200))) {
    const reply = accept(calendar(`SUMMARY:${summary}`));
    assert.ok(reply.split("\r\n").every((line) => Buffer.byteLength(line) <= 75));
    assert.equal(read(reply).summary, summary);
  }
});

test("a change of all future occurrences is told from that of one", () => {
  const includesFuture = (range: string) => read(calendar(`RECURRENCE-ID${range}:20270111T090000Z`)).includesFuture;
  assert.deepEqual(["", ";RANGE=THISANDFUTURE"].map(includesFuture), [false, true]);
});
