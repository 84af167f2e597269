import assert from "node:assert/strict";
import { test } from "node:test";
import type { FilterCondition, Mailbox } from "../../src/jmap/types.ts";
import { periodOf } from "../../src/search/dates.ts";
import { folderTerm, withRenamedFolders } from "../../src/search/folders.ts";
import { formValuesOf, queryOf } from "../../src/search/form-values.ts";
import { findMatches } from "../../src/search/mark-matches.ts";
import { Query } from "../../src/search/query.ts";
import { translation } from "../../src/texts/index.ts";

const parseSearch = (...args: ConstructorParameters<typeof Query>) => new Query(...args).filter;
const and = (...conditions: object[]) => ({ operator: "AND", conditions });
const or = (...conditions: object[]) => ({ operator: "OR", conditions });
const not = (condition: object) => ({ operator: "NOT", conditions: [condition] });
const [A, B, C] = [{ text: "a" }, { text: "b" }, { text: "c" }];

test("search combines terms with OR, brackets and negation", () => {
  const cases: [string, object][] = [
    ["a OR b", or(A, B)],
    ["a b OR c", and(A, or(B, C))],
    ["(a b) OR c", or(and(A, B), C)],
    ["a AND -(b OR c)", and(A, not(or(B, C)))],
    ["a or b", and(A, { text: "or" }, B)],
    ["from:(a)", { from: "a" }],
    ['-from:(a OR "b c")', not(or({ from: "a" }, { from: '"b c"' }))],
    ["f(x) a)", and({ text: "f(x)" }, A)],
    ["(a OR", A],
    ['() "" a', A],
    [`${"(".repeat(50_000)}a`, A],
    ["filename:*.pdf", { attachmentName: ".pdf" }],
  ];
  for (const [query, filter] of cases) assert.deepEqual(parseSearch(query, []), filter, query.slice(0, 40));
});

test("search reads dates and ages", () => {
  const read = (query: string) => parseSearch(query, []) as FilterCondition;
  assert.equal(Date.parse(read("after:2026/12/24").after ?? ""), new Date(2026, 11, 24).getTime());
  const hoursAgo = (date = "") => Math.round((Date.now() - Date.parse(date)) / 3_600_000);
  assert.equal(hoursAgo(read("older_than:2d").before), 48);
  assert.equal(hoursAgo(read("newer_than:1w").after), 168);
});

test("search covers Junk and Trash only on request", () => {
  const mailboxes = [
    { id: "F1", name: "Trash", role: "trash" },
    { id: "F2", name: "Travel", role: null },
  ] as Mailbox[];
  assert.deepEqual(parseSearch("a in:anywhere", mailboxes), and(A, {}));
  assert.deepEqual(parseSearch("-in:travel", mailboxes), and(not({ inMailbox: "F2" }), { inMailboxOtherThan: ["F1"] }));
});

test("search names the terms that it does not understand", () => {
  const unknown = [
    "category:x",
    "label:$seen",
    "before:2026-02-31",
    "in:nowhere",
    "AROUND",
    "x509:a",
    "hasattachment:maybe",
    "before:13/13/2025",
    "is:constructor",
    "older_than:99999999999y",
  ];
  assert.deepEqual(new Query(`${unknown.join(" ")} https://example.org 12:30 from:a`, []).unknown, unknown);
});

test("search finds a subfolder by its path", () => {
  const mailboxes = [
    { id: "F1", name: "Spain", parentId: "F3" },
    { id: "F2", name: "Spain", parentId: "F4" },
    { id: "F3", name: "Work", parentId: null },
    { id: "F4", name: "Travel", parentId: null },
  ] as Mailbox[];
  const found = (path: string) => (parseSearch(`in:${path}`, mailboxes) as FilterCondition).inMailbox;
  assert.deepEqual(["Travel/Spain", "work/spain", "spain", "Home/Spain"].map(found), ["F2", "F1", "F1", undefined]);
});

test("me stands for the user's addresses, unless it is quoted", () => {
  const read = (query: string) => parseSearch(query, [], ["a@x", "b@x"]);
  assert.deepEqual(read("From:Me"), or({ from: "a@x" }, { from: "b@x" }));
  assert.deepEqual(read("-cc:(me)"), not(or({ cc: "a@x" }, { cc: "b@x" })));
  assert.deepEqual(read('from:"me" subject:me me'), and({ from: '"me"' }, { subject: "me" }, { text: "me" }));
});

test("search terms become a filter, and anything else is searched as text", () => {
  const mailboxes = [
    { id: "F1", role: "trash", name: "Trash" },
    { id: "F2", role: null, name: "Travel" },
  ] as Mailbox[];
  const hidden = { inMailboxOtherThan: ["F1"] };
  assert.deepEqual(
    parseSearch("from:ben has:attachment", mailboxes),
    and({ from: "ben" }, { hasAttachment: true }, hidden),
  );
  assert.deepEqual(parseSearch('in:travel "two words"', mailboxes), and({ inMailbox: "F2" }, { text: '"two words"' }));
  assert.deepEqual(parseSearch("larger:5M", []), { minSize: 5_000_000 });
  assert.deepEqual(parseSearch("-is:unread", []), { operator: "NOT", conditions: [{ notKeyword: "$seen" }] });
  assert.deepEqual(
    parseSearch("http://x.example before:soon", []),
    and({ text: "http://x.example" }, { text: "before:soon" }),
  );
});

