import assert from "node:assert/strict";
import { test } from "node:test";
import type { BrowserFacts } from "../../src/jmap/types.ts";
import { followLifetime } from "../../src/session/lifetime.ts";
import { tabs } from "../../src/session/sign-out.ts";
import { MemoryStorage } from "./account.ts";

test("the idle sign-out is announced in its last minute, until the user is back", (context) => {
  context.after(() => tabs.close());
  context.mock.timers.enable({ apis: ["setInterval", "Date"], now: 10_000_000 });
  const listeners = new Map<string, () => void>();
  const browser = {
    navigator: { locks: { request() {} } },
    localStorage: new MemoryStorage(),
    addEventListener: (type: string, listener: () => void) => listeners.set(type, listener),
    fetch: async () => new Response(),
  };
  for (const [name, value] of Object.entries(browser)) Object.defineProperty(globalThis, name, { value });
  const warnings: boolean[] = [];
  const facts = { isTemporary: true, idleSeconds: 1_738, idleTimeoutSeconds: 1_800 } as BrowserFacts;
  followLifetime(facts, new AbortController().signal, (isImminent) => warnings.push(isImminent));
  context.mock.timers.tick(1_000);
  context.mock.timers.tick(1_000);
  listeners.get("keydown")?.();
  context.mock.timers.tick(1_000);
  assert.deepEqual(warnings, [false, true, false]);
});
