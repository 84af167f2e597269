import assert from "node:assert/strict";
import { test } from "node:test";
import type { BodyPart, Email, Identity } from "../../src/jmap/types.ts";
import { formatAddress, linkTarget, parseAddresses, parseMailto } from "../../src/mail/addresses.ts";
import { Composition, DraftSuperseded, FileTooLarge } from "../../src/mail/composition.ts";
import { attachmentOf, emptyDraft, isAttachmentForgotten, withSignature } from "../../src/mail/drafts.ts";
import { unflow } from "../../src/mail/flowed-text.ts";
import { toFlowed } from "../../src/mail/flowed-writer.ts";
import { presetTimes } from "../../src/mail/scheduled.ts";
import { removeBcc } from "../../src/mail/without-bcc.ts";
import { TestAccount } from "./account.ts";

const ANNA = { id: "i1", name: "Anna", email: "anna@example.org", textSignature: "" } as Identity;
const DAY_MS = 86_400_000;

test("address lists are read as mail programs and spreadsheets write them", () => {
  const cases = {
    "Doe, J <j@x.example>; Roe, M <m@x.example>": '"Doe, J" <j@x.example>|"Roe, M" <m@x.example>',
    "Doe, J <j@x.example>, Roe, M <m@x.example>": '"Doe, J" <j@x.example>|"Roe, M" <m@x.example>',
    "a@x.example b@x.example\tc@x.example": "a@x.example|b@x.example|c@x.example",
    "Name\tEmail\r\nAda\tLund\t4711\ta@x.example\r\nb@x.example\tBo\r\n": "Ada Lund <a@x.example>|Bo <b@x.example>",
    "'a@x.example' <a@x.example>, mailto:b@x.example (Bo)": "a@x.example|Bo <b@x.example>",
    "Ada (a@x.example) <a@x.example>; Bo (b@x.example)": "Ada <a@x.example>|Bo <b@x.example>",
    "Ada @ Home <a@x.example>, old@x.example <b@x.example>": '"Ada @ Home" <a@x.example>|"old@x.example" <b@x.example>',
    "a@x.example, bo, c d@x.example": "a@x.example|bo|c|d@x.example",
    "bo.gmail.example\na@x.example": "bo.gmail.example|a@x.example",
    "Bo Lind\na@x.example": "Bo Lind|a@x.example",
  };
  for (const [text, expected] of Object.entries(cases)) {
    assert.equal(parseAddresses(text).map(formatAddress).join("|"), expected);
  }
  assert.deepEqual(parseMailto("mailto:?BCC=b@x.example").bcc, [{ name: null, email: "b@x.example" }]);
});

test("a link gets its scheme, and no scheme that runs code", () => {
  const cases = {
    "example.org/a?b=c@d": "https://example.org/a?b=c@d",
    "http://example.org": "http://example.org",
    "anna@example.org": "mailto:anna@example.org",
    "+32 9 555-0100": "tel:+3295550100",
    "javascript:a.b()": null,
    "two words": null,
  };
  for (const [typed, expected] of Object.entries(cases)) assert.equal(linkTarget(typed), expected);
});

test("the attachment reminder knows four languages, and ignores the words of others", () => {
  const draft = emptyDraft(ANNA);
  for (const text of ["Voir la pièce jointe.", "CI-JOINT le plan", "Te adjunté el plan", "Zwei Anhänge."]) {
    assert.ok(isAttachmentForgotten(draft, text), text);
  }
  for (const text of ["Our attaché", "Zusammenhang", "FYI\n---------- Message transféré ----------\nAttached."]) {
    assert.ok(!isAttachmentForgotten(draft, text), text);
  }
  assert.ok(!isAttachmentForgotten(draft, "Hi\nAttachments are private.\n", "Attachments are private."));
  assert.ok(isAttachmentForgotten({ ...draft, subject: "Plan attached" }, ""));
  assert.ok(!isAttachmentForgotten({ ...draft, subject: "Re: Plan attached", references: ["m@x"] }, ""));
});

test("flowed text has short lines, and reads back as it was typed", () => {
  const words = "From here on ".repeat(20).trim();
  const link = `https://example.org/${"a".repeat(90)}`;
  const typed = `${words}\n\n> ${words}\n>\n>> ${words}\n  indented\n${link}\n-- \nAnna\n`;
  const flowed = toFlowed(typed) ?? "";
  assert.deepEqual(
    flowed.split("\n").filter(({ length }) => length > 78),
    [link],
  );
  assert.doesNotMatch(flowed, /^From /m);
  assert.equal(unflow(flowed, "text/plain; format=flowed"), typed);
  assert.ok(toFlowed(`one  \ntwo\n${words}`)?.startsWith("one\ntwo\n"));
  assert.equal(toFlowed(` context\n+added \n${link}\n`), null);
  assert.equal(toFlowed(`${words}\n@@ -1,2 +1,2 @@\n \n-old\n+new \n`), null);
});

