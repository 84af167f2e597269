/** The selected rows of the list: some rows by id, or the whole list without loading it. */
import { batch, type ReadonlySignal, signal } from "@preact/signals";
import type { EmailSummary, Id } from "./jmap/types.ts";
import { type EmailState, queryExisting } from "./mail/bulk-change.ts";
import { loadRows } from "./mail/list-rows.ts";
import type { MessageList } from "./mail/message-list.ts";

/** A list as it was when the user selected all of it. */
interface WholeList {
  /** At first only the emails of the loaded rows. */
  emailIds: Set<Id>;
  /** Resolves when `emailIds` is complete. */
  loaded: Promise<void>;
  /** Rows that were deselected afterwards, by the id of their thread, or of their email if the list has no threads. */
  excluded: ReadonlySet<Id>;
  /** Null until a search has been counted. */
  rowCount: number | null;
}

/** Emails that are not all loaded: those of `ids` that `includes` accepts in their current state. */
export interface BulkTargets {
  ids: Promise<Id[]>;
  includes: (email: EmailState) => boolean;
}

export class Selection {
  /** Set while the rows of a range are loaded. Commands have no targets until then. */
  readonly loading = signal<AbortController | null>(null);
  /** Each row with the emails that it had when it was selected, because a reply may join its conversation later. */
  private readonly rows = signal<ReadonlyMap<Id, Id[]>>(new Map());
  private readonly whole = signal<WholeList | null>(null);
  private lastToggled: Id | null = null;

  constructor(
    private readonly list: ReadonlySignal<MessageList | null>,
    private readonly onFailure: (error: unknown) => void,
  ) {}

  /** Number of selected rows; null while it is not known. */
  get size(): number | null {
    const whole = this.whole.value;
    if (!whole) return this.rows.value.size;
    return whole.rowCount === null ? null : Math.max(0, whole.rowCount - whole.excluded.size);
  }

  get isEmpty(): boolean {
    return this.size === 0;
  }

  get isAll(): boolean {
    const whole = this.whole.value;
    return whole ? whole.excluded.size === 0 : !this.isEmpty && this.size === this.list.value?.size;
  }

  has(row: Id): boolean {
    const whole = this.whole.value;
    return whole ? this.rowEmails([row]).some((email) => this.isIn(whole, email)) : this.rows.value.has(row);
  }

  /** The selected emails that are loaded. */
  get emails(): EmailSummary[] {
    const whole = this.whole.peek();
    const chosen = ([row, ids]: [Id, Id[]]) => this.rowEmails([row]).filter(({ id }) => ids.includes(id));
    if (!whole) return [...this.rows.peek()].flatMap(chosen);
    return this.rowEmails(this.list.peek()?.loadedIds ?? []).filter((email) => this.isIn(whole, email));
  }

  /** Null if `emails` is the complete selection. */
  get bulk(): BulkTargets | null {
    const [whole, query] = [this.whole.peek(), this.list.peek()?.query];
    if (!whole || !query) return null;
    const { mailboxId, isByThread } = query;
    return {
      ids: whole.loaded.then(() => [...whole.emailIds]),
      includes: ({ id, threadId, mailboxIds }) =>
        !whole.excluded.has(isByThread ? threadId : id) && (mailboxId === null || mailboxId in mailboxIds),
    };
  }

  clear(): void {
    this.lastToggled = null;
    this.set([], null);
  }

  toggle(row: Id): void {
    const whole = this.whole.peek();
    if (whole) this.toggleInWhole(whole, row);
    else {
      const rows = new Set(this.rows.peek().keys());
      if (!rows.delete(row)) rows.add(row);
      this.set(rows, null);
    }
    this.lastToggled = row;
  }

  /** Adds the rows from the last toggled row to this one, loaded or not. */
  async extendTo(row: Id): Promise<void> {
    const list = this.list.peek();
    if (!list || this.whole.peek()) return this.toggle(row);
    const ends = [this.lastToggled ?? row, row];
    const abort = new AbortController();
    this.loading.peek()?.abort();
    this.loading.value = abort;
    try {
      const ids = list.loadedRange(ends) ?? (await loadRows(list.store, list.query, ends, abort.signal));
      if (list.query.search) await list.loadFiledMatches(ids);
      if (!abort.signal.aborted) this.set([...this.rows.peek().keys(), ...ids], null);
    } catch (error) {
      if (abort.signal.aborted) return;
      this.loading.value = null;
      this.onFailure(error);
    }
  }

  selectAll(): void {
    const list = this.list.peek();
    if (!list) return;
    // After `older_than:1y`, deleting all must spare the newer replies. Only the server knows which emails match.
    const isMatchesOnly = list.query.search && list.query.isByThread;
    // Without a state, the server has not answered yet, and the list has only rows from the offline cache.
    const rows = !list.state ? list.loadedIds : isMatchesOnly ? null : list.loadedRange(null);
    if (rows || list.size === 0) {
      this.set(rows ?? [], null);
      return;
    }
    const emailIds = new Set(isMatchesOnly ? list.loadedIds : this.rowEmails(list.loadedIds).map(({ id }) => id));
    const current = () => (this.whole.peek()?.emailIds === emailIds ? this.whole.peek() : null);
    const loaded = queryExisting(list.store, list.query.filter, list.state).then((ids) => {
      for (const id of ids) emailIds.add(id);
      const whole = current();
      if (whole) this.set([], { ...whole, rowCount: whole.rowCount ?? (isMatchesOnly ? null : emailIds.size) });
    });
    loaded.catch((error) => {
      if (!current()) return;
      this.clear();
      this.onFailure(error);
    });
    this.set([], { emailIds, loaded, excluded: new Set(), rowCount: list.size });
  }

  private toggleInWhole(whole: WholeList, row: Id): void {
    const emails = this.rowEmails([row]);
    if (!emails[0]) return;
    const key = this.keyOf(emails[0]);
    const excluded = new Set(whole.excluded);
    let { rowCount } = whole;
    if (this.has(row)) excluded.add(key);
    else if (!excluded.delete(key)) {
      // Mail that arrived later is selected only by a click of its own.
      for (const { id } of emails) whole.emailIds.add(id);
      rowCount &&= rowCount + 1;
    }
    this.set([], excluded.size === rowCount ? null : { ...whole, excluded, rowCount });
  }

  private set(rows: Iterable<Id>, whole: WholeList | null): void {
    this.loading.peek()?.abort();
    const emailIds = (row: Id) => this.rows.peek().get(row) ?? this.rowEmails([row]).map(({ id }) => id);
    batch(() => {
      this.loading.value = null;
      this.rows.value = new Map([...rows].map((row) => [row, emailIds(row)]));
      this.whole.value = whole;
    });
  }

  private rowEmails(rows: Id[]): EmailSummary[] {
    const list = this.list.peek();
    return rows.flatMap((row) => list?.rowEmails(row) ?? []);
  }

  private keyOf(email: EmailState): Id {
    return this.list.peek()?.query.isByThread ? email.threadId : email.id;
  }

  private isIn(whole: WholeList, email: EmailState): boolean {
    return whole.emailIds.has(email.id) && !whole.excluded.has(this.keyOf(email));
  }
}
