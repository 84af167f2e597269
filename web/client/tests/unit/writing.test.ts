import assert from "node:assert/strict";
import { test } from "node:test";
import type { Email, EmailAddress, Identity } from "../../src/jmap/types.ts";
import { formatAddress, isRecipient, parseAddresses, parseMailto, shortName } from "../../src/mail/addresses.ts";
import { matchingAddresses, rankAddresses } from "../../src/mail/contacts.ts";
import { emptyDraft, forward, isAttachmentForgotten, replyTo } from "../../src/mail/drafts.ts";
import { invitationReply } from "../../src/mail/invitation.ts";
import { textBlocks, textSpans } from "../../src/mail/plain-text.ts";
import { prefixedSubject } from "../../src/mail/subject-prefixes.ts";
import { parseInvitation } from "../../src/parsers/calendar.ts";
import { hashOf, routeOf } from "../../src/route.ts";
import { inventedMail } from "../server/mail.ts";

const person = (email: string, name: string | null = null): EmailAddress => ({ name, email });
const ANNA = { id: "i1", ...person("anna@example.org", "Anna"), textSignature: "Anna <3" } as Identity;
const WORK = { id: "i2", ...person("winter@work.example", "A. Winter"), textSignature: "" } as Identity;

function received(parts: Partial<Email>): Email {
  return { id: "M1", from: [person("ben@example.org")], messageId: ["m@x"], references: ["r@x"], ...parts } as Email;
}

test("an answer to all leaves out the writer, and nobody is named twice", () => {
  const to = [person("ANNA@example.org"), person("clara@example.org")];
  const email = received({ to, cc: [person("ben@example.org"), person("dora@example.org")], subject: "AW: Re: Plan" });
  const draft = replyTo(email, true, [ANNA, WORK]);
  assert.deepEqual(draft.to, [person("ben@example.org")]);
  assert.deepEqual(draft.cc, [person("clara@example.org"), person("dora@example.org")]);
  assert.equal(draft.subject, "Re: Plan");
  assert.deepEqual(draft.references, ["r@x", "m@x"]);
  assert.match(draft.html, /Anna &lt;3/);
});

test("an answer comes from the address that was written to, and one to oneself goes on to the others", () => {
  const toWork = received({ to: [person("winter@work.example")] });
  assert.equal(replyTo(toWork, false, [ANNA, WORK]).identityId, "i2");
  const own = received({ from: [ANNA], to: [person("ben@example.org")] });
  assert.deepEqual(replyTo(own, false, [ANNA, WORK]).to, [person("ben@example.org")]);
});

test("a reply to one's own message ignores its Reply-To, unless it came from a web form", () => {
  const [ben, desk] = [[person("ben@example.org")], [person("desk@example.org")]];
  const recipients = (to: EmailAddress[], isInSent: boolean) =>
    replyTo(received({ from: [ANNA], to, replyTo: desk }), false, [ANNA], isInSent).to;
  assert.deepEqual([recipients(ben, true), recipients(ben, false), recipients([ANNA], false)], [ben, ben, desk]);
});

test("a reply to one's own forward keeps Fwd in its subject", () => {
  const subject = (from: EmailAddress) =>
    replyTo(received({ from: [from], subject: "Fwd: Plan" }), false, [ANNA]).subject;
  assert.deepEqual([subject(ANNA), subject(WORK)], ["Re: Fwd: Plan", "Re: Plan"]);
});

test("a reply to a colleague goes to the colleague, even if the user may send as them", () => {
  const email = received({ from: [WORK], to: [person("staff@example.org")] });
  const recipient = (isInSent: boolean) => replyTo(email, false, [ANNA, WORK], isInSent).to[0]?.email;
  assert.equal(recipient(false), WORK.email);
  assert.equal(recipient(true), "staff@example.org");
});

test("a colleague's message is not answered or forwarded in the colleague's name", () => {
  const email = received({ from: [WORK], to: [person("staff@example.org")] });
  assert.equal(replyTo(email, false, [ANNA, WORK]).identityId, ANNA.id);
  assert.equal(forward(email, [ANNA, WORK]).identityId, ANNA.id);
  assert.equal(forward(email, [ANNA, WORK], true).identityId, WORK.id);
});

test("a reply to all keeps a colleague whom the user may send as", () => {
  const copied = (parts: Partial<Email>) => replyTo(received(parts), true, [ANNA, WORK]).cc;
  assert.deepEqual(copied({ to: [ANNA], cc: [WORK] }), [WORK]);
  assert.deepEqual(copied({ to: [WORK] }), []);
});

test("a forgotten attachment is noticed in the writer's words only", () => {
  const draft = { ...emptyDraft(ANNA), subject: "Plan" };
  assert.ok(isAttachmentForgotten(draft, "The plan is attached."));
  assert.ok(isAttachmentForgotten(draft, "Der Plan ist im Anhang."));
  assert.ok(!isAttachmentForgotten(draft, "Thanks!\n> The plan is attached."));
  assert.equal(prefixedSubject("Fwd", null), "Fwd: ");
});

