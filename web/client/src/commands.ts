/**
 * The user's commands on mail. Loaded emails change at once, with undo; the rest of a whole list follows in a job.
 * A command without `emails` applies to the selection, or else to the open conversation.
 */

import { batch } from "@preact/signals";
import type { App } from "./app.ts";
import type { EmptiedFolder } from "./bulk-jobs.ts";
import { newId } from "./jmap/outbox.ts";
import type { EmailSummary, Id, Mailbox, MailboxRole } from "./jmap/types.ts";
import { changedSince, type EmailState, type Plan, queryExisting } from "./mail/bulk-change.ts";
import { type EmailChange, type EmailChanges, type NameChanges, removalFrom } from "./mail/changes.ts";
import type { MailStore } from "./mail/store.ts";
import type { Route } from "./route.ts";
import type { BulkTargets } from "./selection.ts";
import { t } from "./texts/index.ts";
import { isNarrow } from "./ui/layout.ts";
import { lazyChunk, requireLazyChunk } from "./ui/lazy-loader.ts";
import { BURST_MS, UndoBurst } from "./undo-burst.ts";

/** Duration of the undo window. */
export const UNDO_MS = 10_000;

type ChangePlan = (email: EmailState) => EmailChange | null;

/** A right that a command needs, or the role of the folder that it moves mail to. */
export type Need = "maySetSeen" | "maySetKeywords" | "mayRemoveItems" | MailboxRole;

interface Targets {
  emails: EmailSummary[];
  bulk: (BulkTargets & { emptied?: EmptiedFolder | undefined }) | null;
}

export class Commands {
  constructor(
    private readonly app: App,
    readonly burst = new UndoBurst(app),
    private readonly single?: EmailSummary,
  ) {}

  /** Commands for one message of the open conversation, which may be in another folder than the list's. */
  forMessage(email: EmailSummary): Commands {
    return new Commands(this.app, this.burst, email);
  }

  /** The folder that mail is moved out of; null means all of its folders. */
  private get source(): Id | null {
    const listed = this.app.list.peek()?.sourceId ?? null;
    const places = Object.keys(this.single?.mailboxIds ?? {});
    if (!this.single || (listed && places.includes(listed))) return listed;
    return places.length > 1 ? null : (places[0] ?? null);
  }

  /** The trash, if deleting is permanent. Only its list destroys mail: in any other, a deleted row may stay, and be deleted again. */
  get finalTrash(): Mailbox | undefined {
    const trash = this.app.shown.mailboxByRole("trash");
    const query = this.app.list.peek()?.query;
    const isListed = trash && (trash.id === query?.mailboxId || query?.search?.isConfinedTo(trash.id));
    return isListed && (!this.single || trash.id in this.single.mailboxIds) ? trash : undefined;
  }

  /** False if the owner of a shared account does not allow it. */
  may(need: Need, emails?: EmailSummary[], shown = this.app.shown): boolean {
    if (!shown.isShared) return true;
    const targets = emails ?? this.app.targets;
    if (need === "maySetSeen" || need === "maySetKeywords") return shown.may(need, targets);
    const { source } = this;
    const mayRemove = source ? shown.mayIn("mayRemoveItems", source) : shown.may("mayRemoveItems", targets);
    return mayRemove && (need === "mayRemoveItems" || shown.mayIn("mayAddItems", shown.mailboxByRole(need)?.id ?? ""));
  }

  /** True if {@link file} can put the listed mail into this folder. */
  accepts(store: MailStore, { id, role }: Mailbox, emails?: EmailSummary[]): boolean {
    if (role === "drafts" || role === "scheduled" || !store.mayIn("mayAddItems", id)) return false;
    if (store !== this.app.shown) return true;
    return id !== this.source && this.may("mayRemoveItems", emails);
  }

  /** Moves mail to a folder of any account. Mail that may not be removed is copied. */
  file(store: MailStore, mailbox: Mailbox, folder: string, emails?: EmailSummary[], isCopy = false): void {
    const isMove = !isCopy && this.may("mayRemoveItems", emails);
    if (store === this.app.shown) this.move(mailbox, t("moved", { folder }), emails);
    else {
      const targets = this.targets(emails);
      if (isMove) targets.emails = this.withoutOwnReplies(targets.emails);
      this.transfer(store, mailbox, isMove, t(isMove ? "moved" : "copied", { folder }), targets);
    }
  }

  change(emails: EmailSummary[], change: EmailChange, text: string | null): void {
    this.perform({ emails, bulk: null }, () => change, text);
  }

