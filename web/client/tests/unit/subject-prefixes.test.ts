import assert from "node:assert/strict";
import { test } from "node:test";
import { isForwardSubject, isReply, prefixedSubject } from "../../src/mail/subject-prefixes.ts";

test("a reply drops the prefixes of other languages, and keeps words that only resemble them", () => {
  const prefixes = "R: |I: R: |Sv:|TR : |RE\u00a0: |Re[2]: |AW(3): |Re^2: |回复：|İLT: |ΑΠ: |Отв: |Trả lời: |Rép. : ";
  for (const prefix of prefixes.split("|"))
    assert.equal(prefixedSubject("Re", `${prefix}Offer: 12:30`), "Re: Offer: 12:30", prefix);
  for (const subject of ["Ref: 4711", "Réf : 4711", "R2: Results", "Away: Monday", "AW Plan", "Part I: Plan"])
    assert.equal(prefixedSubject("Re", subject), `Re: ${subject}`);
});

test("a forward is known in other languages", () => {
  const subjects = ["TR: Plan", "Re: Fwd: Plan", "转发：Plan", "R: Plan", "Part I: Plan", null];
  assert.deepEqual(subjects.map(isForwardSubject), [true, true, true, false, false, false]);
});

test("a message with In-Reply-To is a reply unless its subject marks a forward", () => {
  const inReplyTo = ["a@example.org"];
  for (const subject of ["Angebot", null, "Taxi: Monday", "AW: WG: Angebot"])
    assert.ok(isReply({ subject, inReplyTo }), String(subject));
  for (const subject of ["WG: Plan", "I: R: Plan", "[list] TR : Plan", "EXT: FW: Plan", "[Fwd: Plan]", "Plan (fwd)"])
    assert.ok(!isReply({ subject, inReplyTo }), subject);
  assert.ok(isReply({ subject: "[list] AW: Angebot", inReplyTo: null }));
  assert.ok(!isReply({ subject: "Angebot", inReplyTo: null }));
});
