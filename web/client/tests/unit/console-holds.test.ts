import assert from "node:assert/strict";
import { test } from "node:test";
import type { HoldReason, QueuedHoldKind } from "../../src/console/api-types.ts";
import { otherHoldsText, outlastsAccountHold, staysQuarantined } from "../../src/console/pages/queue/other-holds.ts";
import { canRetry } from "../../src/console/pages/queue/retry.ts";

const held = (reason: HoldReason, kind: QueuedHoldKind = "ordinary") => ({
  hold: { reason, kind, detail: "", domain: null, since: "", expires: null },
});
const jobs = [held("rule", "hook"), held("rule"), held("restore"), held("administrator"), held("sending-limit")];

test("an account's release leaves other holds, and names them", () => {
  assert.match(otherHoldsText(jobs.filter(outlastsAccountHold)) ?? "", /^3 jobs stay held .*\(rule, restore\)/);
});

test("a retry counts only the jobs that the server attempts", () => {
  assert.ok(canRetry({ state: "waiting" }));
  assert.ok(!canRetry({ state: "waiting", scheduled_for: "2030-01-01T08:00:00Z" }));
  assert.ok(!canRetry({ state: "held" }) && !canRetry({ state: "sending" }));
});

test("a release by filter never ends a hook's quarantine", () => {
  for (const [filter, count] of [
    [{ reason: "rule" }, 1],
    [{}, 1],
    [{ user: "a@x.test" }, 2],
  ] as const)
    assert.deepEqual(
      jobs.filter((job) => staysQuarantined(job, filter)),
      jobs.slice(0, count),
    );
});
