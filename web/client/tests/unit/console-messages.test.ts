/** Encodings of the console's message export and removal, and its check of new addresses. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { mboxEntry, uidRanges } from "../../src/console/pages/messages/formats.ts";
import { newAddress } from "../../src/console/pages/parts/new-address.ts";

test("an mbox entry quotes From lines, and keeps other bytes", () => {
  const entry = mboxEntry("2026-03-09T14:05:00Z", "From a\r\nFrom: b\r\n\r\n>From c\r\n\xff\x80\rFrom d");
  assert.equal(
    Buffer.from(entry).toString("latin1"),
    "From MAILER-DAEMON Mon Mar  9 14:05:00 2026\n>From a\nFrom: b\n\n>>From c\n\xff\x80\rFrom d\n\n",
  );
});

test("UID ranges are sorted and merged", () => {
  assert.equal(JSON.stringify(uidRanges([10, 2, 1, 9, 4, 2])), "[[1,2],[4,4],[9,10]]");
});

test("a new address has no invisible character, except joiners between letters that need them", () => {
  for (const hidden of ["\u200b", "\u200c", "\u00a0"])
    assert.throws(() => newAddress(`a${hidden}b@example.org`), /invisible/);
  assert.doesNotThrow(() => newAddress("\u06cc\u200c\u062e@example.org"));
});
