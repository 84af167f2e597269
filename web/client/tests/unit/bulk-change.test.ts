import assert from "node:assert/strict";
import { test } from "node:test";
import type { GetResponse } from "../../src/jmap/types.ts";
import { changeInBatches, queryExisting } from "../../src/mail/bulk-change.ts";
import { TestAccount } from "./account.ts";

async function open() {
  const account = new TestAccount();
  const { connection, store } = account.connect();
  connection.limits.maxObjectsInSet = 50;
  const { state } = await connection.call<GetResponse<never>>("Email/get", { ids: [] });
  const marked = (ids: string[]) => ids.filter((id) => account.server.email(id)?.keywords.marked).length;
  return { account, store, state, marked };
}

const mark = () => ({ keywords: { marked: true } });

test("a bulk change leaves out mail that arrives before its query is answered", async () => {
  const { account, store, state } = await open();
  const late = account.server.deliver("Late", "Hello");
  const ids = await queryExisting(store, {}, state);
  assert.equal(ids.length, 120);
  assert.ok(!ids.includes(late));
});

test("a bulk change survives lost answers, and its inverse undoes it", async () => {
  const { account, store, state, marked } = await open();
  const ids = await queryExisting(store, {}, state);
  const steps: number[] = [];
  // A plan runs between a batch's `Email/get` and its `Email/set`, whose answer is then lost.
  const markAndLose = () => {
    account.lostAnswers = 1;
    return mark();
  };
  const { inverse } = await changeInBatches(store, ids, markAndLose, (done) => steps.push(done) > 0);
  assert.deepEqual([steps, marked(ids)], [[0, 50, 100], 120]);
  await changeInBatches(
    store,
    ids,
    ({ id }) => inverse.get(id) ?? null,
    () => true,
  );
  assert.equal(marked(ids), 0);
});

test("a bulk change that fails midway reports how far it came", async () => {
  const { account, store, state, marked } = await open();
  const ids = await queryExisting(store, {}, state);
  const outcome = await changeInBatches(store, ids, mark, (done) => {
    if (done > 0) account.failures.push([["error", { type: "forbidden" }, "c0"]]);
    return true;
  });
  assert.deepEqual([outcome.done, outcome.inverse.size, marked(ids)], [50, 50, 50]);
  assert.ok(outcome.error);
});
