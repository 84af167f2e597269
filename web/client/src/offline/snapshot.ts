/** Snapshot of recent mail in the browser, for offline use. Stored only if the user has enabled it. */

import type { Id, Identity, Session } from "../jmap/types.ts";
import type { StoreContent } from "../mail/store.ts";
import { Cipher } from "../session/cipher.ts";
import { readCookie, writeCookie } from "../session/cookies.ts";

export interface Snapshot extends StoreContent {
  session: Session;
  identities: Identity[];
  /** First rows of the inbox. */
  inboxRows: Id[];
}

const DATABASE = "mailrook";
const STORE = "snapshots";
const KEY = "latest";

function resultOf<T>(request: IDBRequest<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(request.error);
  });
}

async function withStore<T>(mode: IDBTransactionMode, use: (store: IDBObjectStore) => IDBRequest<T>): Promise<T> {
  const opening = indexedDB.open(DATABASE, 1);
  opening.onupgradeneeded = () => opening.result.createObjectStore(STORE);
  const database = await resultOf(opening);
  try {
    return await resultOf(use(database.transaction(STORE, mode).objectStore(STORE)));
  } finally {
    database.close();
  }
}

export async function readSnapshot(): Promise<Snapshot | null> {
  const record = await withStore("readonly", (store) => store.get(KEY));
  // Version 0.3.0 did not encrypt.
  if (!record || record.session) return record ?? null;
  const key = readCookie("offline-key");
  return key ? JSON.parse(await (await Cipher.of(key)).openText(record)) : null;
}

/** No server can supply the key offline, so a cookie holds it until the session ends. */
export async function writeSnapshot(snapshot: Snapshot): Promise<void> {
  const facts = snapshot.session.mailrookBrowser;
  if (!facts || readCookie("signing-out")) return;
  writeCookie("offline-key", facts.storageKey);
  // The user may have chosen to stay signed in since the session was read.
  const session = { ...snapshot.session, mailrookBrowser: { ...facts, isTemporary: false } };
  const sealed = await (await Cipher.of(facts.storageKey)).seal(JSON.stringify({ ...snapshot, session }));
  await withStore("readwrite", (store) => store.put(sealed, KEY));
}

export async function removeSnapshot(): Promise<void> {
  writeCookie("offline-key", "");
  await withStore("readwrite", (store) => store.delete(KEY));
}
