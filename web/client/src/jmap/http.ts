/**
 * HTTP requests that outlive a server.
 *
 * A front end may die at any moment, and another then answers at the same address. So a request that found nobody is
 * sent again, byte for byte: the server knows it by its `Idempotency-Key`, and carries it out once.
 */

import { effect, signal } from "@preact/signals";

/** Time at which the oldest request without an answer was sent, once it has failed or is late; null while all is well. */
export const unansweredSince = signal<number | null>(null);

/** The server has refused the browser's session. */
export const isSignedOut = signal(false);

/** The server does not know this browser, or knows it no more. */
export class SignedOut extends Error {}

/** The server has refused a request. Sending it again would change nothing. */
export class RequestRefused extends Error {
  constructor(
    readonly status: number,
    readonly type: string,
    detail: string,
  ) {
    super(detail || `${status} ${type}`);
  }
}

/** A request that the server takes a moment later. */
class TooManyRequests extends Error {}

const ANSWER_TIMEOUT_MS = 20_000;
/** A machine that has lost its power refuses nothing: silence is all that tells of it. */
const LATE_MS = 1_000;
const RETRY_DELAY_MS_MIN = 100;
const RETRY_DELAY_MS_MAX = 5_000;

/** Header that no form of another site can send; the server accepts the browser's cookie only beside it. */
const OWN_REQUEST = { "X-Mailrook": "1" };

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

/** Replies of a proxy or a node that is about to stop: another try reaches another node. */
export function isPassing(status: number): boolean {
  return status === 429 || status === 502 || status === 503 || status === 504;
}

async function refusalOf(response: Response): Promise<Error> {
  if (response.status === 401) return new SignedOut();
  const problem = await response.json().catch(() => ({}));
  // Another page of the same user is busy (RFC 8620 §3.6.1).
  if (problem.limit?.startsWith("maxConcurrent")) return new TooManyRequests();
  return new RequestRefused(response.status, problem.type ?? "", problem.detail ?? "");
}

export interface Patience {
  /** Time for one try. */
  timeoutMs?: number;
  /** The answer may take seconds though the server is well. */
  isSlow?: boolean;
}

let waiting = 0;

/** Notes a request that was sent at this time and has no answer. Returns the function that ends its wait. */
function beginWait(since: number): () => void {
  waiting += 1;
  unansweredSince.value ??= since;
  return () => {
    waiting -= 1;
    if (waiting === 0) unansweredSince.value = null;
  };
}

/** Resolves as soon as a request has failed, or is late. */
export function whenUnanswered(): Promise<void> {
  return new Promise((resolve) => {
    const end = effect(() => {
      if (unansweredSince.value === null) return;
      resolve();
      queueMicrotask(() => end());
    });
  });
}

/** One try: a response that counts, or null if nobody answered. */
async function attempt(url: string, init: RequestInit, patience: Patience): Promise<Response | null> {
  const abort = new AbortController();
  const timer = setTimeout(() => abort.abort(), patience.timeoutMs ?? ANSWER_TIMEOUT_MS);
  init.signal?.addEventListener("abort", () => abort.abort(), { once: true });
  let endWait: (() => void) | undefined;
  const begun = Date.now();
  const late = patience.isSlow ? undefined : setTimeout(() => (endWait = beginWait(begun)), LATE_MS);
  try {
    const response = await fetch(url, { ...init, signal: abort.signal, headers: { ...OWN_REQUEST, ...init.headers } });
    clearTimeout(late);
    if (isPassing(response.status)) return null;
    // The body belongs to the answer: a server that dies in the middle of it has not answered.
    return new Response(response.status === 204 ? null : await response.blob(), response);
  } catch {
    return null;
  } finally {
    clearTimeout(timer);
    clearTimeout(late);
    // After the caller has begun its own wait, so that the line does not flicker between two tries.
    if (endWait) setTimeout(endWait);
  }
}

/** Calls `ask` until it returns an answer; null stands for none. */
export async function untilAnswered<T>(ask: () => Promise<T | null>, stop?: AbortSignal | null): Promise<T> {
  let delay = RETRY_DELAY_MS_MIN;
  let endWait: (() => void) | undefined;
  try {
    for (;;) {
      stop?.throwIfAborted();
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

/** Sends a request until it is answered, be it by a refusal. */
export function fetchReply(url: string, init: RequestInit = {}, patience: Patience = {}): Promise<Response> {
  return untilAnswered(() => attempt(url, init, patience), init.signal);
}

/** Sends a request until it is answered; throws {@link SignedOut} or {@link RequestRefused}. */
export function fetchAnswer(url: string, init: RequestInit = {}, patience: Patience = {}): Promise<Response> {
  const ask = async () => {
    const response = await attempt(url, init, patience);
    if (!response || response.ok) return response;
    const refusal = await refusalOf(response);
    if (refusal instanceof SignedOut) isSignedOut.value = true;
    if (refusal instanceof TooManyRequests) return null;
    throw refusal;
  };
  return untilAnswered(ask, init.signal);
}

/** Sends a request that must not be repeated; throws as {@link fetchAnswer} does, or when nobody answers. */
export async function fetchChecked(url: string, init: RequestInit): Promise<Response> {
  const response = await fetchOnce(url, init);
  if (!response.ok) throw await refusalOf(response);
  return response;
}

/** Sends a request once; for what only makes sense at this moment. */
export async function fetchOnce(url: string, init: RequestInit = {}): Promise<Response> {
  return fetch(url, { ...init, headers: { ...OWN_REQUEST, ...init.headers } });
}
