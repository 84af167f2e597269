/** State of the signed-in client: navigation, selection, and the user's commands. */
import { batch, computed, effect, signal } from "@preact/signals";
import { failureReason } from "./failure-reason.ts";
import type { Connection } from "./jmap/connection.ts";
import { fetchAnswer, isSignedOut, SignedOut } from "./jmap/http.ts";
import { Canceled, newId, type Outbox } from "./jmap/outbox.ts";
import type {
  Email,
  EmailSummary,
  GetResponse,
  Id,
  Identity,
  Mailbox,
  MailboxRole,
  QueryResponse,
  SetResponse,
} from "./jmap/types.ts";
import { type EmailChange, type EmailChanges, patchOf, removalFrom } from "./mail/changes.ts";
import type { Composition } from "./mail/composition.ts";
import { Filters } from "./mail/filters.ts";
import { loadRows } from "./mail/list-rows.ts";
import { MessageList } from "./mail/message-list.ts";
import type { Rule } from "./mail/rule-script.ts";
import { parseSearch } from "./mail/search.ts";
import { settings } from "./mail/settings.ts";
import { MailStore } from "./mail/store.ts";
import { removeSnapshot, type Snapshot } from "./offline/snapshot.ts";
import { type Route, routeOf, showRoute } from "./route.ts";
import { formatCount, t } from "./texts/index.ts";

/** Duration of the undo window. */
const UNDO_MS = 10_000;

export interface Notice {
  text: string;
  undo: (() => void) | null;
}

export class App {
  readonly route = signal<Route>(routeOf(location.hash));
  readonly notice = signal<Notice | null>(null);
  readonly selection = signal<ReadonlySet<Id>>(new Set());
  /** Set while the rows of a selection are loaded. Commands have no targets until then. */
  readonly selecting = signal<AbortController | null>(null);
  readonly composition = signal<Composition | null>(null);
  readonly unreadOnly = signal(false);
  readonly identities = signal<Identity[]>([]);
  /** True while the "move to folder" menu is open. */
  readonly isMoving = signal(false);
  readonly isHelpOpen = signal(false);
  /** The rule that the rule editor was opened with. */
  readonly editedRule = signal<{ rule: Rule; isNew: boolean } | null>(null);
  /** The rules that the "apply to a folder" dialog was opened with. */
  readonly appliedRules = signal<Rule[] | null>(null);
  /** Work that would be lost on unload; the browser prompts before leaving the page. */
  readonly unsaved = new Set<object>();
  /** Forms with changes that would also be lost by opening another view. */
  readonly unsavedForms = new Set<object>();
  readonly store: MailStore;
  readonly filters: Filters;
  private readonly stopped = new AbortController();
  private noticeTimer: ReturnType<typeof setTimeout> | undefined;
  private syncing: Promise<void> | null = null;
  private syncAgain = false;
  private lastToggled: Id | null = null;

  /** The current folder; falls back to the inbox if the URL names a deleted one. */
  readonly mailbox = computed<Mailbox | undefined>(() => {
    const { mailbox } = this.route.value;
    const all = this.store.mailboxes.value;
    return all.find(({ id, role }) => id === mailbox || role === mailbox) ?? all.find(({ role }) => role === "inbox");
  });

  /** Changes with the folder, the search and the settings, but not when a message is opened. */
  private readonly listKey = computed(() => {
    const { search } = this.route.value;
    return JSON.stringify([
      search,
      search ? null : this.mailbox.value?.id,
      settings.value.isByThread,
      this.unreadOnly.value,
    ]);
  });

  readonly list = computed<MessageList | null>(() => {
    const [search, mailboxId, isByThread, unreadOnly] = JSON.parse(this.listKey.value);
    if (search) {
      const filter = parseSearch(search, this.store.mailboxes.peek());
      return new MessageList(this.store, { mailboxId: null, filter, isByThread: false, hasSnippets: true });
    }
    if (!mailboxId) return null;
    const filter = { inMailbox: mailboxId, ...(unreadOnly ? { notKeyword: "$seen" } : {}) };
    const list = new MessageList(this.store, { mailboxId, filter, isByThread, hasSnippets: false });
    const isInbox = this.store.mailboxes.peek().some(({ id, role }) => id === mailboxId && role === "inbox");
    if (this.snapshot && isInbox && !unreadOnly) list.seed(this.snapshot.inboxRows);
    return list;
  });

