/** State of the signed-in client: navigation, notices and questions. The entry point for commands. */

import { computed, effect, signal } from "@preact/signals";
import { BulkJobs } from "./bulk-jobs.ts";
import { Commands, UNDO_MS } from "./commands.ts";
import { failureReason } from "./failure-reason.ts";
import { type Connection, MethodError } from "./jmap/connection.ts";
import { isSignedOut, SignedOut } from "./jmap/http.ts";
import { Canceled, type Outbox } from "./jmap/outbox.ts";
import { NO_STORAGE, readStored } from "./jmap/storage.ts";
import type {
  Email,
  EmailSummary,
  GetResponse,
  Id,
  Identity,
  Mailbox,
  MailboxRole,
  StateChange,
} from "./jmap/types.ts";
import type { EmailChange } from "./mail/changes.ts";
import { Filters } from "./mail/filters.ts";
import { definitions, definitionsKey } from "./mail/labels.ts";
import { MergedList } from "./mail/merged-list.ts";
import { MessageList, type Rows } from "./mail/message-list.ts";
import type { Rule } from "./mail/rule-script.ts";
import { settings } from "./mail/settings.ts";
import { SharedAccounts } from "./mail/shared-accounts.ts";
import type { SortOrder } from "./mail/sort-order.ts";
import { MailStore } from "./mail/store.ts";
import type { Snapshot } from "./offline/snapshot.ts";
import { hashOf, type Route, routeOf, STARRED, START, showRoute } from "./route.ts";
import { Selection } from "./selection.ts";
import { vault } from "./session/vault.ts";
import { t } from "./texts/index.ts";
import { lazyChunk } from "./ui/lazy-loader.ts";

export interface Question {
  title: string;
  text: string;
  /** Label of the button that confirms. */
  action: string;
  /** A line of text, or a choice if it has options. */
  field?: { label: string; value: string; options?: [value: string, label: string][] };
}

export interface Notice {
  text: string;
  undo: (() => void) | null;
}

export class App {
  readonly route = signal<Route>(routeOf(location.hash));
  readonly notice = signal<Notice | null>(null);
  readonly asking = signal<{ question: Question; answer: (text: string | null) => void } | null>(null);
  readonly unreadOnly = signal(false);
  /** Not stored, because a search can stop early only if it is sorted by date. */
  readonly searchOrder = signal<SortOrder>("newest");
  readonly identities = signal<Identity[]>([]);
  /** What the "move to folder" menu is open for. */
  readonly moving = signal<"selection" | "conversation" | null>(null);
  readonly isHelpOpen = signal(false);
  /** The rule that the rule editor was opened with. */
  readonly editedRule = signal<{ rule: Rule; isNew: boolean } | null>(null);
  /** The rules that the "apply to a folder" dialog was opened with. */
  readonly appliedRules = signal<Rule[] | null>(null);
  /** Work that would be lost on unload; the browser prompts before leaving the page. */
  readonly unsaved = new Set<object>();
  /** Forms with changes that would also be lost by opening another view. */
  readonly unsavedForms = new Set<object>();
  /** The user's own account. */
  readonly store: MailStore;
  readonly shared: SharedAccounts;
  readonly filters: Filters;
  readonly selection: Selection;
  readonly commands = new Commands(this);
  readonly jobs = new BulkJobs(this);
  /** The row at the top of each list that was scrolled, by its search or mailbox id. */
  readonly scrolledRows = new Map<string, number>();
  private readonly stopped = new AbortController();
  private noticeTimer: ReturnType<typeof setTimeout> | undefined;
  private syncing: Promise<void> | null = null;
  private syncAgain = false;
  /** The account that was shown before the search. */
  private searchOrigin: Id | null = null;

  private readonly shownStore = computed(() => this.shared.byId(this.route.value.account) ?? this.store);

  /** The current folder. In the user's own account, falls back to the inbox if the URL names a deleted one. */
  readonly mailbox = computed<Mailbox | undefined>(() => {
    const { mailbox } = this.route.value;
    const { shown } = this;
    const named = shown.mailboxes.value.find(({ id, role }) => id === mailbox || role === mailbox);
    return named ?? (shown.isShared ? undefined : shown.mailboxByRole("inbox"));
  });

  readonly order = computed<SortOrder>(() => {
    if (this.route.value.search) return this.searchOrder.value;
    const { order } = settings.value;
    return order === "from" && this.isOutgoing ? "to" : order;
  });

