/** Client-side cache of emails, threads and mailboxes, with the user's pending changes applied. */
import { type Signal, signal } from "@preact/signals";
import {
  type Arguments,
  type Batch,
  type Connection,
  type Invocation,
  MethodError,
  ownAccountId,
} from "../jmap/connection.ts";
import { newId, type Outbox } from "../jmap/outbox.ts";
import { type EntryStorage, readStored, writeStored } from "../jmap/storage.ts";
import type {
  Email,
  EmailSummary,
  GetResponse,
  Id,
  Mailbox,
  MailboxRights,
  MailboxRole,
  SetError,
  SetResponse,
  ShareWith,
  Thread,
} from "../jmap/types.ts";
import { applyChange, type EmailChange, type EmailChanges, inverseOf, patchOf } from "./changes.ts";
import { nameAttachedMessages } from "./file-names.ts";
import { definitionsKey } from "./labels.ts";
import { isTemplates } from "./special-folders.ts";

export const SUMMARY_PROPERTIES = [
  "id",
  "threadId",
  "mailboxIds",
  "keywords",
  "from",
  "to",
  "cc",
  "subject",
  "receivedAt",
  "preview",
  "hasAttachment",
  "size",
];

const FULL_PROPERTIES = [
  ...SUMMARY_PROPERTIES,
  "blobId",
  "messageId",
  "inReplyTo",
  "references",
  "bcc",
  "replyTo",
  "sentAt",
  "headers",
  "bodyStructure",
  "textBody",
  "htmlBody",
  "attachments",
  "bodyValues",
];

/** Omits thread counts, which make the server scan every email. */
const MAILBOX_PROPERTIES = ["id", "name", "parentId", "role", "sortOrder", "totalEmails", "unreadEmails"];

const BODY_PROPERTIES = ["partId", "blobId", "size", "name", "type", "charset", "disposition", "cid", "subParts"];

/** Longer bodies are truncated; the full message can still be downloaded. */
const BODY_BYTES_MAX = 1_000_000;

/** Arguments of `Email/get` and `Email/parse` for a body that will be displayed. */
export const BODY_ARGUMENTS = {
  bodyProperties: [...BODY_PROPERTIES, "header:Content-Type", "header:Content-Transfer-Encoding"],
  fetchTextBodyValues: true,
  fetchHTMLBodyValues: true,
  maxBodyValueBytes: BODY_BYTES_MAX,
};

/** Maximum number of emails whose bodies are cached. */
const FULL_EMAILS_MAX = 1_000;

/** A server may refuse a change that the client has already shown. */
export type RefusalHandler = (error: unknown) => void;

export interface StoreContent {
  /** Includes the bodies. */
  emails: Email[];
  summaries: EmailSummary[];
  threads: Thread[];
}

/** Splits a list into chunks that fit the server's per-call limit. */
export function inParts<T>(items: T[], size: number): T[][] {
  return Array.from({ length: Math.ceil(items.length / size) }, (_, part) =>
    items.slice(part * size, (part + 1) * size),
  );
}

export class MailStore {
  /** Incremented on each change to emails or threads; views read it to subscribe. */
  readonly revision = signal(0);
  /** Initialised from the last visit, so that the first request can already query a list. */
  readonly mailboxes: Signal<Mailbox[]>;
  mailboxState = "";
  /** The people with whom the user shares each mailbox. */
  readonly grants = signal<ReadonlyMap<Id, ShareWith>>(new Map());
  /** True if the account is someone else's. */
  readonly isShared: boolean;
  private readonly storageKey: string;
  private readonly emails = new Map<Id, EmailSummary>();
  private readonly fullEmails = new Map<Id, Email>();
  private readonly loading = new Map<Id, Promise<void>>();
  private readonly threads = new Map<Id, Id[]>();
  private readonly pending = new Set<EmailChanges>();
  /** For each pending deletion, a function that takes emails out of it. */
  private readonly sparers = new Set<(ids: Id[]) => void>();

  constructor(
    readonly connection: Connection,
    readonly outbox: Outbox,
    private readonly onRefusal: RefusalHandler,
    private readonly storage: EntryStorage,
  ) {
    this.isShared = connection.accountId !== ownAccountId(connection.session);
    this.storageKey = `mailrook.mailboxes.${connection.accountId}`;
    this.mailboxes = signal(readStored<Mailbox[]>(storage, this.storageKey, []));
  }

  /** Called after the server has applied a change, to reload the view. */
  onChanged: () => Promise<void> = async () => {};

  /** The account as a route names it: null for the user's own. */
  get sharedId(): Id | null {
    return this.isShared ? this.connection.accountId : null;
  }

