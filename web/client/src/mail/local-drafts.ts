/**
 * One user's drafts in IndexedDB, for as long as the server lacks a part of them.
 *
 * A page holds a Web Lock on each of its drafts until it closes or dies. The next page to start adopts them.
 */
import { signal } from "@preact/signals";
import type { Id } from "../jmap/types.ts";
import type { StoredDraft } from "./composition.ts";
import { readNotes, writeNote } from "./draft-notes.ts";

const DATABASE = "mailrook-drafts";

/** Keys start with the account's id and the draft's. Files are apart, so that an edit does not write them again. */
type Table = "drafts" | "files";
const TABLES: Table[] = ["drafts", "files"];

/** After a reload, the browser may take a moment to release the previous page's locks. */
const LOCK_WAIT_MS = 5_000;

/** Drafts that this page has locked. They stay its own when a session ends. */
const lockedIds = new Set<string>();

/** Saving, sending and signing out go on without storage that takes longer. */
const STORAGE_WAIT_MS = 10_000;

/** True from a timeout until storage responds again. Nothing waits for it meanwhile. */
let isStalled = false;

let database: Promise<IDBDatabase> | null = null;

export class LocalDrafts {
  /** True if the latest write has failed: storage is full, disabled or stalled. */
  readonly isFailing = signal(false);

  constructor(private readonly accountId: Id) {}

  /** Stores a draft, or removes it with its files. Never rejects: the server can still save it. */
  async write(id: string, stored: StoredDraft | null): Promise<void> {
    try {
      if (stored) {
        await lock(id);
        await transact("drafts", (table) => table.put(stored, [this.accountId, id]));
      } else if (lockedIds.has(id)) await remove([this.accountId, id]);
      this.isFailing.value = false;
      writeNote(this.accountId, "stale", id, "");
    } catch {
      this.isFailing.value = true;
      // The previous record may hold a Send that was undone since. Unless it can be marked, it must go.
      if (!writeNote(this.accountId, "stale", id, "1")) await remove([this.accountId, id]).catch(() => {});
    }
  }

  writeFile(id: string, uploadId: string, file: File): void {
    transact("files", (table) => table.put(file, [this.accountId, id, uploadId])).catch(() => {});
  }

  readFile(id: string, uploadId: string): Promise<File | undefined> {
    return transact("files", (table) => table.get([this.accountId, id, uploadId])).catch(() => undefined);
  }

  /** Includes the drafts of other pages. */
  async ids(): Promise<string[]> {
    const keys = await transact("drafts", (table) => table.getAllKeys(startingWith([this.accountId]))).catch(() => []);
    return (keys as [Id, string][]).map(([, id]) => id);
  }

  /** Takes a draft over, unless its page is still open. */
  adopt(id: string): Promise<StoredDraft | undefined> {
    const read = () => transact("drafts", (table) => table.get([this.accountId, id]));
    return lock(id)
      .then(read)
      .then((stored) =>
        stored && readNotes(this.accountId, "stale").has(id) ? { ...stored, sending: null, isStale: true } : stored,
      )
      .catch(() => undefined);
  }

  async clear(): Promise<void> {
    const removeNotes = (kind: "keys" | "stale") => {
      for (const [id] of readNotes(this.accountId, kind)) writeNote(this.accountId, kind, id, "");
    };
    removeNotes("keys");
    await remove([this.accountId]).then(
      () => removeNotes("stale"),
      () => {},
    );
  }
}

async function lock(id: string): Promise<void> {
  if (lockedIds.has(id)) return;
  await new Promise<void>((resolve, reject) => {
    const holdForever = () => new Promise(() => resolve());
    navigator.locks
      .request(`mailrook.draft.${id}`, { signal: AbortSignal.timeout(LOCK_WAIT_MS) }, holdForever)
      .catch(reject);
  });
  lockedIds.add(id);
}

/** In a key, an array sorts after all strings. */
function startingWith(prefix: string[]): IDBKeyRange {
  return IDBKeyRange.bound(prefix, [...prefix, []]);
}

async function remove(prefix: string[]): Promise<void> {
  await Promise.all(TABLES.map((name) => transact(name, (table) => table.delete(startingWith(prefix)))));
}

function open(): Promise<IDBDatabase> {
  return new Promise((resolve, reject) => {
    const opening = indexedDB.open(DATABASE, 1);
    opening.onupgradeneeded = () => TABLES.map((name) => opening.result.createObjectStore(name));
    opening.onsuccess = () => {
      opening.result.onversionchange = () => opening.result.close();
      resolve(opening.result);
    };
    opening.onerror = () => reject(opening.error);
  });
}

/** After a timeout the request may still be committed, in its order. */
function transact<T>(name: Table, use: (table: IDBObjectStore) => IDBRequest<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    const giveUp = () => {
      isStalled = true;
      reject(new Error("storage timeout"));
    };
    const timer = setTimeout(giveUp, isStalled ? 0 : STORAGE_WAIT_MS);
    const end = () => {
      clearTimeout(timer);
      isStalled = false;
    };
    commit(name, use).finally(end).then(resolve, reject);
  });
}

/** Resolves once the request is committed. */
async function commit<T>(name: Table, use: (table: IDBObjectStore) => IDBRequest<T>): Promise<T> {
  try {
    database ??= open();
    const transaction = (await database).transaction(name, "readwrite");
    const request = use(transaction.objectStore(name));
    transaction.commit();
    return await new Promise((resolve, reject) => {
      transaction.oncomplete = () => resolve(request.result);
      transaction.onabort = () => reject(transaction.error);
    });
  } catch (error) {
    // The browser may have closed the connection.
    database = null;
    throw error;
  }
}
