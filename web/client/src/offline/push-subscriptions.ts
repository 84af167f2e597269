/** The server's push subscriptions (RFC 8620 §7.2), as the page and the service worker both use them. */
import type { Arguments, Connection } from "../jmap/connection.ts";
import type { GetResponse, Id, SetResponse } from "../jmap/types.ts";

export interface ServerSubscription {
  id: Id;
  deviceClientId: string;
  /** Null until the subscription is verified. */
  verificationCode: string | null;
  expires: string;
}

/** Texts of notifications in the user's language, which the worker cannot look up. */
export interface PushTexts {
  newMail: string;
  turnedOn: string;
  test: string;
}

const CACHE = "push";
const TEXTS = "/push-texts";

/** The server grants 30 days. */
const RENEW_BELOW_MS = 20 * 86_400_000;

export async function storeTexts(texts: PushTexts): Promise<void> {
  await (await caches.open(CACHE)).put(TEXTS, Response.json(texts));
}

/** Undefined while Web Push is off. */
export async function readTexts(): Promise<PushTexts | undefined> {
  return (await (await caches.open(CACHE)).match(TEXTS))?.json();
}

export async function removeTexts(): Promise<void> {
  await caches.delete(CACHE);
}

/** Subscriptions of this browser's session. They belong to no account. */
export async function listSubscriptions(connection: Connection): Promise<ServerSubscription[]> {
  const args = { accountId: undefined, ids: null };
  return (await connection.separateBatch().call<GetResponse<ServerSubscription>>("PushSubscription/get", args).result)
    .list;
}

export function setSubscriptions(connection: Connection, args: Arguments): Promise<SetResponse<ServerSubscription>> {
  const batch = connection.separateBatch();
  return batch.call<SetResponse<ServerSubscription>>("PushSubscription/set", { accountId: undefined, ...args }).result;
}

/** Extends the subscriptions that expire soon. */
export async function renew(connection: Connection, subscriptions: ServerSubscription[]): Promise<void> {
  const due = subscriptions.filter(({ expires }) => Date.parse(expires) - Date.now() < RENEW_BELOW_MS);
  const update = Object.fromEntries(due.map(({ id }) => [id, { expires: null }]));
  if (due.length > 0) await setSubscriptions(connection, { update });
}
