import assert from "node:assert/strict";
import { test } from "node:test";
import type { BodyPart, EmailHeader } from "../../src/jmap/types.ts";
import { fileName } from "../../src/mail/file-names.ts";
import { unflow } from "../../src/mail/flowed-text.ts";
import { offersOneClick, senderVerdict, unsubscribeLink } from "../../src/mail/header-fields.ts";
import { joinWrappedLines, needsFixedWidth, quoteRuns, textBlocks, textSpans } from "../../src/mail/plain-text.ts";
import { normalizeEscapes } from "../../src/mail/style-escapes.ts";

const FLOWED = " text/plain; Format=flowed";

test("flowed lines are joined within one depth of quoting", () => {
  assert.equal(unflow("one \r\ntwo\r\nthree", FLOWED), "one two\nthree");
  assert.equal(unflow("https://a.exa \nmple/b  \nc", `${FLOWED};\r\n delsp="yes"`), "https://a.example/b c");
  assert.equal(unflow(">> a \n>>b \n> c\n>\nd", FLOWED), ">> a b \n> c\n>\nd");
  assert.equal(unflow(" From here\n >no quote\n  indented", FLOWED), "From here\n >no quote\n indented");
  assert.equal(unflow("bye \n-- \nBen", FLOWED), "bye \n-- \nBen");
  assert.equal(unflow("one \ntwo", " text/plain; format=fixed"), "one \ntwo");
});

test("quotes lose their marks and keep their depth and indentation", () => {
  assert.deepEqual(quoteRuns("Ben wrote:\n> > a\n>> b\n>\n>   c\n"), [
    { depth: 0, text: "Ben wrote:" },
    { depth: 2, text: "a\nb" },
    { depth: 1, text: "\n  c" },
  ]);
});

test("text with endless quotes or links gives a bounded number of elements", () => {
  assert.equal(textBlocks("a\n> b\n".repeat(50_000)).length, 1);
  assert.equal(quoteRuns("> a\n>> b\n".repeat(50_000)).length, 1);
  assert.equal(textBlocks(`${"www.a.example ".repeat(1_000)}\n> b\n`.repeat(50)).length, 1);
  const links = "www.a.example ".repeat(50_000);
  const spans = textSpans(links);
  assert.ok(spans.length < 11_000);
  assert.equal(spans.map(({ text }) => text).join(""), links);
});

test("a www link with an at sign is not an address", () => {
  assert.equal(textSpans("www.example.org/@me")[0]?.link, "https://www.example.org/@me");
  assert.equal(textSpans("www.admin@example.org")[0]?.link, "mailto:www.admin@example.org");
});

test("tables and patches need a fixed-width font, and prose does not", () => {
  assert.ok(needsFixedWidth("lint    ok\nunit    ok\nall\tok"));
  assert.ok(needsFixedWidth("+---+\n| a |\n+---+"));
  assert.ok(needsFixedWidth("Fix it.\n\n@@ -1,2 +1,2 @@\n-a\n+b"));
  assert.ok(!needsFixedWidth("One.  Two.\nThree.  Four.\nFive.  Six.\n>    a\n>    b\n>    c"));
});

test("wrapped prose is joined, but not lists or short lines", () => {
  const full = "The venue has a garden and room for forty people, and it is a short";
  assert.equal(joinWrappedLines(`${full}\nwalk away.\nBen`), `${full} walk away.\nBen`);
  for (const next of ["- item", "2. item", "  indented", "", "Date: today"]) {
    assert.equal(joinWrappedLines(`${full}\n${next}`), `${full}\n${next}`);
  }
});

test("no escape in a style hides a letter, and others keep their meaning", () => {
  assert.equal(normalizeEscapes("u\\72 l( \\75\r\n\\rl( image\\-set( @\\69mport"), "url( url( image-set( @import");
  assert.equal(normalizeEscapes("\\5B8B\\4F53 .a\\:b \\\\75rl\\"), "\\005b8b \\004f53 .a\\00003a b \\00005c 75rl");
  assert.doesNotMatch(normalizeEscapes("</\\73tyle>"), /<\/style/);
});

test("attached messages and invitations get their extension", () => {
  const name = (type: string, given: string) => fileName({ type, name: given } as BodyPart);
  assert.equal(name("message/rfc822", "Offer v1.2"), "Offer v1.2.eml");
  assert.equal(name("message/rfc822", "a.EML"), "a.EML");
  assert.equal(name("text/calendar", "Meeting"), "Meeting.ics");
  assert.equal(name("text/plain", "README"), "README");
});

const received = (protocol = "ESMTPS") => ({
  name: "Received",
  value: ` from a.example ([192.0.2.1])\r\n\tby mx.example.org with ${protocol} id 1;\r\n\tdate`,
});
const results = (text: string, host = "mx.example.org") => ({
  name: "Authentication-Results",
  value: ` ${host};\r\n\t${text}`,
});

