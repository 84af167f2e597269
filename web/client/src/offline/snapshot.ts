/** Snapshot of recent mail in the browser, for offline use. Stored only if the user has enabled it. */
import type { Id, Identity, Session } from "../jmap/types.ts";
import type { StoreContent } from "../mail/store.ts";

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
  return ((await withStore("readonly", (store) => store.get(KEY))) as Snapshot | undefined) ?? null;
}

export async function writeSnapshot(snapshot: Snapshot): Promise<void> {
  await withStore("readwrite", (store) => store.put(snapshot, KEY));
}

export async function removeSnapshot(): Promise<void> {
  await withStore("readwrite", (store) => store.delete(KEY));
}