  move(destination: Mailbox | MailboxRole, text: string, emails?: EmailSummary[]): void {
    const { app } = this;
    if (this.refuses(typeof destination === "string" ? destination : "mayRemoveItems", emails)) return;
    const targets = this.targets(emails);
    const { source } = this;
    const isEmptied = source && !app.route.peek().search && app.selection.isAll && !app.unreadOnly.peek();
    const moveTo = ({ id, role }: Mailbox) => {
      if (id === source) return;
      targets.emails = this.withoutOwnReplies(targets.emails, role === "trash");
      if (targets.bulk && isEmptied) targets.bulk.emptied = this.emptied(source);
      const plan: ChangePlan = ({ mailboxIds }) => {
        // In a folder view, mail leaves only that folder; a search result leaves all its folders.
        const left = source && source in mailboxIds ? [source] : Object.keys(mailboxIds);
        if (left.every((other) => other === id)) return null;
        return { mailboxIds: { ...Object.fromEntries(left.map((other) => [other, false])), [id]: true } };
      };
      this.perform(targets, plan, text, true);
    };
    const known = typeof destination === "string" ? app.shown.mailboxByRole(destination) : destination;
    if (known) moveTo(known);
    else this.withOwnMailbox(destination as MailboxRole, moveTo);
  }

  delete(given?: EmailSummary[]): void {
    const { app } = this;
    if (this.refuses("mayRemoveItems", given)) return;
    const store = app.shown;
    const { emails, bulk } = this.targets(given);
    const moved = { emails: this.withoutOwnReplies(emails, true), bulk };
    if (!store.isShared) lazyChunk.peek()?.offerToCancel(app, moved.emails);
    const trash = this.finalTrash;
    if (!trash) {
      if (this.may("trash", given)) this.move("trash", t("deleted"), given);
      else this.withOwnMailbox("trash", (own) => this.transfer(app.store, own, true, t("deletedToOwn"), moved));
      return;
    }
    const isGarbage = ({ mailboxIds }: EmailState) => trash.id in mailboxIds;
    if (bulk) {
      const includes = (email: EmailState) => bulk.includes(email) && isGarbage(email);
      const isEmptied = !app.list.peek()?.query.search && app.selection.isAll && !app.unreadOnly.peek();
      void this.destroyMany(trash, { ids: bulk.ids, includes }, t("deleteSelectedConfirm"), isEmptied);
    } else if (this.single || app.selection.isEmpty) this.destroy(emails.filter(isGarbage), trash);
    else {
      // Selected rows may be out of view, and another client may have moved their mail out of the trash.
      store.readPlaces(emails.map((email) => email.id)).then(
        (found) => store === app.shown && this.destroy(found.filter(isGarbage), trash),
        (error) => app.reportFailure(error),
      );
    }
  }

  junk(emails?: EmailSummary[]): void {
    const isJunk = this.app.mailbox.peek()?.role === "junk" && !this.app.route.peek().search;
    if (isJunk) this.move("inbox", t("moved", { folder: t("inbox") }), emails);
    else this.move("junk", t("junked"), emails);
  }

  toggleStar(emails?: EmailSummary[]): void {
    if (this.refuses("maySetKeywords", emails)) return;
    const targets = this.targets(emails);
    const isFlagged = targets.emails.some((email) => email.keywords.$flagged);
    this.setKeyword(targets, "$flagged", !isFlagged, !isFlagged, t(isFlagged ? "unstarred" : "flagged"));
  }

  /** Adds and removes labels, given by their keywords. */
  label(keywords: NameChanges, emails?: EmailSummary[]): void {
    const wanted = Object.entries(keywords);
    if (wanted.length === 0 || this.refuses("maySetKeywords", emails)) return;
    const plan: ChangePlan = (email) =>
      wanted.some(([name, isSet]) => isSet !== name in email.keywords) ? { keywords } : null;
    this.perform(this.targets(emails), plan, t("labelled"));
  }

  markRead(isRead: boolean, emails?: EmailSummary[]): void {
    if (this.refuses("maySetSeen", emails)) return;
    this.setKeyword(this.targets(emails), "$seen", isRead, !isRead, t(isRead ? "markedRead" : "markedUnread"));
  }

  /** Marks all mail in the open folder as read. */
  markMailboxRead(mailbox: Mailbox): void {
    const list = this.app.list.peek();
    if (!list?.state) return;
    const ids = queryExisting(this.app.shown, { inMailbox: mailbox.id, notKeyword: "$seen" }, list.state);
    const emails = list.loadedIds.flatMap((id) => list.rowEmails(id));
    this.setKeyword({ emails, bulk: { ids, includes: () => true } }, "$seen", true, false, t("markedRead"));
  }

