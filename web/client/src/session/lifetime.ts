/** Sessions without "Stay signed in", which end with the last tab, or after a time without input. */
import { fetchChecked, fetchOnce } from "../jmap/http.ts";
import { readStored, writeStored } from "../jmap/storage.ts";
import type { BrowserFacts } from "../jmap/types.ts";
import { OPEN_LOCK, signOut, tabs } from "./sign-out.ts";

/** Times of the last input in any tab, and of the last moment with an open tab. */
const INPUT_KEY = "mailrook.lastInput";
const OPEN_KEY = "mailrook.lastOpen";

/** Time for which a session survives without a tab, as during a reload. */
const CLOSED_MS_MAX = 15_000;
const TICK_MS = 1_000;

/** Reports of input within one idle timeout: one a minute by default. */
const REPORTS_MAX = 30;

/** Time before the idle sign-out from which the user is warned, unless the timeout is very short. */
const WARNING_MS = 60_000;

export let isTemporary = false;

tabs.addEventListener("message", ({ data }) => {
  if (data === "stay") isTemporary = false;
});

/** Makes the session outlive the browser, as offline reading and Web Push require. */
export async function staySignedIn(): Promise<void> {
  if (!isTemporary) return;
  await fetchChecked("/auth/stay-signed-in", { method: "POST" });
  isTemporary = false;
  tabs.postMessage("stay");
}

/** The time that this page has waited for the server does not count. */
const isRecent = (ageMs: number) => ageMs - performance.now() < CLOSED_MS_MAX;

/** True if this page follows an open tab. Chromium discards background tabs to save memory, and reloads them later. */
function followsOpenTab(): boolean {
  const { wasDiscarded } = document as { wasDiscarded?: boolean };
  return wasDiscarded || isRecent(Date.now() - readStored(localStorage, OPEN_KEY, 0));
}

/** Counts a reloaded page as open while it waits for the server, because its user may reload it again. */
export function stayOpenDuring<T>(wait: Promise<T>): Promise<T> {
  const note = () => writeStored(localStorage, OPEN_KEY, Date.now());
  if (followsOpenTab()) addEventListener("pagehide", note);
  return wait.finally(() => removeEventListener("pagehide", note));
}

/** True if the session has outlived its tabs. A browser that restores tabs also restores their cookies. */
export async function isAbandoned(facts: BrowserFacts | undefined): Promise<boolean> {
  if (!facts?.isTemporary || isRecent(facts.idleSeconds * 1000) || followsOpenTab()) return false;
  return !(await navigator.locks.query()).held?.some(({ name }) => name === OPEN_LOCK);
}

/**
 * Reports the user's input to the server, and signs out without it, also during an outage. `warn` is told every second
 * whether that is imminent.
 */
export function followLifetime(
  facts: BrowserFacts | undefined,
  stop: AbortSignal,
  warn: (isImminent: boolean) => void,
): void {
  const stopped = new Promise((resolve) => stop.addEventListener("abort", resolve));
  void navigator.locks.request(OPEN_LOCK, { mode: "shared" }, () => stop.aborted || stopped);
  isTemporary = facts?.isTemporary ?? false;
  if (!facts?.isTemporary || stop.aborted) return;
  const timeoutMs = facts.idleTimeoutSeconds * 1000;
  let inputAt = Date.now() - facts.idleSeconds * 1000;
  let [reportedAt, triedAt] = [inputAt, inputAt];

  const tick = () => {
    if (!isTemporary) return;
    const now = Date.now();
    const latest = Math.max(inputAt, readStored(localStorage, INPUT_KEY, 0));
    if (now - latest >= timeoutMs) return signOut("idle");
    warn(latest + timeoutMs - now <= Math.min(WARNING_MS, timeoutMs / 4));
    writeStored(localStorage, INPUT_KEY, Math.min(latest, now));
    writeStored(localStorage, OPEN_KEY, now);
    const isLate = now - reportedAt > timeoutMs / 2;
    if (inputAt <= reportedAt || now - triedAt < (isLate ? TICK_MS * 2 : timeoutMs / REPORTS_MAX)) return;
    triedAt = now;
    fetchOnce("/auth/activity", { method: "POST" })
      .then(({ ok }) => {
        if (ok) reportedAt = now;
      })
      .catch(() => {});
  };
  const onInput = () => {
    // The key that wakes a computer must not revive its session.
    if (Date.now() - inputAt >= timeoutMs) tick();
    inputAt = Date.now();
  };
  for (const type of ["keydown", "input", "pointerdown", "click", "wheel"])
    addEventListener(type, onInput, { capture: true, passive: true, signal: stop });
  addEventListener("pagehide", tick, { signal: stop });
  const timer = setInterval(tick, TICK_MS);
  void stopped.then(() => clearInterval(timer));
}