  /** Changes with the folder, the search and the settings, but not when a message is opened. */
  private readonly listKey = computed(() => {
    const { shown } = this;
    // A search refers to folders, and those of a shared account are not cached.
    const search = shown.isShared && shown.mailboxes.value.length === 0 ? "" : this.route.value.search;
    const id = search ? null : this.mailbox.value?.id;
    const after = this.jobs.emptied.value.findLast(
      ({ store, mailboxId }) => store === shown && mailboxId === id,
    )?.after;
    const { accountId } = shown.connection;
    return JSON.stringify([
      search,
      id,
      settings.value.isByThread,
      this.unreadOnly.value,
      after,
      this.order.value,
      accountId,
    ]);
  });

  /** Stays the same when a result of another account is opened. */
  private readonly searchKey = computed(() => {
    const { search } = this.route.value;
    const shared = this.shared.stores.value;
    const stores = !search ? [] : search === STARRED ? [this.shown] : [this.store, ...shared];
    const ready = stores.filter((store) => store.mailboxes.value.length > 0);
    const senders = /\bme\b/i.test(search) ? this.identities.value.map(({ email }) => email) : [];
    const own = new Set([this.connection.session.username, ...senders]);
    for (const { connection } of shared) own.delete(connection.accountName);
    return JSON.stringify([search, ready.map(({ connection }) => connection.accountId), [...own]]);
  });

  private readonly isSearchByThread = computed(() => {
    const { search } = this.route.value;
    return search !== "" && search !== STARRED && settings.value.isByThread;
  });

  /** The search results of each account; none until the parser has loaded. */
  readonly results = computed(() => {
    const [search, accounts, own]: [string, Id[], string[]] = JSON.parse(this.searchKey.value);
    const Query = search && lazyChunk.value?.Query;
    if (!Query) return [];
    const isByThread = this.isSearchByThread.value;
    const order = this.searchOrder.value;
    return [this.store, ...this.shared.stores.peek()]
      .filter(({ connection }) => accounts.includes(connection.accountId))
      .map((store) => {
        const query = new Query(search, store.mailboxes.peek(), own);
        return new MessageList(store, { mailboxId: null, filter: query.filter, isByThread, order, search: query });
      });
  });

  /** Null unless a search covers several accounts. */
  readonly merged = computed(() => (this.results.value.length > 1 ? new MergedList(this.results.value) : null));

  /** The rows of the shown account, to which the selection and all commands apply. */
  readonly list = computed<MessageList | null>(() => {
    const [search, mailboxId, isByThread, unreadOnly, after, order] = JSON.parse(this.listKey.value);
    const store = this.shown;
    if (search) return this.results.value.find((list) => list.store === store) ?? null;
    if (!mailboxId) return null;
    const filter = { inMailbox: mailboxId, ...(unreadOnly && { notKeyword: "$seen" }), ...(after && { after }) };
    const list = new MessageList(store, { mailboxId, filter, isByThread, order });
    const isInbox = store.mailboxes.peek().some(({ id, role }) => id === mailboxId && role === "inbox");
    if (after) list.seed([]);
    else if (this.snapshot && isInbox && !store.isShared && !unreadOnly) list.seed(this.snapshot.inboxRows);
    return list;
  });

  constructor(
    readonly connection: Connection,
    private readonly outbox: Outbox,
    private readonly onSignedOut: () => void,
    private readonly snapshot: Snapshot | null,
  ) {
    const open = (account: Connection) => {
      const storage = account === connection ? vault : NO_STORAGE;
      const store = new MailStore(account, outbox, (error) => this.reportFailure(error), storage);
      store.onChanged = () => this.sync();
      return store;
    };
    definitions.value = readStored(vault, definitionsKey(connection.accountId), []);
    this.store = open(connection);
    this.shared = new SharedAccounts(connection.session, open, (revoked) => {
      void this.loadIdentities();
      if (revoked.length > 0) this.notify(t("shareEnded", { name: revoked.join(", ") }));
    });
    this.filters = new Filters(this.store);
    this.selection = new Selection(this.list, (error) => this.reportFailure(error));
    if (!snapshot) return;
    this.store.restore(snapshot);
    this.identities.value = snapshot.identities;
  }

  /** The account whose mail is in the list and the reading pane. */
  get shown(): MailStore {
    return this.shownStore.value;
  }