  get loadedEmails(): EmailSummary[] {
    return [...this.emails.values()];
  }

  email(id: Id): EmailSummary | undefined {
    return this.emails.get(id);
  }

  fullEmail(id: Id): Email | undefined {
    const full = this.fullEmails.get(id);
    const summary = this.emails.get(id);
    return full && summary ? { ...full, keywords: summary.keywords, mailboxIds: summary.mailboxIds } : full;
  }

  /** Emails of a thread, the oldest first. */
  threadEmails(threadId: Id): EmailSummary[] {
    return (this.threads.get(threadId) ?? []).flatMap((id) => this.emails.get(id) ?? []);
  }

  /** Spam and deleted mail in a conversation is shown only in its own folder. */
  isInConversation({ mailboxIds }: EmailSummary, currentMailbox: Id | null): boolean {
    const hidden = [this.mailboxByRole("trash")?.id, this.mailboxByRole("junk")?.id];
    const places = Object.keys(mailboxIds);
    return places.length === 0 || places.some((id) => id === currentMailbox || !hidden.includes(id));
  }

  mailbox(id: Id): Mailbox | undefined {
    return this.mailboxes.value.find((mailbox) => mailbox.id === id);
  }

  mailboxByRole(role: MailboxRole): Mailbox | undefined {
    return this.mailboxes.value.find((mailbox) => mailbox.role === role);
  }

  /** True for the user's own drafts. Some IMAP clients store theirs without the flag. */
  isEditable(email: EmailSummary): boolean {
    if (this.isShared || this.isTemplate(email)) return false;
    return Boolean(email.keywords.$draft || email.mailboxIds[this.mailboxByRole("drafts")?.id ?? ""]);
  }

  isScheduled({ mailboxIds }: EmailSummary): boolean {
    return Boolean(mailboxIds?.[this.mailboxByRole("scheduled")?.id ?? ""]);
  }

  get templates(): Mailbox | undefined {
    return this.isShared ? undefined : this.mailboxes.value.find(isTemplates);
  }

  isTemplate({ mailboxIds }: EmailSummary): boolean {
    return Boolean(mailboxIds?.[this.templates?.id ?? ""]);
  }

  mayIn(right: keyof MailboxRights, mailboxId: Id): boolean {
    return !this.isShared || this.mailbox(mailboxId)?.myRights?.[right] === true;
  }

  /** A right on an email needs that right in all of its mailboxes (RFC 8621 §2). */
  may(right: keyof MailboxRights, emails: Pick<EmailSummary, "mailboxIds">[]): boolean {
    return emails.every(({ mailboxIds }) => Object.keys(mailboxIds).every((id) => this.mayIn(right, id)));
  }

  /** Stores emails from the server, and reapplies pending changes to them. */
  receiveEmails(emails: Partial<EmailSummary>[]): void {
    for (const part of emails) {
      let email = { ...this.emails.get(part.id ?? ""), ...part } as EmailSummary;
      for (const changes of this.pending) {
        const change = changes.get(email.id);
        if (change) email = applyChange(email, change);
      }
      this.emails.set(email.id, email);
    }
    this.revision.value += 1;
  }

  receiveThreads(threads: Thread[]): void {
    for (const thread of threads) this.threads.set(thread.id, thread.emailIds);
    this.revision.value += 1;
  }

  /** The mailbox with this role, which is created if the account has none. */
  async roleMailbox(role: MailboxRole): Promise<Mailbox> {
    const known = this.mailboxByRole(role);
    if (known) return known;
    // The name that most mail clients use, regardless of language.
    const name = role.replace(/^./, (letter) => letter.toUpperCase());
    await this.connection.call("Mailbox/set", { create: { [newId()]: { name, role, parentId: null } } });
    await this.refreshMailboxes();
    const made = this.mailboxByRole(role) ?? this.mailboxes.value.find((mailbox) => mailbox.name === name);
    if (!made) throw new MethodError("notFound", name);
    return made;
  }

  async refreshMailboxes(via = this.connection): Promise<void> {
    const response = await via.call<GetResponse<Mailbox>>("Mailbox/get", {
      accountId: this.connection.accountId,
      ids: null,
      properties: this.isShared ? [...MAILBOX_PROPERTIES, "myRights"] : MAILBOX_PROPERTIES,
    });
    const readable = response.list.filter(({ myRights }) => myRights?.mayReadItems !== false);
    this.mailboxState = response.state;
    writeStored(this.storage, this.storageKey, readable);
    if (this.isShared) this.keepOnly(new Set(readable.map(({ id }) => id)));
    this.mailboxes.value = readable;
  }

