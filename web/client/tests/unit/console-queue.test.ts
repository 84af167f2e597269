import assert from "node:assert/strict";
import { test } from "node:test";
import type { QueuePage } from "../../src/console/api-types.ts";
import { newestFirst } from "../../src/console/pages/queue/newest-first.ts";
import { SENDER_COLUMNS } from "../../src/console/pages/queue/page.tsx";

test("a sender who has only scheduled mail has no oldest age", () => {
  const column = SENDER_COLUMNS.find(({ title }) => title === "Oldest");
  const row = { sender: "anna@example.org", user: null, jobs: 1, recipients: 1, held: 0 };
  const ages = [0, 300].map((oldest_age_ms) => column?.value({ ...row, oldest_age_ms }));
  assert.deepEqual(ages, [null, 300]);
});

test("held mail is listed newest first across the queue's pages, unless they are too many", async () => {
  const job = (day: number) => ({ id: `${day}`, received: `2030-01-0${day}T00:00:00Z` });
  const page = (days: number[], next: string | null) =>
    ({ queued: days.map(job), next, unreached: [] }) as unknown as QueuePage;
  const list = async (after?: string) => (after ? page([4, 2], null) : page([1, 5], "more"));
  const ids = async (day?: number) => (await newestFirst(list, day ? job(day) : undefined))?.queued.map(({ id }) => id);
  assert.deepEqual(await ids(), ["5", "4", "2", "1"]);
  assert.deepEqual(await ids(3), ["2", "1"]);
  assert.equal(await newestFirst(async () => page([1], "more")), null);
});
