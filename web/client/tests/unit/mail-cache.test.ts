import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { signal } from "@preact/signals";
import type { App } from "../../src/app.ts";
import { unansweredSince } from "../../src/jmap/http.ts";

// The settings are read from the browser when their module is loaded.
Object.assign(globalThis, {
  localStorage: { getItem: () => null, setItem() {} },
  document: { documentElement: { dataset: {} } },
});

/** Runs the cache over a store that never changes, and counts its attempts at a snapshot. */
async function startCache(context: TestContext, keepsMail: boolean, failures = 0) {
  const { changeSettings } = await import("../../src/mail/settings.ts");
  const { syncMailCache } = await import("../../src/offline/mail-cache.ts");
  context.mock.timers.enable({ apis: ["setTimeout"] });
  let attempts = 0;
  const mailboxByRole = () => {
    if (++attempts <= failures) throw new Error("no space");
  };
  changeSettings({ keepsMail });
  void syncMailCache({ store: { revision: signal(7), mailboxByRole } } as unknown as App);
  const attemptsAfter = async (seconds: number) => {
    await new Promise(setImmediate);
    context.mock.timers.tick(seconds * 1000);
    await new Promise(setImmediate);
    return attempts;
  };
  return { attemptsAfter, changeSettings };
}

test("the offline cache is filled as soon as a slow server responds", async (context) => {
  unansweredSince.value = Date.now();
  const { attemptsAfter } = await startCache(context, true);
  assert.equal(await attemptsAfter(1), 0);
  unansweredSince.value = null;
  assert.equal(await attemptsAfter(1), 1);
  assert.equal(await attemptsAfter(60), 1);
});

test("enabling the offline cache fills it, though no mail has changed", async (context) => {
  const { attemptsAfter, changeSettings } = await startCache(context, false);
  assert.equal(await attemptsAfter(60), 0);
  changeSettings({ keepsMail: true });
  assert.equal(await attemptsAfter(60), 1);
});

test("a failed snapshot is retried until it succeeds", async (context) => {
  const { attemptsAfter } = await startCache(context, true, 1);
  assert.equal(await attemptsAfter(60), 2);
  assert.equal(await attemptsAfter(60), 2);
});
