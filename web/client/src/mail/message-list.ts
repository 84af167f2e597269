/** Window onto a query result, which may have 100,000 rows. Pages are loaded as they scroll into view. */
import { type ReadonlySignal, signal } from "@preact/signals";
import type { EmailSummary, Filter, GetResponse, Id, QueryResponse, SearchSnippet, Thread } from "../jmap/types.ts";
import type { Query } from "../search/query.ts";
import { compareEmails, type SortOrder, sortOf } from "./sort-order.ts";
import { inParts, type MailStore, SUMMARY_PROPERTIES } from "./store.ts";

const PAGE_ROWS = 40;

/** An undo restores the rows of this many commands at once. Those of earlier ones return with the next refresh. */
const REMOVALS_KEPT = 50;

/** In an account with fewer emails, counting a folder's rows takes no longer than a second request. */
const LARGE_ACCOUNT_EMAILS = 10_000;

/** Time for the browser to draw the first rows before they are counted. */
const COUNT_DELAY_MS = 250;

/** Emails per query for matches. Each is a condition, and Mailrook's limit of 250 includes the user's own. */
const MATCHES_ASKED = 100;

/** Properties of a conversation's other emails that its row needs. */
export const MEMBER_PROPERTIES = ["id", "threadId", "mailboxIds", "keywords", "from", "to", "subject", "receivedAt"];

export interface ListQuery {
  mailboxId: Id | null;
  filter: Filter;
  isByThread: boolean;
  /** Newest first by default. A conversation is represented by its first email in this order. */
  order?: SortOrder;
  /** Set for search results, whose rows highlight the matches. */
  search?: Query;
}

/** The rows on the screen: one list, or those of several accounts. */
export interface Rows {
  readonly total: ReadonlySignal<number | null>;
  readonly failure: ReadonlySignal<unknown>;
  readonly size: number | null;
  at(row: number): Row | undefined;
  rowOf(id: Id, store: MailStore): number;
  show(firstRow: number, lastRow: number): Promise<void>;
}

/** Ids repeat between accounts, so an id needs its list. */
export interface Row {
  list: MessageList;
  email: EmailSummary;
}

export class MessageList implements Rows {
  /** Null until the first response. For a search, or a folder that is not counted yet, the rows found so far. */
  readonly total = signal<number | null>(null);
  readonly failure = signal<unknown>(null);
  readonly isIndexing = signal(false);
  readonly snippets = new Map<Id, SearchSnippet>();
  /** Email state string from the latest response. */
  state = "";
  private ids: (Id | undefined)[] = [];
  /** Filed emails that match the search, besides those that represent the rows. */
  private readonly filedMatches = new Set<Id>();
  private readonly freshPages = new Set<number>();
  private withdrawn: { row: number; id: Id }[][] = [];
  private firstRow = 0;
  private lastRow = 0;
  private generation = 0;
  private hasMore = false;

  constructor(
    readonly store: MailStore,
    readonly query: ListQuery,
  ) {}

  /** Shows cached rows from an earlier visit until the server responds. */
  seed(ids: Id[]): void {
    const emails = ids.flatMap((id) => this.store.email(id) ?? []);
    this.ids = emails.sort((a, b) => compareEmails(a, b, this.query.order)).map(({ id }) => id);
    this.total.value = emails.length;
  }

  /** Number of all rows; null while it is not known. */
  get size(): number | null {
    return this.hasMore ? null : this.total.value;
  }

  /** The rows loaded since the last change. */
  get loadedIds(): Id[] {
    return this.ids.filter((id, row): id is Id => !!id && this.freshPages.has(Math.floor(row / PAGE_ROWS)));
  }