const verdictOf = (headers: EmailHeader[], email = "ben@a.example") =>
  senderVerdict({ headers, from: [{ name: null, email }] });

test("the sender's verdict follows the server's results", () => {
  const none = "dmarc=none header.from=a.example";
  for (const [text, verdict] of [
    ["spf=fail; dkim=pass header.d=a.example; dmarc=pass (p=none) header.from=a.example", "passed"],
    ["spf=pass smtp.mailfrom=b.example; dkim=none; dmarc=fail (p=none)", "failed"],
    [`spf=pass smtp.mailfrom=news.a.example; dkim=none; ${none}`, "passed"],
    [`spf=pass smtp.mailfrom=nota.example; dkim=none; ${none}`, "inconclusive"],
    [`spf=temperror; dkim=none; ${none}`, "inconclusive"],
    [`spf=softfail; dkim=fail reason="x; dkim=pass header.d=a.example ;"; ${none}`, "unproven"],
  ] as const) {
    assert.equal(verdictOf([received(), results(text)]), verdict, text);
  }
});

test("results that the server did not write are ignored", () => {
  const [pass, fail] = [results("dmarc=pass"), results("dmarc=fail")];
  assert.equal(verdictOf([received(), fail, received(), pass]), "failed");
  for (const headers of [
    [fail],
    [fail, received()],
    [received("ESMTPSA"), fail],
    [received("ESMTPSA"), received(), fail],
    [received(), results("dmarc=fail", "other.example")],
    [{ name: "Received", value: " from a\r\n\tby mx.example.org (Postfix) with ESMTP id 1" }, fail],
  ]) {
    assert.equal(verdictOf(headers), "unchecked", JSON.stringify(headers));
  }
});

test("submitted mail vouches only for its envelope sender", () => {
  const path = (address: string) => ({ name: "Return-Path", value: ` <${address}>` });
  const own = path("Ben@a.example");
  assert.equal(verdictOf([own, received("ESMTPSA")]), "passed");
  assert.equal(verdictOf([path(""), received("ESMTPSA")], ""), "unchecked");
  for (const headers of [
    [own, received()],
    [own, received(), own, received("ESMTPSA")],
    [path("eve@a.example"), received("ESMTPSA"), own],
    [received("ESMTPSA"), own],
  ]) {
    assert.equal(verdictOf(headers), "unchecked", JSON.stringify(headers));
  }
});

test("results for another domain do not vouch for the displayed sender", () => {
  for (const dmarc of ["pass", "none", "temperror"]) {
    const headers = [received(), results(`spf=pass smtp.mailfrom=b.example; dmarc=${dmarc} header.from=b.example`)];
    assert.equal(verdictOf(headers), "unproven", dmarc);
  }
  const international = [received(), results("dmarc=pass header.from=xn--bcher-kva.example")];
  assert.equal(verdictOf(international, "ben@Bücher.example"), "passed");
  assert.equal(verdictOf(international, "ben@bücher.example/a.example"), "unproven");
});

test("mail that a failed filter let through is not taken for trusted mail", () => {
  const status = { name: "X-Spam-Status", value: " Unknown, not scored because the filter failed" };
  assert.equal(verdictOf([received(), status, results("dmarc=pass header.from=a.example")]), "inconclusive");
});

test("one-click unsubscribing is offered for signed mail with both fields", () => {
  const list = { name: "List-Unsubscribe", value: " <mailto:u@a.example>,\r\n <https://a.example/u>" };
  const post = { name: "List-Unsubscribe-Post", value: " List-Unsubscribe=One-Click" };
  const signed = [received("ESMTPS"), results("dkim=pass header.d=a.example")];
  assert.ok(offersOneClick([...signed, list, post]));
  for (const headers of [
    undefined,
    [...signed, list],
    [...signed, { ...list, value: " <mailto:u@a.example>" }, post],
    [received("ESMTPS"), results("dkim=fail header.d=a.example"), list, post],
    [results("dkim=pass header.d=a.example"), list, post],
  ]) {
    assert.ok(!offersOneClick(headers), JSON.stringify(headers));
  }
});

test("only https and mailto links unsubscribe", () => {
  const link = (value: string) => unsubscribeLink([{ name: "list-unsubscribe", value }]);
  assert.equal(link(" <javascript:a()>, <https://a.example/\r\n u>, <mailto:u@a.example>"), "https://a.example/u");
  assert.equal(link(" <http://a.example>, <https://[>, <mailto:u@a.example>"), "mailto:u@a.example");
  assert.equal(link(" https://a.example"), undefined);
  assert.equal(link(" =?us-ascii?Q?=3Chttps=3A=2F=2Fa=2E?=\r\n =?us-ascii?Q?example/u=3E?="), "https://a.example/u");
  assert.equal(link(` =?utf-8?B?A?= =?utf-8?B?${btoa("<mailto:u@a.example>")}?=`), "mailto:u@a.example");
});