  /** Permanently deletes all mail in a folder of the shown account. */
  emptyMailbox(mailbox: Mailbox, question = t("emptyConfirm", { count: mailbox.totalEmails })): void {
    const state = this.app.list.peek()?.state;
    if (!state) return;
    const ids = queryExisting(this.app.shown, { inMailbox: mailbox.id }, state);
    void this.destroyMany(mailbox, { ids, includes: ({ mailboxIds }) => mailbox.id in mailboxIds }, question, true);
  }

  /** Moving a result leaves the user's replies in Sent, as in a folder, except when deleting one that was found there. */
  private withoutOwnReplies(emails: EmailSummary[], isDeletion = false): EmailSummary[] {
    const list = this.app.list.peek();
    if (!list?.query.search || !list.query.isByThread) return emails;
    const isSent = ({ mailboxIds }: EmailSummary) => mailboxIds[this.app.shown.mailboxByRole("sent")?.id ?? ""];
    const received = new Set(emails.flatMap((email) => (isSent(email) ? [] : email.threadId)));
    const rows = new Set(isDeletion ? list.loadedIds : []);
    for (const email of emails) if (rows.has(email.id) && isSent(email)) received.delete(email.threadId);
    return emails.filter((email) => !isSent(email) || !received.has(email.threadId));
  }

  /** Tells the user if a command is not allowed: its button is hidden, but it also has a key. */
  private refuses(need: Need, emails: EmailSummary[] | undefined): boolean {
    const isRefused = !this.may(need, emails);
    if (isRefused) this.app.notify(t("notAllowed"));
    return isRefused;
  }

  /** Runs `use` with the user's own folder of this role, unless another account is open by the time it is created. */
  private withOwnMailbox(role: MailboxRole, use: (mailbox: Mailbox) => void): void {
    const { app } = this;
    const { shown } = app;
    app.store.roleMailbox(role).then(
      (mailbox) => shown === app.shown && use(mailbox),
      (error) => app.reportFailure(error),
    );
  }

  /** Copies or moves mail to another account. The rows stay until the server has the copies. */
  private transfer(to: MailStore, { id }: Mailbox, isMove: boolean, text: string, { emails, bulk }: Targets): void {
    const { app } = this;
    const ids = emails.map((email) => email.id);
    if (ids.length === 0 && !bulk) return;
    const transfer = { from: app.shown, sourceId: this.source, to, mailboxId: id, isMove, text };
    const targets = bulk ?? { ids: Promise.resolve(ids), includes: () => true };
    this.leaveMoved(!isMove ? null : bulk ? "" : this.nextAfter(ids));
    void requireLazyChunk().then(({ startTransfer }) => startTransfer(app, transfer, targets));
  }

  private targets(emails: EmailSummary[] | undefined): Targets {
    const bulk = emails ? null : this.app.selection.bulk;
    // Whoever waits for the ids reports their failure.
    bulk?.ids.catch(() => {});
    return { emails: emails ?? this.app.targets, bulk };
  }

  /** With `isLatestOnly`, only the latest message of each conversation changes, except in a whole list. */
  private setKeyword({ emails, bulk }: Targets, name: string, isSet: boolean, isLatestOnly: boolean, text: string) {
    const plan: ChangePlan = ({ keywords }) => (isSet === name in keywords ? null : { keywords: { [name]: isSet } });
    const changed = emails.filter(plan);
    this.perform({ emails: isLatestOnly && !bulk ? latestOfThreads(changed) : changed, bulk }, plan, bulk && text);
  }

  private perform({ emails, bulk }: Targets, plan: ChangePlan, text: string | null, moves = false): void {
    const { app } = this;
    const changes: EmailChanges = new Map();
    for (const email of emails) {
      const change = plan(email);
      if (change) changes.set(email.id, change);
    }
    if (changes.size === 0 && !bulk) return;
    const store = app.shown;
    const inverse = store.inverseOf(changes);
    // Moving a scheduled message cancels it, and moving it back would not schedule it again.
    const canceled = emails.filter((email) => moves && store.isScheduled(email) && inverse.delete(email.id));
    const origin = app.route.peek();
    const undo = () =>
      batch(() => {
        store.change(inverse);
        if (moves) this.returnMoved(origin);
        else app.go(origin);
      });
    batch(() => {
      const next = bulk ? "" : moves ? this.nextAfter([...changes.keys()]) : null;
      store.change(changes);
      if (moves) this.leaveMoved(next);
      if (bulk) app.jobs.start({ ...bulk, store, plan, text: text ?? "", undoLoaded: undo });
      else if (text) this.burst.offer(text, undo);
    });
    if (canceled.length > 0 && !store.isShared) lazyChunk.peek()?.cancelMoved(app, canceled);
  }