  /** True in a folder whose rows show their recipients. */
  get isOutgoing(): boolean {
    return ["sent", "drafts", "scheduled"].includes(this.mailbox.value?.role ?? "") && !this.route.value.search;
  }

  get rows(): Rows | null {
    return this.merged.value ?? this.list.value;
  }

  /** The open email, if it is shown without its conversation. */
  get singleEmailId(): Id | null {
    return this.isSearchByThread.value ? null : this.route.value.emailId;
  }

  /** Position of the open conversation among the rows, or -1. */
  get openRow(): number {
    const { threadId } = this.route.value;
    const list = this.list.peek();
    const id = this.singleEmailId ?? (threadId && list?.idAt(list.rowOfThread(threadId)));
    return id && this.rows ? this.rows.rowOf(id, this.shown) : -1;
  }

  /** Loads the initial view. Never rejects: the list displays its own errors. */
  async load(): Promise<void> {
    const mailboxes = this.refreshMailboxes().catch((error) => this.reportFailure(error));
    void this.loadIdentities();
    // With folders cached from the last visit, a single request can fetch everything.
    if (!this.list.peek()) await mailboxes;
    await this.list.peek()?.show(0, 0);
  }

  private refreshMailboxes(): Promise<unknown> {
    return Promise.all([this.store.refreshMailboxes(), this.shown.isShared && this.shown.refreshMailboxes()]);
  }

  /** The identities for a new message, which cannot be sent without one. Loads them if none is known yet. */
  async requireIdentities(): Promise<Identity[]> {
    if (this.identities.peek().length === 0) await this.loadIdentities();
    return this.identities.peek();
  }

  loadIdentities(): Promise<void> {
    return this.connection
      .call<GetResponse<Identity>>("Identity/get", { ids: null })
      .then(({ list }) => {
        this.identities.value = list;
      })
      .catch(() => {});
  }

  /** Starts listening for events; returns the signal that aborts the listeners. */
  start(): AbortSignal {
    const { signal: stop } = this.stopped;
    // The URL may have changed while the first rows were loading.
    this.followAddress();
    addEventListener("popstate", () => this.followHistory(), { signal: stop });
    addEventListener("pagehide", () => this.outbox.flush(), { signal: stop });
    addEventListener(
      "beforeunload",
      (event) => this.unsaved.size + this.unsavedForms.size > 0 && event.preventDefault(),
      { signal: stop },
    );
    const ends = [
      effect(() => {
        this.listKey.value;
        this.selection.clear();
      }),
      effect(() => {
        if (isSignedOut.value) this.onSignedOut();
      }),
      effect(() => {
        this.shown;
        this.scrolledRows.clear();
      }),
      effect(() => this.shared.followSession()),
      effect(() => this.leaveUnshared()),
      this.filters.followRenames((error) => this.notify(t("rulesNotUpdated", { reason: failureReason(error) }))),
    ];
    stop.addEventListener("abort", () => ends.map((end) => end()));
    return stop;
  }

  get isStopped(): boolean {
    return this.stopped.signal.aborted;
  }

  stop(): void {
    this.stopped.abort();
    this.outbox.close();
  }

  /** Gets all pending changes to the server. Resolves to false if a message was refused. */
  async settle(): Promise<boolean> {
    const isAccepted = (await lazyChunk.peek()?.composersOf(this).settle()) ?? true;
    await this.outbox.finish();
    return isAccepted;
  }

  /** Applies a pushed change to the accounts that are not shown; null means that changes may have been missed. */
  followShared(change: StateChange | null): void {
    this.shared.refresh(change && Object.keys(change.changed));
    void this.merged
      .peek()
      ?.refresh(({ store }) => store !== this.shown && (!change || store.connection.accountId in change.changed));
    if (!change) this.store.refreshGrants().catch(() => {});
  }

  /** Returns to the inbox from an account or a folder that is no longer shared. */
  private leaveUnshared(): void {
    const { account, search } = this.route.value;
    if (!account) return;
    const { isShared, mailboxes, mailboxState } = this.shown;
    const isLoading = mailboxes.value.length === 0 && !mailboxState;
    if (isShared && (isLoading || this.mailbox.value || (search && mailboxes.value.length > 0))) return;
    history.replaceState(null, "", hashOf(START));
    this.moving.value = null;
    this.followAddress();
    this.notify(t("shareGone"));
  }

  private followAddress(): void {
    this.route.value = routeOf(location.hash);
  }

