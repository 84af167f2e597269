import assert from "node:assert/strict";
import { test } from "node:test";
import type { FilterCondition, Mailbox } from "../../src/jmap/types.ts";
import { parseSearch, searchRemarks } from "../../src/mail/search.ts";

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
    "is:constructor",
    "older_than:99999999999y",
  ];
  assert.deepEqual(searchRemarks(`${unknown.join(" ")} https://example.org 12:30 from:a`, []).unknown, unknown);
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
  assert.deepEqual(read('from:"me" subject:me me'), and({ from: "me" }, { subject: "me" }, { text: "me" }));
});
