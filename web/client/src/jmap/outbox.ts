/**
 * Changes on their way to the server.
 *
 * An entry holds the bytes of its request. It leaves the box when the server has answered, and is sent again, byte for
 * byte, until then: after a lost connection, a server's death, or a reload of the page. Entries go one after the other,
 * so that the last word of the user is the last that the server hears. An entry may wait for a time first: until then it
 * can be taken back.
 *
 * Each page has a box of its own. The next page takes over what a closed one has left.
 */

import { takeSentNote } from "../offline/sent-entries.ts";
import type { LastRequests } from "../offline/worker.ts";
import { type Batch, type Connection, type Invocation, MethodError } from "./connection.ts";
import { fetchOnce, SignedOut } from "./http.ts";
import { apiRequest, postCalls } from "./post-calls.ts";
import { type EntryStorage, readStored, writeStored } from "./storage.ts";
import type { GetResponse, Id, NameSet } from "./types.ts";

export interface StoredEntry {
  id: string;
  body: string;
  /** Milliseconds since 1970. */
  notBefore: number;
  /** Draft that the entry sends. */
  draftId: Id | null;
}

interface Waiting {
  entry: StoredEntry;
  isAbandoned: boolean;
  /** True once the server may have the entry, which then cannot be taken back. */
  hasLeft?: boolean;
  resolve: (responses: Invocation[]) => void;
  reject: (error: unknown) => void;
}

/** The change was taken back before it left. */
export class TakenBack extends Error {}

/** New id. That of an entry is also its request's `Idempotency-Key`. */
export function newId(): string {
  return crypto.randomUUID().replaceAll("-", "").slice(0, 20);
}

export class Outbox {
  private entries: Waiting[] = [];
  private isSending = false;
  private readonly idleWaiters: (() => void)[] = [];
  private timer: ReturnType<typeof setTimeout> | undefined;

  constructor(
    private readonly connection: Connection,
    private readonly storage: EntryStorage,
    private readonly key: string,
    abandoned: StoredEntry[] = [],
    private readonly life = new AbortController(),
  ) {
    this.entries = abandoned.map((entry) => ({ entry, isAbandoned: true, resolve: () => {}, reject: () => {} }));
    this.store();
    this.sendNext();
  }

  /** A box of this page, with the entries of pages that are gone. */
  static async open(connection: Connection): Promise<Outbox> {
    const prefix = `mailrook.outbox.${connection.accountId}.`;
    const key = prefix + newId();
    const life = new AbortController();
    // Held until the box is closed, or the page is gone.
    void navigator.locks.request(key, () => new Promise((resolve) => life.signal.addEventListener("abort", resolve)));
    const entries: StoredEntry[] = [];
    for (const other of Object.keys(localStorage).filter((name) => name.startsWith(prefix))) {
      await navigator.locks.request(other, { ifAvailable: true }, (lock) => {
        if (!lock) return;
        // While the lock is held, as a browser that starts opens several pages at once.
        entries.push(...readStored<StoredEntry[]>(localStorage, other, []));
        writeStored(localStorage, key, entries);
        localStorage.removeItem(other);
      });
    }
    return new Outbox(connection, localStorage, key, entries, life);
  }

  get isEmpty(): boolean {
    return this.entries.length === 0;
  }

  /**
   * Resolves when nothing is on its way, or, if so asked, nothing but mail that is being sent. What waits for its time
   * does not count.
   */
  async idle(besideMail = false): Promise<void> {
    const counts = ({ entry }: Waiting) => entry.notBefore <= Date.now() && !(besideMail && entry.draftId);
    const isBusy = () => this.entries.some(counts);
    while (isBusy()) await new Promise<void>((resolve) => this.idleWaiters.push(resolve));
  }