  /** Ids of the rows between two rows, or of all if `ends` is null. Null unless all are loaded with their threads. */
  loadedRange(ends: Id[] | null): Id[] | null {
    const rows = ends?.map((end) => this.rowOf(end)) ?? [0, (this.size ?? Number.POSITIVE_INFINITY) - 1];
    const [first, last] = [Math.min(...rows), Math.max(...rows)];
    const loaded = new Set(this.loadedIds);
    const isWhole = (id: Id | undefined): id is Id =>
      !!id &&
      loaded.has(id) &&
      (!this.query.isByThread || this.store.threadEmails(this.store.email(id)?.threadId ?? "").length > 0);
    const ids = this.ids.slice(first, last + 1).filter(isWhole);
    return first >= 0 && ids.length === last - first + 1 ? ids : null;
  }

  at(row: number): Row | undefined {
    const email = this.store.email(this.ids[row] ?? "");
    return email && { list: this, email };
  }

  idAt(row: number): Id | undefined {
    return this.ids[row];
  }

  rowOf(id: Id): number {
    return this.ids.indexOf(id);
  }

  /** The row of the same conversation. */
  rowOfThread(threadId: Id): number {
    return this.ids.findIndex((id) => id !== undefined && this.store.email(id)?.threadId === threadId);
  }

  /** The mailbox that a row belongs to; null for a search result that spans mailboxes. */
  mailboxOf(id: Id): Id | null {
    const { mailboxId, search } = this.query;
    const email = this.store.email(id);
    // Mail that is in Trash and also in another folder is not deleted.
    const isSeparate = (other: Id) => search?.separateMailboxIds.includes(other);
    const places = Object.keys(email?.mailboxIds ?? {});
    return mailboxId ?? (search?.omitted.length && !places.every(isSeparate) ? null : places.find(isSeparate)) ?? null;
  }

  /** Emails whose participants a row lists: all visible emails of the conversation. */
  rowConversation(id: Id): EmailSummary[] {
    const email = this.store.email(id);
    const members = email && this.query.isByThread ? this.store.threadEmails(email.threadId) : [];
    return members.length > 0
      ? members.filter((member) => this.store.isInConversation(member, this.mailboxOf(id)))
      : this.rowEmails(id);
  }

  /** The mailbox that mail leaves when it is moved; null if it leaves all. */
  get sourceId(): Id | null {
    const { mailboxId, search } = this.query;
    return mailboxId ?? search?.separateMailboxIds.find((id) => search.isConfinedTo(id)) ?? null;
  }

  /** True for mail that is kept anywhere but in the inbox, Junk and Trash. */
  private isFiled({ mailboxIds }: EmailSummary): boolean {
    return Object.keys(mailboxIds).some((id) => !/^(inbox|junk|trash)$/.test(this.store.mailbox(id)?.role ?? ""));
  }

  /** Finds out which filed emails of these rows' conversations match the search. Until then, commands leave them alone. */
  async loadFiledMatches(rows: Id[]): Promise<void> {
    const { store, query } = this;
    if (!query.search || !query.isByThread) return;
    const members = rows.flatMap((row) => store.threadEmails(store.email(row)?.threadId ?? ""));
    const shown = new Set(rows);
    const filed = members.filter((member) => !shown.has(member.id) && this.isFiled(member));
    for (const part of inParts(filed, MATCHES_ASKED)) {
      // A filter cannot name emails, but it can name the seconds in which they arrived.
      const utc = (ms: number) => `${new Date(ms).toISOString().slice(0, 19)}Z`;
      const times = part.map(({ receivedAt }) => Date.parse(receivedAt));
      const conditions = times.map((ms) => ({ after: utc(ms), before: utc(ms + 1_000) }));
      const filter = { operator: "AND", conditions: [{ operator: "OR", conditions }, query.filter] };
      const { ids } = await store.connection.separateBatch().call<QueryResponse>("Email/query", { filter }).result;
      for (const { id } of part) this.filedMatches.delete(id);
      for (const id of ids) this.filedMatches.add(id);
      store.revision.value += 1;
    }
  }

