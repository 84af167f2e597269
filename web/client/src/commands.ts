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
import { type EmailChange, type EmailChanges, removalFrom } from "./mail/changes.ts";
import type { Route } from "./route.ts";
import type { BulkTargets } from "./selection.ts";
import { formatCount, t } from "./texts/index.ts";
import { isNarrow } from "./ui/layout.ts";
import { lazyChunk } from "./ui/lazy-loader.ts";

/** Duration of the undo window. */
export const UNDO_MS = 10_000;

type ChangePlan = (email: EmailState) => EmailChange | null;

interface Targets {
  emails: EmailSummary[];
  bulk: (BulkTargets & { emptied?: EmptiedFolder | undefined }) | null;
}

export class Commands {
  constructor(private readonly app: App) {}

  change(emails: EmailSummary[], change: EmailChange, text: string | null): void {
    this.perform({ emails, bulk: null }, () => change, text);
  }

  move(destination: Mailbox | MailboxRole, text: string, emails?: EmailSummary[]): void {
    const { app } = this;
    const targets = this.targets(emails);
    const source = app.list.peek()?.query.mailboxId;
    const isEmptied = targets.bulk && source && app.selection.isAll && !app.unreadOnly.peek();
    const moveTo = ({ id }: Mailbox) => {
      if (id === source) return;
      if (targets.bulk && isEmptied) targets.bulk.emptied = this.emptied(source);
      const plan: ChangePlan = ({ mailboxIds }) => {
        // In a folder view, mail leaves only that folder; a search result leaves all its folders.
        const left = source && source in mailboxIds ? [source] : Object.keys(mailboxIds);
        if (left.every((other) => other === id)) return null;
        return { mailboxIds: { ...Object.fromEntries(left.map((other) => [other, false])), [id]: true } };
      };
      this.perform(targets, plan, text, true);
    };
    const known = typeof destination === "string" ? app.store.mailboxByRole(destination) : destination;
    if (known) moveTo(known);
    else app.store.roleMailbox(destination as MailboxRole).then(moveTo, (error) => app.reportFailure(error));
  }