  private followHistory(): void {
    const wanted = routeOf(location.hash);
    if (this.mayOpen(wanted.view)) this.followAddress();
    else {
      // The address has already changed, so staying means putting it back.
      showRoute(this.route.peek());
      this.go(wanted);
    }
  }

  private mayOpen(view: Route["view"]): boolean {
    return view === this.route.peek().view || this.unsavedForms.size === 0;
  }

  go(change: Partial<Route>): void {
    const show = () => {
      showRoute({ ...this.route.peek(), ...change });
      this.followAddress();
    };
    if (!change.view || this.mayOpen(change.view)) show();
    else void this.confirm(t("discardTitle"), t("discardChanges")).then((isConfirmed) => isConfirmed && show());
  }

  openMailbox(mailbox: Id | MailboxRole, account: Id | null = null): void {
    this.go({ view: "mail", account, mailbox, search: "", threadId: null });
  }

  /** Reloads everything in view. Calls made during a sync are coalesced into one more sync. */
  sync(): Promise<void> {
    if (this.syncing) {
      this.syncAgain = true;
      return this.syncing;
    }
    const run = async () => {
      do {
        // Query results do not reflect pending changes yet.
        await this.outbox.idle(true);
        this.syncAgain = false;
        const { threadId } = this.route.peek();
        await Promise.all([
          this.refreshMailboxes(),
          this.list.peek()?.refresh(),
          threadId && this.shown.loadThread(threadId),
        ]);
      } while (this.syncAgain);
    };
    this.syncing = run().finally(() => {
      this.syncing = null;
    });
    return this.syncing;
  }

  notify(text: string, undo: (() => void) | null = null): void {
    clearTimeout(this.noticeTimer);
    const notice = { text, undo };
    this.notice.value = notice;
    this.noticeTimer = setTimeout(() => this.dismiss(notice), UNDO_MS);
  }

  dismiss(notice = this.notice.peek()): void {
    if (this.notice.peek() === notice) this.notice.value = null;
  }

  undo(): void {
    const undo = this.notice.peek()?.undo;
    if (undo) this.notify(t("undone"));
    (undo ?? this.jobs.progress.peek()?.undo)?.();
  }

  /** Opens a dialog. Resolves with the text of its field, or with null if it is canceled. */
  ask(question: Question): Promise<string | null> {
    this.asking.peek()?.answer(null);
    return new Promise((resolve) => {
      const answer = (text: string | null) => {
        if (this.asking.peek()?.question === question) this.asking.value = null;
        resolve(text);
      };
      this.asking.value = { question, answer };
    });
  }

  async confirm(action: string, text: string): Promise<boolean> {
    return (await this.ask({ title: action, text, action })) !== null;
  }

  reportFailure(error: unknown): void {
    if (error instanceof Canceled || error instanceof SignedOut) return;
    const isUnshared = error instanceof MethodError && error.type === "accountNotFound";
    this.notify(isUnshared ? t("shareGone") : t("refused", { reason: failureReason(error) }));
  }

  /** Loaded emails that a command applies to: those of the selected rows, or of the open conversation. */
  get targets(): EmailSummary[] {
    if (this.selection.loading.peek()) return [];
    return this.selection.isEmpty ? this.openEmails : this.selection.emails;
  }

  /** Emails that a command on the open conversation applies to. */
  get openEmails(): EmailSummary[] {
    const list = this.list.peek();
    const { threadId, emailId } = this.route.peek();
    if (!threadId || !list) return [];
    const open = emailId && !list.query.isByThread ? this.shown.email(emailId) : undefined;
    if (open) return [open];
    const row = list.rowOfThread(threadId);
    // The conversation may have no row: a list of unread mail drops it once it is open.
    const id = list.idAt(row) ?? emailId ?? this.shown.threadEmails(threadId).at(-1)?.id;
    return id ? list.rowEmails(id) : [];
  }

  changeEmails(emails: EmailSummary[], change: EmailChange, text: string | null = null): void {
    this.commands.change(emails, change, text);
  }

  archive(emails?: EmailSummary[]): void {
    this.commands.move("archive", t("archived"), emails);
  }

  delete(emails?: EmailSummary[]): void {
    this.commands.delete(emails);
  }

  junk(emails?: EmailSummary[]): void {
    this.commands.junk(emails);
  }

  toggleStar(emails?: EmailSummary[]): void {
    this.commands.toggleStar(emails);
  }

  markRead(isRead: boolean, emails?: EmailSummary[]): void {
    this.commands.markRead(isRead, emails);
  }

