import assert from "node:assert/strict";
import { test } from "node:test";
import type { App } from "../../src/app.ts";
import type { Job } from "../../src/bulk-jobs.ts";
import type { Draft } from "../../src/mail/drafts.ts";
import { copyToTeam } from "../../src/mail/sent-mail.ts";
import { startTransfer } from "../../src/mail/transfer.ts";
import { TestAccount } from "./account.ts";

const argumentsOf = (request = "") => JSON.parse(request).methodCalls[0][1];

test("a move between accounts copies and removes in one request, and counts the originals that stay", async () => {
  const account = new TestAccount();
  const { store } = account.connect();
  const list = [
    { id: "only", mailboxIds: { A: true } },
    { id: "both", mailboxIds: { A: true, B: true } },
  ];
  const copied = ["Email/copy", { created: { k: { id: "copy" } } }, "c0"] as const;
  account.failures.push(
    [["Email/get", { list }, "c0"]],
    [[...copied], ["Email/set", { destroyed: ["only"] }, "c0"]],
    [[...copied], ["Email/set", { notUpdated: { both: { type: "forbidden" } } }, "c0"]],
  );
  const jobs: Job[] = [];
  const app = { jobs: { start: (job: Job) => jobs.push(job) } } as unknown as App;
  const transfer = { from: store, sourceId: "A", to: store, mailboxId: "C", isMove: true, text: "" };
  startTransfer(app, transfer, { ids: Promise.resolve([]), includes: () => true });
  const outcome = { done: 0, refused: 0, inverse: new Map() };
  for (const { step, plan } of jobs) await step?.run(store, ["only", "both"], plan, outcome);
  const [, destroying, updating, ...more] = account.requests.map((request) => argumentsOf(request));
  assert.deepEqual(
    [destroying.onSuccessDestroyOriginal, updating.onSuccessUpdateOriginal, more, outcome.refused],
    [true, { "mailboxIds/A": null }, [], 1],
  );
});

test("the team's copy of a sent message has no Bcc", async () => {
  const account = new TestAccount();
  const { store, connection } = account.connect();
  await store.refreshMailboxes();
  account.failures.push([["Email/copy", { created: { key: { id: "copy" } } }, "c0"]]);
  await copyToTeam(store, [store], { from: { email: connection.accountName } } as Draft, "M1", "key");
  assert.equal(argumentsOf(account.requests.at(-1)).create.key["header:Bcc"], null);
});
