import assert from "node:assert/strict";
import { test } from "node:test";
import { SENDER_COLUMNS } from "../../src/console/pages/queue/page.tsx";

test("a sender who has only scheduled mail has no oldest age", () => {
  const column = SENDER_COLUMNS.find(({ title }) => title === "Oldest");
  const row = { sender: "anna@example.org", user: null, jobs: 1, recipients: 1, held: 0 };
  const ages = [0, 300].map((oldest_age_ms) => column?.value({ ...row, oldest_age_ms }));
  assert.deepEqual(ages, [null, 300]);
});