  openEmail(email: EmailSummary, store = this.shown): void {
    const isByThread = !this.route.peek().search && this.list.peek()?.query.isByThread;
    this.go({ view: "mail", account: store.sharedId, threadId: email.threadId, emailId: isByThread ? null : email.id });
  }

  /** Makes commands apply to the search results of this account. */
  showAccount(store: MailStore): void {
    if (store !== this.shown) this.go({ account: store.sharedId, threadId: null, emailId: null });
  }

  /** Selects all rows of one account: the shown one, or that of the first row if it has none. */
  selectAll(): void {
    if (!this.list.peek()?.total.peek()) this.showAccount(this.rows?.at(0)?.list.store ?? this.shown);
    this.selection.selectAll();
  }

  /** Starts a search, or ends it if `text` is empty. */
  search(text: string, account = this.route.peek().account): void {
    const [search, before] = [text.trim(), this.route.peek()];
    this.scrolledRows.delete(search);
    if (!before.search || account !== before.account) this.searchOrigin = account;
    if (search || !before.search) this.go({ view: "mail", account, search, threadId: null, emailId: null });
    else {
      const store = this.shared.byId(this.searchOrigin) ?? this.store;
      // A search ends in the inbox, which may not be shared.
      const other = store.mailboxByRole("inbox") ? undefined : store.mailboxes.peek()[0];
      this.openMailbox(other?.id ?? "inbox", store.sharedId);
    }
  }

  closeConversation(): void {
    this.moving.value = null;
    this.selection.clear();
    this.go({ threadId: null, emailId: null });
  }

  /** The message that reply shortcuts apply to: the latest in the open conversation. */
  latestOpenEmail(): Email | undefined {
    const { threadId } = this.route.peek();
    if (this.singleEmailId) return this.shown.fullEmail(this.singleEmailId);
    const emails = threadId ? this.shown.threadEmails(threadId) : [];
    const latest = emails.findLast((email) => !email.keywords.$draft && this.isInConversation(email));
    return latest && this.shown.fullEmail(latest.id);
  }

  selectOpen(): void {
    const { threadId } = this.route.peek();
    const list = this.list.peek();
    const id = this.singleEmailId ?? (threadId && list?.idAt(list.rowOfThread(threadId)));
    if (id) this.selection.toggle(id);
  }

  startMoving(): void {
    if (!this.selection.isEmpty) this.moving.value = "selection";
    else if (this.targets.length > 0) this.moving.value = "conversation";
  }

  isInConversation(email: EmailSummary): boolean {
    return this.shown.isInConversation(email, this.list.peek()?.mailboxOf(this.route.peek().emailId ?? "") ?? null);
  }

  /** Loads a conversation, marks it as read, and prefetches its neighbours. Returns the ids that were unread. */
  async openConversation(threadId: Id, emailId: Id | null): Promise<Id[]> {
    const store = this.shown;
    if (store.threadEmails(threadId).length === 0) await store.loadThread(threadId);
    const emails = store.threadEmails(threadId).filter((email) => !emailId || email.id === emailId);
    // Prefetched mail is already displayed, and counts as read even if the user leaves immediately.
    if (!emails.every((email) => store.fullEmail(email.id))) {
      await store.loadFullEmails(emails.map((email) => email.id));
      if (this.route.peek().threadId !== threadId) return [];
    }
    if (store !== this.shown) return [];
    const unread = emails.filter((email) => !email.keywords.$seen && this.isInConversation(email));
    if (store.may("maySetSeen", unread)) this.changeEmails(unread, { keywords: { $seen: true } });
    this.fetchNeighbours(threadId);
    return unread.map((email) => email.id);
  }

  private fetchNeighbours(threadId: Id): void {
    const list = this.list.peek();
    const row = list?.rowOfThread(threadId) ?? -1;
    if (!list || row < 0) return;
    const ids = [row + 1, row + 2, row - 1].flatMap((other) => list.idAt(other) ?? []);
    const emails = ids.flatMap((id) => list.rowEmails(id).map((email) => email.id));
    this.shown.loadFullEmails(emails).catch(() => {});
  }

  /** Opens the row before or after the open one. */
  openNeighbour(step: 1 | -1): void {
    const { openRow } = this;
    const row = this.rows?.at(openRow < 0 ? 0 : openRow + step);
    if (row) this.openEmail(row.email, row.list.store);
  }
}