  private destroy(emails: EmailSummary[], trash: Mailbox): void {
    if (emails.length === 0) return;
    const store = this.app.shown;
    const { destroyed, leaving } = removalFrom(trash.id, emails);
    const inverse = store.inverseOf(leaving);
    const origin = this.app.route.peek();
    const outboxId = newId();
    const next = this.nextAfter(emails.map((email) => email.id));
    if (destroyed.length > 0) store.destroy(destroyed, UNDO_MS + BURST_MS, outboxId, trash.id);
    if (leaving.size > 0) store.change(leaving);
    this.leaveMoved(next);
    const undo = () => {
      store.outbox.cancel(outboxId);
      if (inverse.size > 0) store.change(inverse);
      // The store rolls the change back once the outbox has notified it.
      queueMicrotask(() => this.returnMoved(origin));
    };
    this.burst.offer(t("deletedForever"), undo, true);
  }

  /** This may be too large to undo, so the user confirms first. */
  private async destroyMany(mailbox: Mailbox, targets: BulkTargets, text: string, isEmptied: boolean): Promise<void> {
    const store = this.app.shown;
    const ids = this.withoutMovedIn(store, targets.ids);
    ids.catch(() => {});
    const emptied = isEmptied ? this.emptied(mailbox.id) : undefined;
    const note = lazyChunk.peek()?.keptNote(store, mailbox);
    if (!(await this.app.confirm(t("deleteForever"), note ? `${text} ${note}` : text))) return;
    const plan: Plan = (email) => removalFrom(mailbox.id, [email]).leaving.get(email.id) ?? "destroy";
    this.app.closeConversation();
    this.app.jobs.start({ ...targets, store, ids, plan, text: t("deletedForever"), undoLoaded: null, emptied });
  }

  /** A query that an outage delays also finds mail that was moved into the folder after the user's click. */
  private async withoutMovedIn({ connection }: MailStore, queried: Promise<Id[]>): Promise<Id[]> {
    const list = this.app.list.peek();
    const state = list?.state ?? "";
    const shown = new Set(list?.loadedIds.flatMap((row) => list.rowEmails(row).map(({ id }) => id)));
    const ids = await queried;
    const updated = await changedSince(connection, state, "updated");
    return ids.filter((id) => shown.has(id) || !updated.has(id));
  }

  private emptied(mailboxId: Id): EmptiedFolder {
    const ms = this.app.shown.loadedEmails
      .filter(({ mailboxIds }) => mailboxId in mailboxIds)
      .reduce((latest, { receivedAt }) => Math.max(latest, Date.parse(receivedAt) + 1_000 || 0), Date.now());
    return { store: this.app.shown, mailboxId, after: `${new Date(ms).toISOString().slice(0, 19)}Z` };
  }

  /** The row to open next once these emails are removed: "" for none, and null if the open one stays. */
  private nextAfter(ids: Id[]): Id | null {
    const store = this.app.shown;
    const list = this.app.list.peek();
    const { threadId } = this.app.route.peek();
    const gone = new Set(ids.map((id) => store.email(id)?.threadId));
    if (!list || !threadId || !gone.has(threadId)) return null;
    const other = this.otherMessage(threadId);
    // A search is open at its match, and would follow that into the trash.
    if (other) return this.app.route.peek().emailId === this.single?.id ? other.id : null;
    const row = list.rowOfThread(threadId);
    for (const step of [1, -1]) {
      for (let other = row + step; other >= 0; other += step) {
        const id = list.idAt(other);
        if (id === undefined) break;
        if (!gone.has(store.email(id)?.threadId)) return id;
      }
    }
    return "";
  }

  /** A message that keeps the conversation open after a command on a single other one. */
  private otherMessage(threadId: Id): EmailSummary | undefined {
    const { app, single } = this;
    if (!single || app.singleEmailId) return undefined;
    const shown = app.route.peek().search ? app.shown.threadEmails(threadId) : app.openEmails;
    return shown.findLast((email) => email.id !== single.id && app.isInConversation(email));
  }

  private leaveMoved(next: Id | null): void {
    const { app } = this;
    app.list.peek()?.withdrawMoved();
    app.selection.clear();
    if (next === null) return;
    const email = app.shown.email(next);
    // On a small screen, return to the list instead.
    if (email && !isNarrow()) app.openEmail(email);
    else app.go({ threadId: null, emailId: null });
  }

  private returnMoved(origin: Route): void {
    this.app.list.peek()?.returnMoved();
    this.app.go(origin);
  }
}

function latestOfThreads(emails: EmailSummary[]): EmailSummary[] {
  return [...new Map(emails.map((email) => [email.threadId, email])).values()];
}
