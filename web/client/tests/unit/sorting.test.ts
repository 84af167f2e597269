import assert from "node:assert/strict";
import { test } from "node:test";
import type { EmailSummary } from "../../src/jmap/types.ts";
import { MergedList } from "../../src/mail/merged-list.ts";
import { MessageList } from "../../src/mail/message-list.ts";
import { compareEmails, type SortOrder } from "../../src/mail/sort-order.ts";
import { TestAccount } from "./account.ts";

const person = (name: string | null, email = "x@a.example") => [{ name, email }];

const EMAILS = [
  { id: "a", receivedAt: "2025-01-01", subject: "Re: [dev] beta", size: 90, from: person("Émile"), to: person("Al") },
  { id: "b", receivedAt: "2025-01-02", subject: "Gamma", size: 800, from: person(null, "zoe@a.example"), to: null },
  { id: "c", receivedAt: "2025-01-03", subject: null, size: 90, from: person("Fay"), to: person("Bo") },
];

function cachedList(order: SortOrder, ids: string[]): MessageList {
  const { store } = new TestAccount().connect();
  store.receiveEmails(EMAILS);
  const list = new MessageList(store, { mailboxId: null, filter: {}, isByThread: false, order });
  list.seed(ids);
  return list;
}

test("the offline cache and the results of several accounts follow each order", () => {
  const expected = { newest: "cba", oldest: "abc", from: "acb", to: "bac", subject: "cab", size: "bca" };
  for (const [order, ids] of Object.entries(expected) as [SortOrder, string][]) {
    const merged = new MergedList([cachedList(order, ["a", "b"]), cachedList(order, ["c"])]);
    for (const rows of [cachedList(order, ["c", "b", "a"]), merged]) {
      assert.equal([0, 1, 2].map((row) => rows.at(row)?.email.id).join(""), ids, order);
    }
  }
});

test("subjects sort without strokes and localized prefixes", () => {
  const emails = ["Zoo", "AW: Paris", "Øl", "Œuf", "Łódź"].map((subject) => ({ subject }) as EmailSummary);
  const sorted = emails.sort((a, b) => compareEmails(a, b, "subject")).map(({ subject }) => subject);
  assert.deepEqual(sorted, ["Łódź", "Œuf", "Øl", "AW: Paris", "Zoo"]);
});
