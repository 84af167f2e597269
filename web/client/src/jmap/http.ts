/**
 * HTTP requests that survive a server failure.
 *
 * A front end may fail at any time, and another then serves the same address. So a request without a response is
 * retried byte for byte: the server recognises it by its `Idempotency-Key`, and executes it once.
 */

import { effect, signal } from "@preact/signals";
import type { RefusalDetails } from "./types.ts";

/** Send time of the oldest request that has failed or is overdue and still has no response; null if there is none. */
export const unansweredSince = signal<number | null>(null);

/** The server has refused the browser's session. */
export const isSignedOut = signal(false);

/** The browser has no valid session. */
export class SignedOut extends Error {}

/** The server has refused a request permanently; a retry would not help. */
export class RequestRefused extends Error {
  constructor(
    readonly status: number,
    readonly type: string,
    detail: string,
    readonly details: RefusalDetails = {},
  ) {
    super(detail || `${status} ${type}`);
  }
}

/** The server is busy; the request can be retried shortly. */
class TooManyRequests extends Error {}

const ANSWER_TIMEOUT_MS = 20_000;
/** A machine that loses power sends no reset, so only a delayed response reveals the failure. */
const LATE_MS = 1_000;
const RETRY_DELAY_MS_MIN = 100;
const RETRY_DELAY_MS_MAX = 5_000;

/** CSRF protection: a cross-site form cannot send this header, and the server accepts the cookie only with it. */
const OWN_REQUEST = { "X-Mailrook": "1" };

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

/** True for transient statuses from a proxy or a stopping node: a retry reaches another node. */
export function isTransient(status: number): boolean {
  return status === 429 || status === 502 || status === 503 || status === 504;
}

async function refusalOf(response: Response): Promise<Error> {
  if (response.status === 401) return new SignedOut();
  const problem = await response.json().catch(() => ({}));
  // Another tab of the same user has hit the concurrency limit (RFC 8620 §3.6.1).
  if (problem.limit?.startsWith("maxConcurrent")) return new TooManyRequests();
  return new RequestRefused(response.status, problem.type ?? "", problem.detail ?? "", problem);
}

export interface Timing {
  /** Timeout for one attempt. */
  timeoutMs?: number;
  /** The response may take seconds even from a healthy server. */
  isSlow?: boolean;
}

let waiting = 0;

/** Registers an unanswered request sent at `since`. Returns a function that unregisters it. */
function beginWait(since: number): () => void {
  waiting += 1;
  unansweredSince.value ??= since;
  return () => {
    waiting -= 1;
    if (waiting === 0) unansweredSince.value = null;
  };
}

/** Resolves as soon as a request has failed or is overdue. */
export function whenUnanswered(): Promise<void> {
  return new Promise((resolve) => {
    const end = effect(() => {
      if (unansweredSince.value === null) return;
      resolve();
      queueMicrotask(() => end());
    });
  });
}

/** Makes one attempt. Returns a final response, or null if the request should be retried. */
async function attempt(url: string, init: RequestInit, timing: Timing): Promise<Response | null> {
  const abort = new AbortController();
  const timer = setTimeout(() => abort.abort(), timing.timeoutMs ?? ANSWER_TIMEOUT_MS);
  init.signal?.addEventListener("abort", () => abort.abort(), { once: true });
  let endWait: (() => void) | undefined;
  const begun = Date.now();
  const late = timing.isSlow ? undefined : setTimeout(() => (endWait = beginWait(begun)), LATE_MS);
  try {
    const response = await fetch(url, { ...init, signal: abort.signal, headers: { ...OWN_REQUEST, ...init.headers } });
    clearTimeout(late);
    if (isTransient(response.status)) return null;
    // Read the body here: a response that is cut off counts as no response.
    return new Response(response.status === 204 ? null : await response.blob(), response);
  } catch {
    return null;
  } finally {
    clearTimeout(timer);
    clearTimeout(late);
    // Deferred until the caller has begun its own wait, so that the status line does not flicker between attempts.
    if (endWait) setTimeout(endWait);
  }
}

let endedSessions = 0;

/** Makes the pending retries fail with {@link SignedOut}. They would otherwise run with the next user's cookie. */
export function endRetries(): void {
  endedSessions += 1;
}

/** Calls `ask` until it returns a non-null result. */
export async function untilAnswered<T>(ask: () => Promise<T | null>, stop?: AbortSignal | null): Promise<T> {
  const session = endedSessions;
  let delay = RETRY_DELAY_MS_MIN;
  let endWait: (() => void) | undefined;
  try {
    for (;;) {
      stop?.throwIfAborted();
      if (session !== endedSessions) throw new SignedOut();
      const answer = await ask();
      if (answer !== null) return answer;
      stop?.throwIfAborted();
      endWait ??= beginWait(Date.now());
      await sleep(delay * (0.5 + Math.random() / 2));
      delay = Math.min(delay * 2, RETRY_DELAY_MS_MAX);
    }
  } finally {
    endWait?.();
  }
}

/** Retries a request until it gets a response, which may be an error. After `stop`, no new attempt begins. */
export function fetchReply(
  url: string,
  init: RequestInit = {},
  timing: Timing = {},
  stop = init.signal,
): Promise<Response> {
  return untilAnswered(() => attempt(url, init, timing), stop);
}

/** Retries a request until it gets a response; throws {@link SignedOut} or {@link RequestRefused}. */
export function fetchAnswer(url: string, init: RequestInit = {}, timing: Timing = {}): Promise<Response> {
  const ask = async () => {
    const response = await attempt(url, init, timing);
    if (!response || response.ok) return response;
    const refusal = await refusalOf(response);
    if (refusal instanceof SignedOut) isSignedOut.value = true;
    if (refusal instanceof TooManyRequests) return null;
    throw refusal;
  };
  return untilAnswered(ask, init.signal);
}

/** Sends a request that must not be retried; throws like {@link fetchAnswer}, and also if there is no response. */
export async function fetchChecked(url: string, init: RequestInit): Promise<Response> {
  const response = await fetchOnce(url, init);
  if (!response.ok) throw await refusalOf(response);
  return response;
}

/** Sends a request without retries, for requests that are pointless later. */
export async function fetchOnce(url: string, init: RequestInit = {}): Promise<Response> {
  return fetch(url, { ...init, headers: { ...OWN_REQUEST, ...init.headers } });
}
