/**
 * Queue of changes pending at the server.
 *
 * An entry holds the bytes of its request, and is retried byte for byte until the server responds: after a lost
 * connection, a server failure or a page reload. Entries are sent one at a time, so the server applies them in the
 * user's order. An entry may be delayed, and can be canceled until it is sent.
 *
 * Each page has its own outbox. It serves all accounts: a call to a shared one names its `accountId`.
 * The next page adopts the entries of closed pages.
 */

import { takeSentNote } from "../offline/sent-entries.ts";
import type { LastRequests } from "../offline/worker.ts";
import { vault } from "../session/vault.ts";
import { type Batch, type Connection, type Invocation, MethodError } from "./connection.ts";
import { fetchOnce, SignedOut } from "./http.ts";
import { apiRequest, postCalls } from "./post-calls.ts";
import { seemsSentElsewhere } from "./sent-elsewhere.ts";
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
  /** True once the server may have received the entry, which then cannot be canceled. */
  hasLeft?: boolean;
  /** Runs when the entry is due, and may still rewrite it. */
  check?: () => Promise<void>;
  resolve: (responses: Invocation[]) => void;
  reject: (error: unknown) => void;
}

/** The change was canceled before it was sent. */
export class Canceled extends Error {}

/** Generates an id. An entry's id is also its request's `Idempotency-Key`. */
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

  /** Opens this page's outbox, adopting the entries of closed pages. */
  static async open(connection: Connection): Promise<Outbox> {
    const prefix = `mailrook.outbox.${connection.accountId}.`;
    const key = prefix + newId();
    const life = new AbortController();
    // The lock is held until the outbox or the page is closed.
    void navigator.locks.request(key, () => new Promise((resolve) => life.signal.addEventListener("abort", resolve)));
    const entries: StoredEntry[] = [];
    const plain = Object.keys(localStorage).filter((name) => name.startsWith(prefix));
    for (const other of new Set([...plain, ...vault.names(prefix)])) {
      await navigator.locks.request(other, { ifAvailable: true }, async (lock) => {
        if (!lock) return;
        // Read under the lock, because a starting browser opens several pages at once.
        await vault.load(other);
        await vault.migrate(other);
        entries.push(...readStored<StoredEntry[]>(vault, other, []));
        await vault.setItem(key, JSON.stringify(entries));
        vault.removeItem(other);
        localStorage.removeItem(other);
      });
    }
    return new Outbox(connection, vault, key, entries, life);
  }

  get isEmpty(): boolean {
    return this.entries.length === 0;
  }

  /** Resolves when no entry is pending. Ignores delayed entries and, with `besideMail`, outgoing mail. */
  async idle(besideMail = false): Promise<void> {
    const counts = ({ entry }: Waiting) => entry.notBefore <= Date.now() && !(besideMail && entry.draftId);
    const isBusy = () => this.entries.some(counts);
    while (isBusy()) await new Promise<void>((resolve) => this.idleWaiters.push(resolve));
  }

  /** Sends the calls that `build` adds. The id can be used to cancel them. */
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

  /** Cancels an entry. Returns true if it had not been sent yet. */
  cancel(id: string): boolean {
    const found = this.unsent(id);
    if (!found) return false;
    this.remove(found);
    found.reject(new Canceled());
    this.sendNext();
    return true;
  }

  /** Replaces the calls of an entry that has not been sent yet. */
  rewrite(id: string, build: (batch: Batch) => void): void {
    const found = this.unsent(id);
    if (!found) return;
    const batch = this.connection.emptyBatch();
    build(batch);
    found.entry.body = this.connection.encode(batch);
    this.store();
  }

  /** Runs `check` just before a delayed entry is sent. A page that unloads has no time for it. */
  checkFirst(id: string, check: () => Promise<void>): void {
    const found = this.unsent(id);
    if (found) found.check = check;
  }

  /** Sends all remaining entries, ignoring their delays. */
  async finish(): Promise<void> {
    for (const { entry } of this.entries) entry.notBefore = 0;
    this.sendNext();
    await this.idle();
  }

  /** Stops processing; the next outbox adopts the remaining entries. */
  close(): void {
    clearTimeout(this.timer);
    this.life.abort();
  }

  /** Sends delayed entries on unload, when the user can no longer cancel them. */
  flush(): void {
    const url = this.connection.session.apiUrl;
    const entries = this.entries.map(({ entry: { id, body } }) => ({ id, body }));
    // The page may be restored from the back/forward cache.
    for (const waiting of this.entries) waiting.hasLeft = true;
    // Entries that miss the unload are sent on the next visit; the server deduplicates any that arrive twice.
    const worker = navigator.serviceWorker?.controller;
    if (worker) {
      if (entries.length > 0)
        worker.postMessage({ url, ownId: this.connection.accountId, entries } satisfies LastRequests);
      return;
    }
    for (const { id, body } of entries) fetchOnce(url, { ...apiRequest(body, id), keepalive: true }).catch(() => {});
  }

  private unsent(id: string): Waiting | undefined {
    return this.entries.find((waiting) => waiting.entry.id === id && !waiting.hasLeft);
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
    if (this.isSending || this.entries.length === 0 || this.life.signal.aborted) return;
    const next = this.entries.reduce((first, other) => (other.entry.notBefore < first.entry.notBefore ? other : first));
    const wait = next.entry.notBefore - Date.now();
    if (wait > 0) this.timer = setTimeout(() => this.sendNext(), wait);
    else if (next.check) void this.checkEntry(next, next.check);
    else void this.sendEntry(next);
  }

  private async checkEntry(waiting: Waiting, check: () => Promise<void>): Promise<void> {
    this.isSending = true;
    delete waiting.check;
    await check().catch(() => {});
    this.isSending = false;
    this.sendNext();
  }

  /**
   * True if a closed page sent the entry on unload, possibly too long ago for the server to deduplicate it. Also true if
   * another program seems to have sent the draft, which then stays for the composer to ask about.
   */
  private async isSent({ id, draftId }: StoredEntry): Promise<boolean> {
    if (await takeSentNote(id).catch(() => false)) return true;
    if (!draftId) return false;
    const args = { ids: [draftId], properties: ["keywords"] };
    const { list } = await this.connection.call<GetResponse<{ keywords: NameSet }>>("Email/get", args);
    return !list[0]?.keywords.$draft || seemsSentElsewhere(this.connection, draftId);
  }

  private async sendEntry(waiting: Waiting): Promise<void> {
    this.isSending = true;
    waiting.hasLeft = true;
    try {
      const isSent = waiting.isAbandoned && (await this.isSent(waiting.entry));
      const { id, body } = waiting.entry;
      const { session, accountId } = this.connection;
      const responses = isSent ? [] : await postCalls(session.apiUrl, body, accountId, id);
      this.remove(waiting);
      // The first call decides the outcome: sent mail stays sent even if moving it fails afterwards.
      const [name, result] = responses[0] ?? [];
      if (name === "error") waiting.reject(new MethodError(String(result?.type)));
      else waiting.resolve(responses);
    } catch (error) {
      // Keep the entry only if it can succeed after signing in again; any other refusal is permanent.
      if (!(error instanceof SignedOut)) this.remove(waiting);
      waiting.reject(error);
      if (error instanceof SignedOut) return;
    } finally {
      this.isSending = false;
    }
    this.sendNext();
  }
}