function expectFilters(cases: Record<string, object>): void {
  for (const [text, expected] of Object.entries(cases)) {
    const { filter, unknown } = new Query(text, []);
    assert.deepEqual([filter, unknown], [expected, []], text);
  }
}

test("quotation marks of any language ask for exact words", () => {
  for (const query of ['"a b"', "“a b”", "„a b“", "« a b »", "「a b」", "‘a b’", "'a b'", '"a b', '"a b”']) {
    expectFilters({ [query]: { text: '"a b"' }, [`subject:${query}`]: { subject: '"a b"' } });
  }
  expectFilters({
    '"vat"': { text: '"vat"' },
    "+vat": { text: '"vat"' },
    "O'Brien d’Arc": and({ text: "O'Brien" }, { text: "d’Arc" }),
    "a - b & c": and(A, B, C),
    "?": { text: "?" },
  });
});

test("search understands the operators of other mail programs", () => {
  expectFilters({
    "a NOT b": and(A, not(B)),
    "a OR NOT (b c)": or(A, not(and(B, C))),
    "a | b": or(A, B),
    "{a b} c": and(or(A, B), C),
    "-from:{a b}": not(or({ from: "a" }, { from: "b" })),
    "from: a Re: b": and({ from: "a" }, { text: "Re:" }, B),
    "rfc822msgid:1@x": { header: ["Message-ID", "<1@x>"] },
    "Message-ID:<1@x>": { header: ["Message-ID", "<1@x>"] },
    "list:dev@x": or({ header: ["List-Id", "dev.x"] }, { header: ["List-Post", "dev@x"] }),
    "size:1000 size:<2,5Mo": and({ minSize: 1000 }, { maxSize: 2_500_000 }),
    "filetype:PDF ext:.odt": and({ attachmentName: ".pdf" }, { attachmentName: ".odt" }),
    "hasattachment:yes hasattachments:false": and({ hasAttachment: true }, { hasAttachment: false }),
    "isread:no is:unstarred": and({ notKeyword: "$seen" }, { notKeyword: "$flagged" }),
    "before:04/16/2025": parseSearch("before:2025-04-16", []),
    "until:31.12.2025": parseSearch("before:2026", []),
    "date:2025-01..12/2025": parseSearch("on:2025", []),
  });
});

test("the region decides only ambiguous dates", () => {
  const months = (text: string) =>
    ["en-US", "fr"].map((locale) => new Date(periodOf(text, locale)?.start ?? "").getMonth() + 1).join();
  assert.deepEqual(["04/05/2025", "04.05.2025", "04/16/2025", "16/04/2025"].map(months), ["4,5", "5,5", "4,4", "4,4"]);
});

test("a folder is found by the name that is shown, and each has a term of its own", (t) => {
  const english = translation.value;
  t.after(() => {
    translation.value = english;
  });
  translation.value = { tag: "fr", texts: { ...english.texts, trash: "Corbeille" } };
  const mailboxes = [
    { id: "F1", name: "trash", role: null, parentId: null },
    { id: "F2", name: "Deleted Items", role: "trash" },
    { id: "F3", name: 'Été "25"', parentId: "F2" },
  ] as Mailbox[];
  const found = (path: string) => (parseSearch(`in:${path}`, mailboxes) as FilterCondition).inMailbox;
  assert.deepEqual(["corbeille", '"Corbeille / ete 25"'].map(found), ["F2", "F3"]);
  for (const mailbox of mailboxes) assert.equal(found(folderTerm(mailbox, mailboxes)), mailbox.id);
});

test("the search form keeps the meaning of a query", () => {
  const full = 'from:(a OR b) to:me subject:"a b" in:"x y" after:2025-01-02 until:2025-02-03 has:attachment c -d';
  assert.equal(formValuesOf(full).words, "c -d");
  for (const query of [full, "a OR from:b", "a NOT to:b", "a (b from:c)", "from:a from:b", "a after:2025", "a -to:b"]) {
    assert.equal(queryOf(formValuesOf(query)), query);
  }
  const typed = { ...formValuesOf(""), from: "Ann <a@x>, b@x", subject: '1) "big plan', words: "c" };
  assert.equal(queryOf(typed), "from:(a@x OR b@x) subject:(1 big plan) c");
});

test("matches are marked as words, and inside others only in compounds and unspaced scripts", () => {
  const starts = (text: string, word: string, subject = "") =>
    findMatches(text, { words: [word], subject }).map(([start]) => start);
  assert.deepEqual(starts("private vat", "vat"), [8]);
  assert.deepEqual(starts("report", "port", "The port"), []);
  assert.deepEqual(starts("Stromrech\u00adnung", "rechnung"), [5]);
  assert.deepEqual(starts("会議 明日の会議は", "会議"), [0, 6]);
  assert.deepEqual(starts("a C++\n book", "C++ > book"), [2]);
});

test("a saved query follows the rename of a folder and of its parent", () => {
  const folders = (name: string) =>
    [
      { id: "F1", name, role: null, parentId: null },
      { id: "F2", name: "Spain", role: null, parentId: "F1" },
    ] as Mailbox[];
  const follow = (query: string) => withRenamedFolders(query, folders("Travel"), folders("My trips"));
  assert.equal(follow('travel -folder:"Travel/Spain" a'), 'travel -in:"My trips/Spain" a');
  assert.equal(follow("in:(spain OR travel) travel"), 'in:(spain OR in:"My trips") travel');
  assert.equal(withRenamedFolders("in:travel", folders("Travel"), folders("Trips"), folders("Travel")), "in:travel");
});
