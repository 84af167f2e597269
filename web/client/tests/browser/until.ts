/** Polling, for conditions that Playwright's own waits cannot see. */
import assert from "node:assert/strict";
import { sleep } from "../../src/jmap/http.ts";

const PAUSE_MS_MIN = 20;
const PAUSE_MS_MAX = 100;

/**
 * Waits until `condition` is truthy, or fails with the text of `describe`. Only the pauses count towards the timeout,
 * so that it grows on a busy machine.
 */
export async function until(
  condition: () => unknown,
  timeoutMs = 30_000,
  describe = () => `${condition}`,
): Promise<void> {
  let waitedMs = 0;
  while (!(await condition())) {
    if (waitedMs >= timeoutMs) assert.fail(`timed out after ${timeoutMs} ms: ${describe()}`);
    const pauseMs = Math.min(Math.max(waitedMs / 5, PAUSE_MS_MIN), PAUSE_MS_MAX);
    await sleep(pauseMs);
    waitedMs += pauseMs;
  }
}