  /** Not a part of each sync, because the server reads one access list per mailbox. */
  async refreshGrants(): Promise<void> {
    if (this.isShared || !this.connection.supports("mail:share")) return;
    const args = { ids: null, properties: ["shareWith"] };
    const call = this.connection
      .separateBatch()
      .call<GetResponse<{ id: Id; shareWith: ShareWith | null }>>("Mailbox/get", args);
    this.grants.value = new Map((await call.result).list.map(({ id, shareWith }) => [id, shareWith ?? {}]));
  }

  /** Drops the mail of folders that are no longer shared. */
  private keepOnly(readable: Set<Id>): void {
    if (this.mailboxes.peek().every(({ id }) => readable.has(id))) return;
    for (const { id, mailboxIds } of this.emails.values()) {
      if (Object.keys(mailboxIds).some((mailboxId) => readable.has(mailboxId))) continue;
      this.emails.delete(id);
      this.fullEmails.delete(id);
    }
    this.revision.value += 1;
  }

  forget(): void {
    writeStored(this.storage, this.storageKey, null);
    writeStored(this.storage, definitionsKey(this.connection.accountId), null);
  }

  /** All cached data, for offline use. */
  content(): StoreContent {
    const threads = [...this.threads].map(([id, emailIds]) => ({ id, emailIds }));
    return { emails: [...this.fullEmails.values()], summaries: [...this.emails.values()], threads };
  }

  restore({ emails, summaries, threads }: StoreContent): void {
    for (const email of emails) this.fullEmails.set(email.id, email);
    this.receiveThreads(threads);
    this.receiveEmails(summaries);
  }

  /** Loads a conversation: its emails' summaries, and any bodies that are not cached. */
  async loadThread(threadId: Id): Promise<void> {
    const batch = this.connection.batch(2);
    const thread = batch.call<GetResponse<Thread>>("Thread/get", { ids: [threadId] });
    const summaries = batch.call<GetResponse<EmailSummary>>("Email/get", {
      "#ids": thread.at("/list/*/emailIds"),
      properties: SUMMARY_PROPERTIES,
    });
    const found = await summaries.result;
    this.receiveThreads((await thread.result).list);
    this.receiveEmails(found.list);
    await this.loadFullEmails(found.list.map((email) => email.id));
  }

  /** Loads bodies that are not cached, and waits for those already in flight. */
  async loadFullEmails(ids: Id[]): Promise<void> {
    const missing = ids.filter((id) => !this.fullEmails.has(id) && !this.loading.has(id));
    if (missing.length > 0) {
      const load = this.readFullEmails(missing).finally(() => missing.map((id) => this.loading.delete(id)));
      for (const id of missing) this.loading.set(id, load);
    }
    await Promise.all(ids.map((id) => this.loading.get(id)));
  }

  private async readFullEmails(ids: Id[]): Promise<void> {
    const { list } = await this.connection.call<GetResponse<Email>>("Email/get", {
      ids,
      properties: FULL_PROPERTIES,
      ...BODY_ARGUMENTS,
    });
    await nameAttachedMessages(this.connection, list);
    for (const email of list) this.fullEmails.set(email.id, email);
    // Maps iterate in insertion order, so the first key is the oldest.
    for (const id of this.fullEmails.keys()) {
      if (this.fullEmails.size <= FULL_EMAILS_MAX) break;
      if (!ids.includes(id)) this.fullEmails.delete(id);
    }
    this.receiveEmails(
      list.map((email) => Object.fromEntries(SUMMARY_PROPERTIES.map((name) => [name, email[name as keyof Email]]))),
    );
  }

  /** Reloads the emails' mailboxes, because rows out of view may be stale. Returns the emails that still exist. */
  async readPlaces(ids: Id[]): Promise<EmailSummary[]> {
    const read = (part: Id[]) =>
      this.connection.call<GetResponse<EmailSummary>>("Email/get", { ids: part, properties: ["mailboxIds"] });
    const answers = await Promise.all(inParts(ids, this.connection.limits.maxObjectsInGet).map(read));
    const found = answers.flatMap(({ list }) => list);
    this.receiveEmails(found);
    return found.flatMap(({ id }) => this.emails.get(id) ?? []);
  }

  /** Changes emails optimistically: first on the screen, then on the server. */
  change(changes: EmailChanges): void {
    if (changes.size === 0) return;
    const patches = [...changes].map(([id, change]) => [id, patchOf(change)]);
    const parts = inParts(patches, this.connection.limits.maxObjectsInSet);
    void this.carryOut(
      changes,
      parts.map((part) => ({ update: Object.fromEntries(part) })),
    );
  }