test("addresses are read as people paste them", () => {
  const text = '"Winter, Anna" <anna@example.org>, ben@example.org;\nClara Lind <clara@example.org>';
  const parsed = parseAddresses(text);
  assert.deepEqual(parsed, [
    person("anna@example.org", "Winter, Anna"),
    person("ben@example.org"),
    person("clara@example.org", "Clara Lind"),
  ]);
  assert.equal(formatAddress(person("anna@example.org", "Winter, Anna")), '"Winter, Anna" <anna@example.org>');
  assert.equal(shortName(person("anna@example.org", "Winter, Anna")), "Anna");
});

test("a link for a message keeps plus signs, and says who gets it", () => {
  const link = parseMailto("mailto:anna+work@example.org,50%@x?Subject=1+1%20%3D%202&cc=ben@example.org&body=a%0D%0Ab");
  assert.deepEqual(link, {
    to: [person("anna+work@example.org"), person("50%@x")],
    cc: [person("ben@example.org")],
    bcc: [],
    subject: "1+1 = 2",
    body: "a\r\nb",
  });
});

test("people are offered by how often they were written to", () => {
  const known = rankAddresses([person("a@x", "Ada"), person("b@x"), person("B@x", "Bea Ahrens")]);
  assert.deepEqual(matchingAddresses(known, "a", []), [person("B@x", "Bea Ahrens"), person("a@x", "Ada")]);
  assert.deepEqual(matchingAddresses(known, "a", [person("b@x")]), [person("a@x", "Ada")]);
});

test("only the quotation at the end is folded, with the line that introduces it", () => {
  const quote = "> one\n> two\n> three\n> four";
  const answer = textBlocks(`Yes.\n\nOn Monday, Ben wrote:\n${quote}\n-- \nAnna`);
  assert.deepEqual(
    answer.map(({ kind, isFolded }) => [kind, isFolded]),
    [
      ["text", false],
      ["quote", true],
      ["signature", false],
    ],
  );
  assert.match(answer[1]?.text ?? "", /^On Monday/);
  assert.ok(textBlocks(`${quote}\nYes.`).every((block) => !block.isFolded));
});

test("links end where the sentence goes on", () => {
  const links = (text: string) => textSpans(text).flatMap(({ link }) => link ?? []);
  assert.deepEqual(links("See https://a.example/b_(c), or (www.d.example)."), [
    "https://a.example/b_(c)",
    "https://www.d.example",
  ]);
  assert.deepEqual(links("Ask ben@example.org!"), ["mailto:ben@example.org"]);
  assert.equal(
    textSpans("a https://b.example c")
      .map(({ text }) => text)
      .join(""),
    "a https://b.example c",
  );
});

test("a long text without a space is read as fast as any other", { timeout: 20_000 }, () => {
  for (const part of ["a", "a.", "a@", "www."]) textSpans(part.repeat(500_000));
  assert.deepEqual(textSpans(`www.a.example${".".repeat(500_000)} b`)[0], {
    text: "www.a.example",
    link: "https://www.a.example",
  });
});

test("an address in the client leads back to where it was made", () => {
  for (const hash of ["#/inbox", "#/F7/T1", "#/search/a%2Fb%20c/T1/M2", "#/settings"])
    assert.equal(hashOf(routeOf(hash)), hash);
  assert.equal(hashOf(routeOf("")), "#/inbox");
});

test("an invitation is read in the zone that it defines, and answered by what names it", () => {
  const invented = [...inventedMail(0)].find((email) => email.conversation === "planning");
  const invitation = parseInvitation(String(invented?.attachments?.[0]?.content));
  assert.equal(invitation?.method, "REQUEST");
  assert.equal(invitation?.summary, "Offsite, first planning");
  assert.equal(invitation?.start?.toISOString(), "2027-01-12T13:00:00.000Z");
  assert.deepEqual(invitation?.attendees, [
    { ...person("anna@example.org", "Winter, Anna"), participation: "NEEDS-ACTION" },
  ]);
  const reply = invitation && parseInvitation(invitationReply(invitation, ANNA, "ACCEPTED"));
  assert.equal(reply?.method, "REPLY");
  assert.deepEqual(reply?.organizer, person("clara@example.org", "Clara Lindqvist"));
  assert.equal(reply?.attendees[0]?.participation, "ACCEPTED");
  assert.match(reply?.identifyingLines.join() ?? "", /UID:7f21@example.org,SEQUENCE:1/);
  const times = ["TZID=Europe/Berlin:20260701T120000", "TZID=America/New_York:20260701T060000", "X=1:20260701T100000Z"];
  for (const time of times) {
    const event = parseInvitation(`BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART;${time}\nEND:VEVENT\nEND:VCALENDAR`);
    assert.equal(event?.start?.toISOString(), "2026-07-01T10:00:00.000Z");
  }
});

test("a team's reply goes to the member who wrote to it", () => {
  const { from, to } = replyTo(received({ from: [ANNA], to: [WORK] }), false, [ANNA, WORK], false, WORK.email);
  assert.deepEqual([from?.email, to], [WORK.email, [ANNA]]);
});

test("stray dots make a recipient invalid, and invisible characters are dropped", () => {
  const emails = parseAddresses("a@x.test. g..g@x.test .a@x.test a.@x.test z.z@x.test\u200b").map(({ email }) => email);
  assert.deepEqual([emails.length, emails.filter(isRecipient)], [5, ["z.z@x.test"]]);
});