  delete(given?: EmailSummary[]): void {
    const { app } = this;
    const { emails, bulk } = this.targets(given);
    lazyChunk.peek()?.offerToCancel(app, emails);
    const trash = app.store.mailboxByRole("trash");
    const isShown = trash?.id === app.list.peek()?.query.mailboxId;
    const isGarbage = ({ mailboxIds }: EmailState) =>
      trash !== undefined && trash.id in mailboxIds && (isShown || Object.keys(mailboxIds).length === 1);
    const isPermanent = (emails.length > 0 || (bulk && isShown)) && emails.every(isGarbage);
    if (!trash || !isPermanent) this.move("trash", t("deleted"), given);
    else if (bulk) {
      const includes = (email: EmailState) => bulk.includes(email) && isGarbage(email);
      const isEmptied = isShown && app.selection.isAll && !app.unreadOnly.peek();
      void this.destroyMany(trash, { ids: bulk.ids, includes }, t("deleteSelectedConfirm"), isEmptied);
    } else if (app.selection.isEmpty) this.destroy(emails, trash);
    else {
      // Selected rows may be out of view, and another client may have moved their mail out of the trash.
      app.store.readPlaces(emails.map((email) => email.id)).then(
        (found) => this.destroy(found.filter(isGarbage), trash),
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
    const targets = this.targets(emails);
    const isFlagged = targets.emails.some((email) => email.keywords.$flagged);
    this.setKeyword(targets, "$flagged", !isFlagged, !isFlagged, t(isFlagged ? "unstarred" : "flagged"));
  }

  markRead(isRead: boolean, emails?: EmailSummary[]): void {
    this.setKeyword(this.targets(emails), "$seen", isRead, !isRead, t(isRead ? "markedRead" : "markedUnread"));
  }

  /** Marks all mail in the open folder as read. */
  markMailboxRead(mailbox: Mailbox): void {
    const list = this.app.list.peek();
    if (!list?.state) return;
    const ids = queryExisting(this.app.store, { inMailbox: mailbox.id, notKeyword: "$seen" }, list.state);
    const emails = list.loadedIds.flatMap((id) => list.rowEmails(id));
    this.setKeyword({ emails, bulk: { ids, includes: () => true } }, "$seen", true, false, t("markedRead"));
  }

  /** Permanently deletes all mail in the open folder. */
  emptyMailbox(mailbox: Mailbox): void {
    const state = this.app.list.peek()?.state;
    if (!state) return;
    const ids = queryExisting(this.app.store, { inMailbox: mailbox.id }, state);
    const question = t("emptyConfirm", { count: formatCount(mailbox.totalEmails) });
    void this.destroyMany(mailbox, { ids, includes: ({ mailboxIds }) => mailbox.id in mailboxIds }, question, true);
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
    const inverse = app.store.inverseOf(changes);
    const origin = app.route.peek();
    const undo = () =>
      batch(() => {
        app.store.change(inverse);
        this.returnMoved(origin);
      });
    batch(() => {
      const next = bulk ? "" : moves ? this.nextAfter([...changes.keys()]) : null;
      app.store.change(changes);
      if (moves) this.leaveMoved(next);
      if (bulk) app.jobs.start({ ...bulk, plan, text: text ?? "", undoLoaded: undo });
      else if (text) app.notify(text, undo);
    });
  }

  private destroy(emails: EmailSummary[], trash: Mailbox): void {
    const { store } = this.app;
    const { destroyed, leaving } = removalFrom(trash.id, emails);
    const inverse = store.inverseOf(leaving);
    const origin = this.app.route.peek();
    const outboxId = newId();
    const next = this.nextAfter(emails.map((email) => email.id));
    if (destroyed.length > 0) store.destroy(destroyed, UNDO_MS, outboxId, trash.id);
    if (leaving.size > 0) store.change(leaving);
    this.leaveMoved(next);
    this.app.notify(t("deletedForever"), () => {
      store.outbox.cancel(outboxId);
      if (inverse.size > 0) store.change(inverse);
      // The store rolls the change back once the outbox has notified it.
      queueMicrotask(() => this.returnMoved(origin));
    });
  }

  /** This may be too large to undo, so the user confirms first. */
  private async destroyMany(mailbox: Mailbox, targets: BulkTargets, text: string, isEmptied: boolean): Promise<void> {
    const ids = this.withoutMovedIn(targets.ids);
    ids.catch(() => {});
    const emptied = isEmptied ? this.emptied(mailbox.id) : undefined;
    if (!(await this.app.confirm(t("deleteForever"), text))) return;
    const plan: Plan = (email) => removalFrom(mailbox.id, [email]).leaving.get(email.id) ?? "destroy";
    this.app.closeConversation();
    this.app.jobs.start({ ...targets, ids, plan, text: t("deletedForever"), undoLoaded: null, emptied });
  }

  /** A query that an outage delays also finds mail that was moved into the folder after the user's click. */
  private async withoutMovedIn(queried: Promise<Id[]>): Promise<Id[]> {
    const list = this.app.list.peek();
    const state = list?.state ?? "";
    const shown = new Set(list?.loadedIds.flatMap((row) => list.rowEmails(row).map(({ id }) => id)));
    const ids = await queried;
    const updated = await changedSince(this.app.connection, state, "updated");
    return ids.filter((id) => shown.has(id) || !updated.has(id));
  }

  private emptied(mailboxId: Id): EmptiedFolder {
    const newest = this.app.store.email(this.app.list.peek()?.idAt(0) ?? "");
    const ms = Math.max(Date.now(), newest ? Date.parse(newest.receivedAt) + 1_000 : 0);
    return { mailboxId, after: `${new Date(ms).toISOString().slice(0, 19)}Z` };
  }

  /** The row to open next once these emails are removed: "" for none, and null if the open one stays. */
  private nextAfter(ids: Id[]): Id | null {
    const { store } = this.app;
    const list = this.app.list.peek();
    const { threadId } = this.app.route.peek();
    const gone = new Set(ids.map((id) => store.email(id)?.threadId));
    if (!list || !threadId || !gone.has(threadId)) return null;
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

  private leaveMoved(next: Id | null): void {
    const { app } = this;
    app.list.peek()?.withdrawMoved();
    app.selection.clear();
    if (next === null) return;
    const email = app.store.email(next);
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