  /**
   * Emails that a command on a row applies to: the conversation's emails in this mailbox, or only the row's own. A search
   * result leaves out filed mail that does not match.
   */
  rowEmails(id: Id): EmailSummary[] {
    const email = this.store.email(id);
    if (!email) return [];
    if (!this.query.isByThread) return [email];
    const mailboxId = this.mailboxOf(id);
    // A draft or a scheduled message is affected only if it is the match.
    const isInResult = (member: EmailSummary) =>
      member === email ||
      (this.store.isInConversation(member, null) && !this.store.isEditable(member) && !this.store.isScheduled(member));
    const isSpared = (member: EmailSummary) =>
      this.query.search && member !== email && !this.filedMatches.has(member.id) && this.isFiled(member);
    const members = this.store.threadEmails(email.threadId).filter((member) => !isSpared(member));
    const own = members.filter((member) => (mailboxId ? mailboxId in member.mailboxIds : isInResult(member)));
    return own.length > 0 ? own : [email];
  }

  /** Loads the pages that cover the given rows. */
  async show(firstRow: number, lastRow: number): Promise<void> {
    this.firstRow = firstRow;
    this.lastRow = lastRow;
    const first = Math.floor(firstRow / PAGE_ROWS);
    const last = Math.floor(Math.max(lastRow, firstRow) / PAGE_ROWS);
    const loads: Promise<void>[] = [];
    for (let page = first; page <= last; page += 1) {
      const isInside = page === 0 || this.total.value === null || page * PAGE_ROWS < this.total.value;
      if (isInside && !this.freshPages.has(page)) loads.push(this.loadPage(page));
    }
    await Promise.all(loads);
  }

  /** Loads the snippets of these emails. */
  async loadSnippets(emailIds: Id[]): Promise<undefined> {
    if (emailIds.length === 0) return;
    const args = { emailIds, filter: this.query.filter, withMatches: true };
    const { list } = await this.store.connection
      .separateBatch()
      .call<{ list: SearchSnippet[] }>("SearchSnippet/get", args).result;
    for (const snippet of list) this.snippets.set(snippet.emailId, snippet);
  }

  /** Reloads the visible rows; other rows are reloaded when they scroll into view. */
  async refresh(): Promise<void> {
    this.generation += 1;
    this.freshPages.clear();
    const before = this.total.peek();
    await this.show(this.firstRow, this.lastRow);
    // New mail at the end may have begun another page.
    if (this.total.peek() !== before) await this.show(this.firstRow, this.lastRow);
  }

  /** Removes the rows whose emails have left the mailbox. */
  withdrawMoved(): void {
    if (this.total.value === null) return;
    const rows: { row: number; id: Id }[] = [];
    this.withdrawn = [...this.withdrawn, rows].slice(-REMOVALS_KEPT);
    // Responses in flight do not reflect the removal.
    this.generation += 1;
    for (let row = this.ids.length - 1; row >= 0; row -= 1) {
      const id = this.ids[row];
      if (id === undefined || this.isListed(id)) continue;
      this.ids.splice(row, 1);
      rows.unshift({ row, id });
    }
    this.total.value -= rows.length;
    this.store.revision.value += 1;
  }

  /** Restores the most recently removed rows, after their emails have moved back. */
  returnMoved(): void {
    if (this.total.value === null) return;
    this.generation += 1;
    const returned = (this.withdrawn.pop() ?? []).filter(({ id }) => this.isListed(id) && !this.ids.includes(id));
    for (const { row, id } of returned) this.ids.splice(row, 0, id);
    this.total.value += returned.length;
    this.store.revision.value += 1;
  }

  private isListed(id: Id): boolean {
    const { mailboxId, isByThread } = this.query;
    const email = this.store.email(id);
    if (mailboxId === null || !email) return true;
    const members = isByThread ? this.store.threadEmails(email.threadId) : [];
    return [email, ...members].some((member) => mailboxId in member.mailboxIds);
  }

  private async loadPage(page: number): Promise<void> {
    this.freshPages.add(page);
    const { generation } = this;
    try {
      await this.readPage(page, () => generation === this.generation);
      this.failure.value = null;
    } catch (error) {
      this.freshPages.delete(page);
      this.failure.value = error;
    }
  }

