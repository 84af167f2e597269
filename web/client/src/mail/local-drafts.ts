/**
 * One user's drafts in IndexedDB, encrypted, for as long as the server lacks a part of them.
 *
 * A page holds a Web Lock on each of its drafts until it closes or dies. The next page to start adopts them.
 */

import { signal } from "@preact/signals";
import type { Id } from "../jmap/types.ts";
import type { Vault } from "../session/vault.ts";
import type { StoredDraft } from "./composition.ts";
import { isNotedStale, writeNote } from "./draft-notes.ts";
import { openDraft, openFile, sealDraft, sealFile } from "./sealed-drafts.ts";

const DATABASE = "mailrook-drafts";

/** Keys start with the owner and the draft's id. Files are apart, so that an edit does not write them again. */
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
  private readonly accountId: Id;
  /** First part of the keys: of the records that are written, and of those from version 0.3.0. */
  private readonly owners: [string, string];
  private filesWritten: Promise<unknown> = Promise.resolve();

  constructor(private readonly vault: Vault) {
    this.accountId = vault.accountId;
    this.owners = [vault.cipher?.id ?? vault.accountId, vault.accountId];
  }

  /** Stores a draft, or removes it with its files. Never rejects: the server can still save it. */
  async write(id: string, stored: StoredDraft | null): Promise<void> {
    try {
      if (stored) {
        await lock(id);
        await this.putDraft(stored);
      } else if (lockedIds.has(id)) await this.remove(id);
      this.isFailing.value = false;
      writeNote(this.accountId, "stale", id, "");
    } catch {
      this.isFailing.value = true;
      // The previous record may hold a Send that was undone since. Unless it can be marked, it must go.
      if (!writeNote(this.accountId, "stale", id, "1")) await this.remove(id).catch(() => {});
    }
  }

  writeFile(id: string, uploadId: string, file: File): void {
    const put = this.putFile(id, uploadId, file).catch(() => {});
    this.filesWritten = Promise.all([this.filesWritten, put]);
  }

  async readFile(id: string, uploadId: string): Promise<File | undefined> {
    const record = await this.get("files", id, uploadId).catch(() => undefined);
    return record && openFile(this.vault, record).catch(() => undefined);
  }

  /** Includes the drafts of other pages. */
  async ids(): Promise<string[]> {
    const keys = (await transact("drafts", (table) => table.getAllKeys()).catch(() => [])) as [string, string][];
    return [...new Set(keys.flatMap(([owner, id]) => (this.owners.includes(owner) ? id : [])))];
  }

  /** Takes a draft over, unless its page is still open. */
  async adopt(id: string): Promise<StoredDraft | undefined> {
    try {
      await lock(id);
      const record = await this.get("drafts", id);
      if (!record) return undefined;
      const stored = await openDraft(this.vault, record);
      if (stored === record && this.vault.cipher) await this.migrate(stored).catch(() => {});
      return isNotedStale(this.accountId, id) ? { ...stored, sending: null, isStale: true } : stored;
    } catch {
      return undefined;
    }
  }

  /** Encrypts a draft of version 0.3.0. The plain records go last. */
  private async migrate(stored: StoredDraft): Promise<void> {
    for (const upload of stored.uploads) {
      const file = await this.readFile(stored.id, upload.id);
      if (file) await this.putFile(stored.id, upload.id, file);
    }
    await this.putDraft(stored);
    await remove([this.accountId, stored.id]);
  }

  private async get(name: Table, ...key: string[]) {
    for (const owner of this.owners) {
      const record = await transact(name, (table) => table.get([owner, ...key]));
      if (record) return record;
    }
  }

  private async putDraft(stored: StoredDraft): Promise<void> {
    const record = await sealDraft(this.vault, stored);
    await transact("drafts", (table) => table.put(record, [this.owners[0], stored.id]));
  }

  private async putFile(id: string, uploadId: string, file: File): Promise<void> {
    const record = await sealFile(this.vault, file);
    await transact("files", (table) => table.put(record, [this.owners[0], id, uploadId]));
  }

  private async remove(id: string): Promise<void> {
    await this.filesWritten;
    await Promise.all(this.owners.map((owner) => remove([owner, id])));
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
