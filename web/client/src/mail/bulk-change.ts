/** Changes to more emails than the page holds: the ids are fixed first, and then changed in batches. */
import type { Connection } from "../jmap/connection.ts";
import type { EmailSummary, Filter, GetResponse, Id, QueryResponse, SetResponse } from "../jmap/types.ts";
import { type EmailChange, type EmailChanges, inverseOf, patchOf } from "./changes.ts";
import { sortOf } from "./sort-order.ts";
import { inParts, type MailStore } from "./store.ts";

/** Ids per query: Mailrook's maximum. Paging would skip emails if the result changed between two pages. */
const QUERY_IDS = 1_000_000;

export type EmailState = Pick<EmailSummary, "id" | "threadId" | "mailboxIds" | "keywords">;

/** Decides from an email's current state what happens to it; null leaves it alone. */
export type Plan = (email: EmailState) => EmailChange | "destroy" | null;

export interface Outcome {
  /** Number of ids that were dealt with. */
  done: number;
  /** Number of emails that the server refused to change. */
  refused: number;
  /** The changes that restore what was changed. */
  inverse: EmailChanges;
  /** The error that ended the run. */
  error?: unknown;
}

/** Work on one batch of at most `size` emails. */
export interface BatchStep {
  size: number;
  run: typeof changeBatch;
}

interface ChangesResponse {
  created: Id[];
  updated: Id[];
  newState: string;
  hasMoreChanges: boolean;
}

export async function changedSince(connection: Connection, state: string, kind: "created" | "updated") {
  const ids = new Set<Id>();
  for (let sinceState = state, hasMore = true; hasMore;) {
    const changes = await connection.call<ChangesResponse>("Email/changes", { sinceState });
    for (const id of changes[kind]) ids.add(id);
    [sinceState, hasMore] = [changes.newState, changes.hasMoreChanges];
  }
  return ids;
}

/**
 * Ids of the matching emails that already existed in `state`, the newest first. During a failover the query may run
 * long after the user's click, so it can find mail that the user has never seen.
 */
export async function queryExisting({ connection, outbox }: MailStore, filter: Filter, state: string): Promise<Id[]> {
  await outbox.idle(true);
  const ids = new Set<Id>();
  for (let position = 0, hasMore = true; hasMore;) {
    const args = { filter, sort: sortOf(), position, limit: QUERY_IDS };
    const found = await connection.separateBatch().call<QueryResponse>("Email/query", args).result;
    for (const id of found.ids) ids.add(id);
    position += found.ids.length;
    hasMore = found.ids.length > 0 && found.ids.length >= (found.limit ?? QUERY_IDS);
  }
  for (const id of await changedSince(connection, state, "created")) ids.delete(id);
  return [...ids];
}

/** The emails' state after the user's other changes. */
export async function readStates({ connection, outbox }: MailStore, ids: Id[]): Promise<EmailState[]> {
  await outbox.idle(true);
  const args = { ids, properties: ["threadId", "mailboxIds", "keywords"] };
  return (await connection.call<GetResponse<EmailState>>("Email/get", args)).list;
}

export async function changeBatch(store: MailStore, ids: Id[], plan: Plan, outcome: Outcome): Promise<void> {
  const list = await readStates(store, ids);
  const update: Record<Id, object> = {};
  const destroy: Id[] = [];
  const inverse: EmailChanges = new Map();
  for (const email of list) {
    const change = plan(email);
    if (change === "destroy") destroy.push(email.id);
    else if (change) {
      update[email.id] = patchOf(change);
      inverse.set(email.id, inverseOf(email, change));
    }
  }
  if (destroy.length + inverse.size === 0) return;
  const [response] = await store.outbox.send((batch) => store.setEmails(batch, { update, destroy }));
  const { notUpdated, notDestroyed } = (response?.[1] ?? {}) as Partial<SetResponse<EmailState>>;
  for (const [id, { type }] of Object.entries({ ...notUpdated, ...notDestroyed })) {
    inverse.delete(id);
    // An email that is gone needs no change.
    if (type !== "notFound") outcome.refused += 1;
  }
  for (const [id, change] of inverse) outcome.inverse.set(id, change);
}

/** Applies a plan, one batch at a time, for as long as `mayGoOn` agrees. Never rejects. */
export async function changeInBatches(
  store: MailStore,
  ids: Id[],
  plan: Plan,
  mayGoOn: (done: number) => boolean,
  { size, run }: BatchStep = { size: Number.POSITIVE_INFINITY, run: changeBatch },
): Promise<Outcome> {
  const { maxObjectsInGet, maxObjectsInSet } = store.connection.limits;
  const outcome: Outcome = { done: 0, refused: 0, inverse: new Map() };
  try {
    for (const part of inParts(ids, Math.min(size, maxObjectsInGet, maxObjectsInSet))) {
      if (!mayGoOn(outcome.done)) break;
      await run(store, part, plan, outcome);
      outcome.done += part.length;
    }
  } catch (error) {
    outcome.error = error;
  }
  return outcome;
}