test("a plain-text signature follows the sender", () => {
  assert.equal(withSignature("Ask\nAnna\n\nAnna\n", "Anna", "Board"), "Ask\nAnna\n\nBoard\n");
  assert.equal(withSignature("Hi\n\nAnna\n", "Anna", "$& Board"), "Hi\n\n$& Board\n");
  assert.equal(withSignature("Hi\n\nBen wrote:\n> x\n", "", "Board"), "Hi\n\nBoard\n\nBen wrote:\n> x\n");
});

test("suggested times lie ahead, and within the server's limit", () => {
  const friday = new Date(2027, 0, 8, 19);
  const times = (days: number) =>
    presetTimes(friday, days * DAY_MS).map(([, time]) => `${time.getDate()}. ${time.getHours()}h`);
  assert.deepEqual(times(30), ["9. 8h", "9. 13h", "11. 8h"]);
  assert.deepEqual(times(1), ["9. 8h", "9. 13h"]);
});

test("a forwarded message loses its Bcc fields, and no other byte", async () => {
  const bytes = (text: string) => Buffer.from(text, "latin1");
  const [first, second] = ["Subject: \xe9\x80\r\n", "X-Bcc: x\r\n\r\nBcc: \xff\r\n"];
  const message = new Blob([bytes(`Bcc: a@x.example\r\n${first}BCC: b@x.example,\r\n\tc@x.example\r\n${second}`)]);
  assert.deepEqual(Buffer.from(await (await removeBcc(message)).arrayBuffer()), bytes(first + second));
});

async function openInTwoTabs() {
  const account = new TestAccount();
  const { store, outbox } = account.connect();
  await store.refreshMailboxes();
  const draft = { ...emptyDraft(ANNA), to: [ANNA] };
  const first = new Composition(store, [ANNA], draft);
  first.change({ subject: "First" });
  await first.save();
  const inMailbox = store.mailboxByRole("drafts")?.id;
  const { ids } = await store.connection.call<{ ids: string[] }>("Email/query", { filter: { inMailbox } });
  const id = ids.find((candidate) => first.isSavedAs(candidate)) ?? "";
  return { account, outbox, id, first, second: new Composition(store, [ANNA], draft, id) };
}

test("a draft that another tab has sent stays in Sent, and is sent again only after a warning", async () => {
  const { account, outbox, id, first, second } = await openInTwoTabs();
  await first.send();
  second.change({ subject: "Second" });
  await assert.rejects(second.send(), DraftSuperseded);
  await outbox.idle();
  assert.deepEqual([account.server.sent, account.server.email(id)?.subject], [[id], "First"]);
  await second.send();
  assert.equal(account.server.sent.length, 2);
});

test("a draft that another tab has replaced is sent at the second attempt", async () => {
  const { account, outbox, first, second } = await openInTwoTabs();
  second.change({ subject: "Second" });
  await second.save();
  await outbox.idle();
  await assert.rejects(first.send(), DraftSuperseded);
  await first.send();
  const sent = account.server.sent.map((id) => (account.server.email(id) as Email).subject);
  assert.deepEqual(sent, ["First"]);
});

test("without room, an unchanged draft is sent with its old date, and a changed one is not sent", async () => {
  const { account, id, first, second } = await openInTwoTabs();
  account.server.isFull = true;
  first.change({ subject: "Changed" });
  await assert.rejects(first.send(), { type: "overQuota" });
  await second.send();
  assert.deepEqual(account.server.sent, [id]);
});

test("without room, a draft that another tab has sent is not sent again", async () => {
  const { account, id, first, second } = await openInTwoTabs();
  await first.send();
  account.server.isFull = true;
  await assert.rejects(second.send(), DraftSuperseded);
  await assert.rejects(second.send(), { type: "overQuota" });
  assert.deepEqual(account.server.sent, [id]);
});

test("attachments count together against the limit after encoding", async () => {
  const { first } = await openInTwoTabs();
  first.change({ attachments: [{ blobId: "U1", name: "a", type: "a/b", size: 36_538_420, cid: null }] });
  await assert.rejects(first.attach(new File(["0123456789"], "b")), FileTooLarge);
  await first.discard();
});

test("a file with an invalid type is not forwarded as text", () => {
  const type = (field: string | null) =>
    attachmentOf({ type: "text/plain", "header:Content-Type": field } as BodyPart, null).type;
  assert.deepEqual([" PDF", " Text/Plain; a=b", null].map(type), [
    "application/octet-stream",
    "text/plain",
    "text/plain",
  ]);
});