  /** True for the first rows of a visit to a large account. A count would make them wait for the server's index. */
  private defersCount(page: number): boolean {
    const { store } = this;
    if (page > 0 || this.total.peek() !== null || store.isShared || store.loadedEmails.length > 0) return false;
    return store.mailboxes.peek().reduce((sum, { totalEmails }) => sum + totalEmails, 0) >= LARGE_ACCOUNT_EMAILS;
  }

  private async readPage(page: number, isCurrent: () => boolean): Promise<void> {
    const { filter, isByThread, search, order = "newest" } = this.query;
    // Counting search results would make the server read all mail. One extra row shows whether there is another page.
    const isSearch = this.query.mailboxId === null;
    const isCounted = !isSearch && !this.defersCount(page);
    const batch = this.store.connection.batch(5);
    const query = batch.call<QueryResponse>("Email/query", {
      filter,
      sort: sortOf(order),
      collapseThreads: isByThread,
      position: page * PAGE_ROWS,
      limit: isCounted ? PAGE_ROWS : PAGE_ROWS + 1,
      calculateTotal: isCounted,
    });
    const emails = batch.call<GetResponse<EmailSummary>>("Email/get", {
      "#ids": query.at("/ids"),
      properties: SUMMARY_PROPERTIES,
    });
    const snippets = search
      ? batch.call<{ list: SearchSnippet[] }>("SearchSnippet/get", {
          "#emailIds": query.at("/ids"),
          filter,
          withMatches: true,
        })
      : null;
    const threads = batch.call<GetResponse<Thread>>("Thread/get", { "#ids": emails.at("/list/*/threadId") });
    const members = batch.call<GetResponse<EmailSummary>>("Email/get", {
      "#ids": threads.at("/list/*/emailIds"),
      properties: MEMBER_PROPERTIES,
    });
    const [found, rows] = [await query.result, await emails.result];
    // These are optional for a row, and very long conversations exceed the server's request limit.
    const [threadList, memberList, snippetList] = await Promise.all([
      threads.result.catch(() => null),
      members.result.catch(() => null),
      snippets?.result.catch(() => null),
    ]);
    if (!isCurrent()) return;
    if (memberList && threadList) {
      this.store.receiveThreads(threadList.list);
      this.store.receiveEmails(memberList.list);
    }
    this.store.receiveEmails(rows.list);
    // The offline cache has the newest mail, so in any other order its rows are not the first ones.
    if (!this.state && order !== "newest") this.ids = [];
    this.state = rows.state;
    this.isIndexing.value = found.isIndexing ?? false;
    for (const snippet of snippetList?.list ?? []) this.snippets.set(snippet.emailId, snippet);
    if (isCounted) this.hasMore = false;
    this.takeRows(page * PAGE_ROWS, found);
    if (!isCounted && !isSearch) setTimeout(() => void this.refresh(), COUNT_DELAY_MS);
    this.loadFiledMatches(found.ids).catch(() => {});
  }

  private takeRows(position: number, found: QueryResponse): void {
    const page = found.ids.slice(0, PAGE_ROWS);
    const ids = page.filter((id) => this.isListed(id));
    const total = (found.total ?? this.countFound(position, found.ids.length)) - (page.length - ids.length);
    if (this.ids.length < position) this.ids.length = position;
    this.ids.splice(position, PAGE_ROWS, ...ids);
    if (this.ids.length > total) this.ids.length = total;
    this.total.value = total;
    this.store.revision.value += 1;
  }

  /** Known number of rows, given that `count` rows were found from `position` on. */
  private countFound(position: number, count: number): number {
    const known = this.total.peek() ?? 0;
    if (count > PAGE_ROWS && known >= position + count) return known;
    this.hasMore = count > PAGE_ROWS;
    // An empty page may be far past the end.
    return count === 0 ? Math.min(known, position) : position + count;
  }
}