  constructor(
    readonly connection: Connection,
    private readonly outbox: Outbox,
    private readonly onSignedOut: () => void,
    private readonly snapshot: Snapshot | null,
  ) {
    this.store = new MailStore(connection, outbox, (error) => this.reportFailure(error), localStorage);
    this.store.onChanged = () => this.sync();
    this.filters = new Filters(this.store);
    if (!snapshot) return;
    this.store.restore(snapshot);
    this.identities.value = snapshot.identities;
  }

  /** Loads the initial view. Never rejects: the list displays its own errors. */
  async load(): Promise<void> {
    const mailboxes = this.store.refreshMailboxes().catch((error) => this.reportFailure(error));
    this.connection
      .call<GetResponse<Identity>>("Identity/get", { ids: null })
      .then(({ list }) => {
        this.identities.value = list;
      })
      .catch(() => {});
    // With folders cached from the last visit, a single request can fetch everything.
    if (!this.list.peek()) await mailboxes;
    await this.list.peek()?.show(0, 0);
  }

  /** Starts listening for events; returns the signal that aborts the listeners. */
  start(): AbortSignal {
    const { signal: stop } = this.stopped;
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
        this.lastToggled = null;
        this.selection.value = new Set();
      }),
      effect(() => {
        this.selection.value;
        this.selecting.peek()?.abort();
        this.selecting.value = null;
      }),
      effect(() => {
        if (isSignedOut.value) this.onSignedOut();
      }),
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

  async signOut(): Promise<void> {
    try {
      await this.composition.peek()?.save();
    } catch (error) {
      this.reportFailure(error);
      return;
    }
    await this.outbox.finish();
    // After single sign-on, the server names the page that signs the user out at the identity provider.
    const next: { location: string } | null = await fetchAnswer("/auth/logout", { method: "POST" })
      .then((response) => response.json())
      .catch(() => null);
    // Leave no account data on the screen or in browser storage.
    this.stop();
    this.store.forget();
    await removeSnapshot().catch(() => {});
    location.replace(next?.location ?? "./");
  }

  private followAddress(): void {
    this.route.value = routeOf(location.hash);
  }

  /** The address has already changed, so staying means putting it back. */
  private followHistory(): void {
    if (this.mayOpen(routeOf(location.hash).view)) this.followAddress();
    else showRoute(this.route.peek());
  }

  private mayOpen(view: Route["view"]): boolean {
    return view === this.route.peek().view || this.unsavedForms.size === 0 || confirm(t("discardChanges"));
  }

  go(change: Partial<Route>): void {
    if (change.view && !this.mayOpen(change.view)) return;
    showRoute({ ...this.route.peek(), ...change });
    this.followAddress();
  }

  openMailbox(mailbox: Id | MailboxRole): void {
    this.go({ view: "mail", mailbox, search: "", threadId: null });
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
          this.store.refreshMailboxes(),
          this.list.peek()?.refresh(),
          threadId && this.store.loadThread(threadId),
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
    if (!undo) return;
    this.notify(t("undone"));
    undo();
  }

  reportFailure(error: unknown): void {
    if (error instanceof Canceled || error instanceof SignedOut) return;
    this.notify(t("refused", { reason: failureReason(error) }));
  }

  /** Emails that a command applies to: those of the selected rows, or of the open conversation. */
  get targets(): EmailSummary[] {
    if (this.selecting.peek()) return [];
    const list = this.list.peek();
    const selected = [...this.selection.peek()].flatMap((id) => list?.rowEmails(id) ?? []);
    if (selected.length > 0) return selected;
    const { threadId, emailId } = this.route.peek();
    if (!threadId || !list) return [];
    const open = emailId && !list.query.isByThread ? this.store.email(emailId) : undefined;
    if (open) return [open];
    const row = list.rowOfThread(threadId);
    const id = list.idAt(row);
    return id ? list.rowEmails(id) : this.store.threadEmails(threadId);
  }

  changeEmails(emails: EmailSummary[], change: EmailChange, text: string | null = null): void {
    this.perform(new Map(emails.map((email) => [email.id, change])), text);
  }

  private perform(changes: EmailChanges, text: string | null): void {
    if (changes.size === 0) return;
    const inverse = this.store.inverseOf(changes);
    const origin = this.route.peek();
    const moves = [...changes.values()].some((change) => change.mailboxIds);
    batch(() => {
      const next = moves ? this.nextAfter([...changes.keys()]) : null;
      this.store.change(changes);
      if (moves) this.leaveMoved(next);
    });
    if (!text) return;
    this.notify(text, () => {
      batch(() => {
        this.store.change(inverse);
        this.returnMoved(origin);
      });
    });
  }

  /** The row to open next once these rows are removed. */
  private nextAfter(ids: Id[]): Id | null {
    const list = this.list.peek();
    const { threadId } = this.route.peek();
    if (!list || !threadId || !ids.some((id) => this.store.email(id)?.threadId === threadId)) return null;
    const row = list.rowOfThread(threadId);
    const gone = new Set(ids.map((id) => this.store.email(id)?.threadId));
    for (const step of [1, -1]) {
      for (let other = row + step; other >= 0; other += step) {
        const id = list.idAt(other);
        if (id === undefined) break;
        if (!gone.has(this.store.email(id)?.threadId)) return id;
      }
    }
    return "";
  }

  private leaveMoved(next: Id | null): void {
    this.list.peek()?.withdrawMoved();
    this.selection.value = new Set();
    if (next === null) return;
    const email = this.store.email(next);
    // On a small screen, return to the list instead.
    if (email && !isNarrow()) this.openEmail(email);
    else this.go({ threadId: null, emailId: null });
  }

  private returnMoved(origin: Route): void {
    this.list.peek()?.returnMoved();
    this.go(origin);
  }

  openEmail(email: EmailSummary): void {
    const isByThread = this.list.peek()?.query.isByThread;
    this.go({ view: "mail", threadId: email.threadId, emailId: isByThread ? null : email.id });
  }

  search(text: string): void {
    this.go({ view: "mail", search: text.trim(), threadId: null, emailId: null });
  }

  closeConversation(): void {
    this.isMoving.value = false;
    this.selection.value = new Set();
    this.go({ threadId: null, emailId: null });
  }

  /** The message that reply shortcuts apply to: the latest in the open conversation. */
  latestOpenEmail(): Email | undefined {
    const { threadId, emailId } = this.route.peek();
    if (emailId) return this.store.fullEmail(emailId);
    const emails = threadId ? this.store.threadEmails(threadId) : [];
    const latest = emails.findLast((email) => !email.keywords.$draft && this.isInConversation(email));
    return latest && this.store.fullEmail(latest.id);
  }

  selectOpen(): void {
    const { threadId, emailId } = this.route.peek();
    const list = this.list.peek();
    const id = emailId ?? (threadId && list?.idAt(list.rowOfThread(threadId)));
    if (id) this.toggleSelected(id);
  }

  startMoving(): void {
    this.isMoving.value = this.targets.length > 0;
  }

  isInConversation(email: EmailSummary): boolean {
    return this.store.isInConversation(email, this.list.peek()?.query.mailboxId ?? null);
  }

  /** Loads a conversation, marks it as read, and prefetches its neighbours. Returns the ids that were unread. */
  async openConversation(threadId: Id, emailId: Id | null): Promise<Id[]> {
    const { store } = this;
    if (store.threadEmails(threadId).length === 0) await store.loadThread(threadId);
    const emails = store.threadEmails(threadId).filter((email) => !emailId || email.id === emailId);
    // Prefetched mail is already displayed, and counts as read even if the user leaves immediately.
    if (!emails.every((email) => store.fullEmail(email.id))) {
      await store.loadFullEmails(emails.map((email) => email.id));
      if (this.route.peek().threadId !== threadId) return [];
    }
    const unread = emails.filter((email) => !email.keywords.$seen && this.isInConversation(email));
    this.changeEmails(unread, { keywords: { $seen: true } });
    this.fetchNeighbours(threadId);
    return unread.map((email) => email.id);
  }

  private fetchNeighbours(threadId: Id): void {
    const list = this.list.peek();
    const row = list?.rowOfThread(threadId) ?? -1;
    if (!list || row < 0) return;
    const ids = [row + 1, row + 2, row - 1].flatMap((other) => list.idAt(other) ?? []);
    const emails = ids.flatMap((id) => list.rowEmails(id).map((email) => email.id));
    this.store.loadFullEmails(emails).catch(() => {});
  }

  /** Opens the row before or after the open one. */
  openNeighbour(step: 1 | -1): void {
    const list = this.list.peek();
    if (!list) return;
    const { threadId, emailId } = this.route.peek();
    const row = emailId ? list.rowOf(emailId) : threadId ? list.rowOfThread(threadId) : -1;
    const id = list.idAt(row < 0 ? 0 : row + step);
    const email = id && this.store.email(id);
    if (email) this.openEmail(email);
  }

  private moveToRole(role: MailboxRole, text: string, emails: EmailSummary[]): void {
    const mailbox = this.store.mailboxByRole(role);
    if (mailbox) this.move(mailbox, text, emails);
    else {
      this.store.roleMailbox(role).then(
        (made) => this.move(made, text, emails),
        (error) => this.reportFailure(error),
      );
    }
  }

  move(mailbox: Mailbox, text: string, emails = this.targets): void {
    const source = this.list.peek()?.query.mailboxId;
    const changes: EmailChanges = new Map();
    for (const email of emails) {
      // In a folder view, mail leaves only that folder; a search result leaves all its folders.
      const left = source && source in email.mailboxIds ? [source] : Object.keys(email.mailboxIds);
      const mailboxIds = Object.fromEntries(left.map((id) => [id, false]));
      if (left.some((id) => id !== mailbox.id))
        changes.set(email.id, { mailboxIds: { ...mailboxIds, [mailbox.id]: true } });
    }
    this.perform(changes, text);
  }

  archive(emails = this.targets): void {
    this.moveToRole("archive", t("archived"), emails);
  }

  delete(emails = this.targets): void {
    const trash = this.store.mailboxByRole("trash");
    const isShown = trash?.id === this.list.peek()?.query.mailboxId;
    const isGarbage = ({ mailboxIds }: EmailSummary) =>
      trash !== undefined && trash.id in mailboxIds && (isShown || Object.keys(mailboxIds).length === 1);
    if (!trash || emails.length === 0 || !emails.every(isGarbage)) this.moveToRole("trash", t("deleted"), emails);
    else if (this.selection.peek().size === 0) this.destroy(emails, trash);
    else {
      // Selected rows may be out of view, and another client may have moved their mail out of the trash.
      this.store.readPlaces(emails.map((email) => email.id)).then(
        (found) => this.destroy(found.filter(isGarbage), trash),
        (error) => this.reportFailure(error),
      );
    }
  }

  private destroy(emails: EmailSummary[], trash: Mailbox): void {
    const { destroyed, leaving } = removalFrom(trash.id, emails);
    const inverse = this.store.inverseOf(leaving);
    const origin = this.route.peek();
    const outboxId = newId();
    const next = this.nextAfter(emails.map((email) => email.id));
    if (destroyed.length > 0) this.store.destroy(destroyed, UNDO_MS, outboxId);
    if (leaving.size > 0) this.store.change(leaving);
    this.leaveMoved(next);
    this.notify(t("deletedForever"), () => {
      this.outbox.cancel(outboxId);
      if (inverse.size > 0) this.store.change(inverse);
      // The store rolls the change back once the outbox has notified it.
      queueMicrotask(() => this.returnMoved(origin));
    });
  }

  /** Permanently deletes all mail in a folder. This may be too large to undo, so the user confirms first. */
  async emptyMailbox(mailbox: Mailbox): Promise<void> {
    if (!confirm(t("emptyConfirm", { count: formatCount(mailbox.totalEmails) }))) return;
    const { maxObjectsInGet, maxObjectsInSet } = this.connection.limits;
    const limit = Math.min(maxObjectsInGet, maxObjectsInSet);
    for (;;) {
      const batch = this.connection.batch(2);
      const query = batch.call<QueryResponse>("Email/query", { filter: { inMailbox: mailbox.id }, limit });
      const args = { "#ids": query.at("/ids"), properties: ["mailboxIds"] };
      const { list } = await batch.call<GetResponse<EmailSummary>>("Email/get", args).result;
      if (list.length === 0) break;
      const { destroyed: destroy, leaving } = removalFrom(mailbox.id, list);
      const update = Object.fromEntries([...leaving].map(([id, change]) => [id, patchOf(change)]));
      const [response] = await this.outbox.send((set) => set.call("Email/set", { destroy, update }));
      const { destroyed, updated } = (response?.[1] ?? {}) as Partial<SetResponse<Email>>;
      if (!destroyed?.length && !Object.keys(updated ?? {}).length) break;
    }
    this.closeConversation();
    await this.sync();
    this.notify(t("deletedForever"));
  }

  junk(emails = this.targets): void {
    const isJunk = this.mailbox.peek()?.role === "junk" && !this.route.peek().search;
    if (isJunk) this.moveToRole("inbox", t("moved", { folder: t("inbox") }), emails);
    else this.moveToRole("junk", t("junked"), emails);
  }

  toggleStar(emails = this.targets): void {
    const isFlagged = emails.some((email) => email.keywords.$flagged);
    // Starring a conversation flags its latest message; unstarring clears the flag on all messages.
    const changed = isFlagged ? emails.filter((email) => email.keywords.$flagged) : latestOfThreads(emails);
    this.changeEmails(changed, { keywords: { $flagged: !isFlagged } });
  }

  markRead(isRead: boolean, emails = this.targets): void {
    const changed = emails.filter((email) => isRead !== "$seen" in email.keywords);
    this.changeEmails(isRead ? changed : latestOfThreads(changed), { keywords: { $seen: isRead } });
  }

  toggleSelected(id: Id): void {
    const selection = new Set(this.selection.peek());
    if (!selection.delete(id)) selection.add(id);
    this.selection.value = selection;
    this.lastToggled = id;
  }

  /** Selects the rows from the last selected row to this one. */
  selectUpTo(id: Id): void {
    void this.selectRows([this.lastToggled ?? id, id]);
  }

  /** Adds the rows between two rows to the selection, loaded or not; all rows if `ends` is null. */
  async selectRows(ends: Id[] | null): Promise<void> {
    const list = this.list.peek();
    if (!list) return;
    const abort = new AbortController();
    this.selecting.peek()?.abort();
    this.selecting.value = abort;
    try {
      const ids = list.loadedRange(ends) ?? (await loadRows(this.store, list.query, ends, abort.signal));
      if (!abort.signal.aborted) this.selection.value = new Set([...this.selection.peek(), ...ids]);
    } catch (error) {
      if (abort.signal.aborted) return;
      this.selecting.value = null;
      this.reportFailure(error);
    }
  }

  /** Opens the composer; a message that was already open is kept as a draft. */
  write(composition: Composition): void {
    const before = this.composition.peek();
    this.composition.value = composition;
    if (before) this.keepDraft(before);
  }

  /** Saves a message whose composer was closed. If the server refuses it, it reopens once no other composer is open. */
  keepDraft(composition: Composition): void {
    composition.save().catch((error) => {
      this.reportFailure(error);
      const end = effect(() => {
        if (this.composition.value) return;
        queueMicrotask(() => {
          if (this.composition.peek()) return;
          end();
          this.composition.value = composition;
        });
      });
    });
  }
}

function latestOfThreads(emails: EmailSummary[]): EmailSummary[] {
  return [...new Map(emails.map((email) => [email.threadId, email])).values()];
}

export function isNarrow(): boolean {
  return matchMedia("(max-width: 760px)").matches;
}