  /**
   * Permanently deletes emails after a delay, during which this can be canceled. With `mailboxId`, emails that are in
   * another mailbox by then are spared.
   */
  destroy(ids: Id[], delayMs: number, outboxId: string, mailboxId?: Id): void {
    const removal = (id: Id): EmailChange => ({
      mailboxIds: Object.fromEntries(Object.keys(this.emails.get(id)?.mailboxIds ?? {}).map((name) => [name, false])),
    });
    // A closing page has no time to check, so the server does.
    const calls = inParts(ids, this.connection.limits.maxObjectsInSet).map((destroy) => ({
      destroy,
      destroyOnlyIn: mailboxId,
    }));
    const changes = new Map(ids.map((id) => [id, removal(id)]));
    const spare = (spared: Id[]) => {
      for (const id of spared) changes.delete(id);
      for (const call of calls) call.destroy = call.destroy.filter((id) => changes.has(id));
      const first = calls.slice(0, this.connection.limits.maxCallsInRequest);
      this.outbox.rewrite(outboxId, (batch) => first.map((args) => this.setEmails(batch, args)));
    };
    this.sparers.add(spare);
    void this.carryOut(changes, calls, delayMs, outboxId).finally(() => this.sparers.delete(spare));
    if (!mailboxId) return;
    const hasMoved = ({ mailboxIds }: EmailSummary) => Object.keys(mailboxIds).some((id) => id !== mailboxId);
    this.outbox.checkFirst(outboxId, async () => {
      const moved = (await this.readPlaces(ids)).filter(hasMoved);
      spare(moved.map(({ id }) => id));
    });
  }

  /** Takes an email out of all pending deletions. */
  spare(id: Id): void {
    for (const spare of this.sparers) spare([id]);
  }

  /** The changes that restore the emails' current state. */
  inverseOf(changes: EmailChanges): EmailChanges {
    const inverse: EmailChanges = new Map();
    for (const [id, change] of changes) {
      const email = this.emails.get(id);
      if (email) inverse.set(id, inverseOf(email, change));
    }
    return inverse;
  }

  /** Adds an `Email/set` for this account to a batch of the outbox. */
  setEmails(batch: Batch, args: Arguments): void {
    batch.call("Email/set", { accountId: this.connection.accountId, ...args });
  }

  private async carryOut(changes: EmailChanges, calls: Arguments[], delayMs = 0, outboxId?: string): Promise<void> {
    const inverse = this.inverseOf(changes);
    this.pending.add(changes);
    this.showChanges(changes);
    try {
      const responses: Invocation[] = [];
      // Requests are sent in sequence, so that canceling the first cancels all.
      for (const [index, part] of inParts(calls, this.connection.limits.maxCallsInRequest).entries()) {
        const build = (batch: Batch) => part.map((args) => this.setEmails(batch, args));
        responses.push(...(await (index === 0 ? this.outbox.send(build, delayMs, outboxId) : this.outbox.send(build))));
      }
      const errors = responses.flatMap(([name, result]) => {
        const { notUpdated, notDestroyed } = result as Partial<SetResponse<Email>>;
        return name === "error" ? [result as unknown as SetError] : Object.values({ ...notUpdated, ...notDestroyed });
      });
      // An email that is gone needs no change.
      const refusal = errors.find((error) => error.type !== "notFound");
      if (refusal) throw MethodError.of(refusal);
    } catch (error) {
      this.pending.delete(changes);
      this.showChanges(new Map([...inverse].filter(([id]) => changes.has(id))));
      this.onRefusal(error);
    }
    // Responses that were already in flight lack the change, so it stays applied until a newer one arrives.
    await this.onChanged().catch(() => {});
    this.pending.delete(changes);
  }

  private showChanges(changes: EmailChanges): void {
    this.countUnread(changes);
    for (const [id, change] of changes) {
      const email = this.emails.get(id);
      if (email) this.emails.set(id, applyChange(email, change));
    }
    this.revision.value += 1;
  }

  /** Adjusts the folders' unread counts until the server reports new ones. */
  private countUnread(changes: EmailChanges): void {
    const difference = new Map<Id, number>();
    const count = (email: EmailSummary, step: number) => {
      if (email.keywords.$seen) return;
      for (const id of Object.keys(email.mailboxIds)) difference.set(id, (difference.get(id) ?? 0) + step);
    };
    for (const [id, change] of changes) {
      const email = this.emails.get(id);
      if (!email) continue;
      count(email, -1);
      count(applyChange(email, change), 1);
    }
    this.mailboxes.value = this.mailboxes.value.map((mailbox) => ({
      ...mailbox,
      unreadEmails: Math.max(0, mailbox.unreadEmails + (difference.get(mailbox.id) ?? 0)),
    }));
  }
}