  /** Sends the calls that `build` adds. The id serves to take it back. */
  send(build: (batch: Batch) => void, delayMs = 0, id = newId(), draftId: Id | null = null): Promise<Invocation[]> {
    const batch = this.connection.emptyBatch();
    build(batch);
    return new Promise((resolve, reject) => {
      const entry = { id, body: this.connection.encode(batch), notBefore: Date.now() + delayMs, draftId };
      this.entries.push({ entry, isAbandoned: false, resolve, reject });
      this.store();
      this.sendNext();
    });
  }

  /** True if the entry had not left yet. */
  takeBack(id: string): boolean {
    const found = this.entries.find((waiting) => waiting.entry.id === id && !waiting.hasLeft);
    if (!found) return false;
    this.remove(found);
    found.reject(new TakenBack());
    this.sendNext();
    return true;
  }

  /** Sends all that is left, without waiting for its time. */
  async finish(): Promise<void> {
    for (const { entry } of this.entries) entry.notBefore = 0;
    this.sendNext();
    await this.idle();
  }

  /** Ends the waiting; what is left goes with the next box. */
  close(): void {
    clearTimeout(this.timer);
    this.life.abort();
  }

  /** Sends what waits for its time, as the page is about to go: nobody is left who could take it back. */
  flush(): void {
    const url = this.connection.session.apiUrl;
    const entries = this.entries.map(({ entry: { id, body } }) => ({ id, body }));
    // The page may come back from the browser's history.
    for (const waiting of this.entries) waiting.hasLeft = true;
    // What comes too late goes with the next visit; what arrives twice is carried out once.
    const worker = navigator.serviceWorker?.controller;
    if (worker) {
      if (entries.length > 0) worker.postMessage({ url, entries } satisfies LastRequests);
      return;
    }
    for (const { id, body } of entries) fetchOnce(url, { ...apiRequest(body, id), keepalive: true }).catch(() => {});
  }

  private store(): void {
    const entries = this.entries.map((waiting) => waiting.entry);
    writeStored(this.storage, this.key, entries.length > 0 ? entries : null);
  }

  private remove(waiting: Waiting): void {
    this.entries = this.entries.filter((other) => other !== waiting);
    this.store();
    for (const resolve of this.idleWaiters.splice(0)) resolve();
  }

  private sendNext(): void {
    clearTimeout(this.timer);
    if (this.isSending || this.entries.length === 0) return;
    const next = this.entries.reduce((first, other) => (other.entry.notBefore < first.entry.notBefore ? other : first));
    const wait = next.entry.notBefore - Date.now();
    if (wait > 0) this.timer = setTimeout(() => this.sendNext(), wait);
    else void this.sendEntry(next);
  }

  /** True if a closed page has sent the entry with its last breath, perhaps longer ago than the server remembers. */
  private async isSent({ id, draftId }: StoredEntry): Promise<boolean> {
    if (await takeSentNote(id).catch(() => false)) return true;
    if (!draftId) return false;
    const args = { ids: [draftId], properties: ["keywords"] };
    const { list } = await this.connection.call<GetResponse<{ keywords: NameSet }>>("Email/get", args);
    return !list[0]?.keywords.$draft;
  }

  private async sendEntry(waiting: Waiting): Promise<void> {
    this.isSending = true;
    waiting.hasLeft = true;
    try {
      const isSent = waiting.isAbandoned && (await this.isSent(waiting.entry));
      const { id, body } = waiting.entry;
      const responses = isSent ? [] : await postCalls(this.connection.session.apiUrl, body, id);
      this.remove(waiting);
      // Of several calls, the first carries the others: mail that was sent stays sent if moving it fails afterwards.
      const [name, result] = responses[0] ?? [];
      if (name === "error") waiting.reject(new MethodError(String(result?.type)));
      else waiting.resolve(responses);
    } catch (error) {
      // After signing in again it can still go; anything else would be refused each time.
      if (!(error instanceof SignedOut)) this.remove(waiting);
      waiting.reject(error);
      if (error instanceof SignedOut) return;
    } finally {
      this.isSending = false;
    }
    this.sendNext();
  }
}
