/** Method calls that survive a back end failure: a front end may be up while its store is unavailable. */
import { signal } from "@preact/signals";
import type { Arguments, Invocation } from "./connection.ts";
import { fetchAnswer, isSignedOut, SignedOut, untilAnswered } from "./http.ts";
import type { Id } from "./types.ts";

/** The session's state according to the latest response. */
export const sessionState = signal<string | undefined>(undefined);

/** Error types from a front end that could not reach the store (RFC 8620 §3.6.2). */
const STORE_AWAY: unknown[] = ["serverUnavailable", "serverPartialFail"];

/** Entries of an argument that maps ids to objects. */
function entriesOf(byId: unknown): [Id, Arguments][] {
  return Object.entries(byId ?? {});
}

/** True if the store was unavailable for a call, or for one of its records. */
function hasMissedStore([name, result]: Invocation): boolean {
  const refused = [result.notUpdated, result.notDestroyed].flatMap(entriesOf).map(([, error]) => error);
  return (name === "error" ? [result] : refused).some((error) => STORE_AWAY.includes(error.type));
}

/** Builds an API request. The server treats the same key and body as a retry, and executes it once. */
export function apiRequest(body: string, key: string): RequestInit {
  return { method: "POST", headers: { "Content-Type": "application/json", "Idempotency-Key": `"${key}"` }, body };
}

async function postOnce(url: string, body: string, key: string, ownId: Id): Promise<Invocation[]> {
  const answer = await (await fetchAnswer(url, apiRequest(body, key))).json();
  const responses: Invocation[] = answer.methodResponses;
  const isOwn = (callId: string) =>
    (JSON.parse(body).methodCalls as Invocation[]).some(([, args, id]) => id === callId && args.accountId === ownId);
  // Another user has signed in from another tab. For a shared account, the error means only that the share has ended.
  if (responses.some(([name, { type }, callId]) => name === "error" && type === "accountNotFound" && isOwn(callId))) {
    isSignedOut.value = true;
    throw new SignedOut();
  }
  sessionState.value = answer.sessionState;
  return responses;
}

/** Creation ids of the submissions that are queued, but whose `onSuccessUpdateEmail` the server has not applied. */
function queuedWithoutUpdate([sent, ...following]: Invocation[]): Id[] {
  const created = following.some(hasMissedStore) ? entriesOf(sent?.[1].created) : [];
  const queuedBefore = entriesOf(sent?.[1].notCreated).filter(([, error]) => error.existingId);
  return [...created, ...queuedBefore].map(([creation]) => creation);
}

/** Turns a submission's on-success changes (RFC 8621 §7.5) into a separate call. */
function changesAfterSending([name, args, callId]: Invocation, responses: Invocation[]): Invocation[] {
  if (name !== "EmailSubmission/set") return [];
  const queued = queuedWithoutUpdate(responses.filter((response) => response[2] === callId));
  const patches = new Map(entriesOf(args.onSuccessUpdateEmail));
  const update = entriesOf(args.create)
    .filter(([creation]) => queued.includes(creation) && patches.has(`#${creation}`))
    .map(([creation, { emailId }]) => [emailId, patches.get(`#${creation}`)]);
  if (update.length === 0) return [];
  return [["Email/set", { accountId: args.accountId, update: Object.fromEntries(update) }, callId]];
}

/** Retries method calls until they reach the store. Returns their responses. `ownId` is the user's own account. */
export async function postCalls(
  url: string,
  body: string,
  ownId: Id,
  key: string = crypto.randomUUID(),
): Promise<Invocation[]> {
  const responses = await untilAnswered(async () => {
    const responses = await postOnce(url, body, key, ownId);
    // Retrying a request that has created something returns the same cached response.
    const hasCreated = responses.some(([, result]) => entriesOf(result.created).length > 0);
    return !hasCreated && responses.some(hasMissedStore) ? null : responses;
  });
  if (responses.some((response) => hasMissedStore(response) || response[1].notCreated)) {
    // Sent mail that stayed in Drafts might be sent again by the user.
    const { using, methodCalls } = JSON.parse(body) as { using: string[]; methodCalls: Invocation[] };
    const rest = methodCalls.flatMap((call) => changesAfterSending(call, responses));
    if (rest.length > 0) await postCalls(url, JSON.stringify({ using, methodCalls: rest }), ownId);
  }
  return responses;
}
