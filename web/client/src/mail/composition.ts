/**
 * A message being composed or sent. Each edit is stored in the browser, and saved to the server when the user pauses.
 *
 * A request that creates something is stored before it is sent. A page that continues the message repeats it with the
 * same idempotency key, and so learns its outcome without a second draft or a second delivery.
 */
import { type Signal, signal } from "@preact/signals";
import { type Invocation, MethodError } from "../jmap/connection.ts";
import { SignedOut } from "../jmap/http.ts";
import { Canceled, newId } from "../jmap/outbox.ts";
import { seemsSentElsewhere } from "../jmap/sent-elsewhere.ts";
import type { Email, GetResponse, Id, Identity } from "../jmap/types.ts";
import { attachmentBytesMax } from "./account-limits.ts";
import { parseAddresses, withoutDuplicates } from "./addresses.ts";
import { patchOf } from "./changes.ts";
import { addRecipients } from "./contacts.ts";
import { type Attachment, type Draft, emailOf, fileOf, type Picture, type SentText, withQuote } from "./drafts.ts";
import type { LocalDrafts } from "./local-drafts.ts";
import { cancelScheduled, loadScheduled, waitingMailbox } from "./scheduled.ts";
import { copyToTeam, markOriginal, removeTeamCopy } from "./sent-mail.ts";
import type { MailStore } from "./store.ts";
import {
  CreationRefused,
  createdId,
  missingBlobs,
  PerhapsSent,
  Submission,
  type SubmissionPlan,
} from "./submission.ts";
import { saveTemplate } from "./templates.ts";

const SAVE_DELAY_MS = 2_000;

/** Undo window for discarding a draft. */
const DISCARD_DELAY_MS = 10_000;

/** A draft whose date is further from the time of sending is saved again first. */
const DATE_ERROR_MS_MAX = 5_000;

export interface FileUpload {
  id: string;
  cid: string | null;
  name: string;
  size: number;
  share: number;
  abort: AbortController;
}

export type SaveState = "clean" | "changed" | "saving" | "saved";

/** A request that saves a draft. Its id is the creation id and the idempotency key. */
interface SaveRequest {
  id: string;
  email: object;
  replacedId: Id | null;
}

/** The user's order to send. Its id is that of the submission's request. */
interface SendOrder {
  id: string;
  /** Milliseconds since 1970. */
  since: number;
  sendAt: Date | null;
  /** Set once the server may have received the submission. */
  plan: SubmissionPlan | null;
}

/** A composition in browser storage. Later versions read it, so fields are only added, here and in `Draft`. */
export interface StoredDraft {
  id: string;
  draft: Draft;
  editorText: SentText;
  emailId: Id | null;
  earlierIds: Id[];
  isOpen: boolean;
  isSuperseded: boolean;
  uploads: { id: string; name: string }[];
  unanswered: SaveRequest | null;
  sending: SendOrder | null;
  /** True if there is nothing to save. Such a message passes only to the next session of the same page. */
  isUnchanged?: boolean;
  /** Set on reading if a later write has failed. */
  isStale?: boolean;
}

/** The session in which a message is written. */
export interface CompositionHost {
  /** Contains a composition while the server lacks a part of it. */
  unsaved: Set<object>;
  local?: Pick<LocalDrafts, "write" | "writeFile">;
  shared: MailStore[];
  /** True once the session has ended. The next one continues from {@link Composition.stored}. */
  isStopped?: boolean;
  /** Reports that a sent message is missing from the team's Sent. */
  onNotCopied?(error: unknown): void;
}

export type RecipientField = "to" | "cc" | "bcc";

/** The attachments would exceed the limit. The message is the file's name. */
export class FileTooLarge extends Error {
  constructor(
    name: string,
    readonly bytesMax: number,
  ) {
    super(name);
  }
}

/** Another tab or client has replaced, sent or deleted the draft. */
export class DraftSuperseded extends Error {}

export class Composition {
  readonly draft: Signal<Draft>;
  readonly uploads = signal<FileUpload[]>([]);
  readonly saveState = signal<SaveState>("clean");
  /** Updated by the editor. */
  editorText: SentText = { html: "", text: "", pictures: [] };
  /** True while it has a window. */
  isOpen = false;
  /** Text in the recipient fields that is not a chip yet. */
  private readonly typed = new Map<RecipientField, string>();
  private storing: Promise<void> = Promise.resolve();
  private isStoreQueued = false;
  private quoting: Promise<void> | null = null;
  private sending: SendOrder | null = null;
  /** Settles when the latest send has ended. */
  private sent: Promise<unknown> = Promise.resolve();
  private timer: ReturnType<typeof setTimeout> | undefined;
  private saving: Promise<void> = Promise.resolve();
  private submission: Submission | null = null;
  /** True if an earlier page or session may have submitted the message. */
  private isSubmittedEarlier = false;
  /** The order to send that an earlier page or session has left. */
  private resumedOrder: SendOrder | null = null;
  /** Steps that undo the marks and the team's copy of a sent message. */
  private readonly undoSteps: (() => Promise<unknown>)[] = [];
  private removalId: string | null = null;
  private isDiscarded = false;
  /** Drafts that the saved one replaces. */
  private readonly earlierIds: Id[] = [];
  private unanswered: SaveRequest | null = null;
  /** True if a save has found that the draft was superseded, until the user is told. */
  private isSuperseded = false;
  /** `Date` field of the saved draft, in milliseconds since 1970; 0 if it is not known. */
  private savedDateMs = 0;

  constructor(
    private readonly store: MailStore,
    readonly identities: Identity[],
    draft: Draft,
    /** Id of the saved draft; null before the first save. */
    private emailId: Id | null = null,
    private readonly host: CompositionHost = { unsaved: new Set(), shared: [] },
    readonly id = newId(),
  ) {
    this.draft = signal(draft);
  }

  /** Continues a message of an earlier page or session. The caller then calls {@link send} or {@link save}. */
  static fromStored(store: MailStore, identities: Identity[], stored: StoredDraft, host: CompositionHost): Composition {
    const next = new Composition(store, identities, stored.draft, stored.emailId, host, stored.id);
    next.editorText = stored.editorText;
    next.isSuperseded = stored.isSuperseded;
    next.earlierIds.push(...stored.earlierIds);
    next.unanswered = stored.unanswered;
    next.sending = stored.sending;
    next.resumedOrder = stored.sending;
    if (stored.isUnchanged) next.saveState.value = stored.emailId ? "saved" : "clean";
    else next.saveState.value = stored.sending?.plan ? "saved" : "changed";
    next.saving = next.recover().catch(() => {});
    host.unsaved.add(next);
    return next;
  }

  /** Learns the outcome of an interrupted save, and spares earlier versions that another client has sent since. */
  private async recover(): Promise<void> {
    const request = this.unanswered;
    if (request) await this.sendSave(request).catch(() => {});
    for (const id of [...this.earlierIds]) {
      const keywords = await this.keywordsOf(id);
      // IMAP clients delete the draft that they send. This client deletes none before it knows the outcome of the save.
      if (keywords ? keywords.$draft : id !== request?.replacedId) continue;
      this.earlierIds.splice(this.earlierIds.indexOf(id), 1);
      this.isSuperseded = true;
    }
  }

  private async keywordsOf(id: Id): Promise<Email["keywords"] | undefined> {
    const args = { ids: [id], properties: ["keywords"] };
    return (await this.store.connection.call<GetResponse<Email>>("Email/get", args)).list[0]?.keywords;
  }

  stored(): StoredDraft {
    const { id, editorText, emailId, earlierIds, isOpen, isSuperseded, unanswered, sending } = this;
    // Inline pictures are in the text.
    const uploads = this.uploads.value.flatMap(({ id, cid, name }) => (cid ? [] : { id, name }));
    return {
      id,
      draft: this.withTyped(),
      editorText,
      emailId,
      earlierIds,
      isOpen,
      isSuperseded,
      uploads,
      unanswered,
      sending,
      isUnchanged: !this.isUnsaved,
    };
  }

  private get hasLocalInput(): boolean {
    return this.typed.size + this.uploads.value.length > 0;
  }

  private get isUnsaved(): boolean {
    const isChanged = ["changed", "saving"].includes(this.saveState.value);
    return (
      !this.isDiscarded && (isChanged || this.hasLocalInput || this.sending !== null || this.earlierIds.length > 0)
    );
  }

  get isUntouched(): boolean {
    return this.saveState.value === "clean" && !this.hasLocalInput;
  }

  /** Brings the browser's copy up to date. Edits made during one write share the next. */
  private persist(): Promise<void> {
    const { host } = this;
    if (host.isStopped) return this.storing;
    if (this.isUnsaved) host.unsaved.add(this);
    else host.unsaved.delete(this);
    if (this.isStoreQueued) return this.storing;
    this.isStoreQueued = true;
    this.storing = this.storing.then(() => {
      this.isStoreQueued = false;
      return host.local?.write(this.id, this.isUnsaved ? this.stored() : null);
    });
    return this.storing;
  }

  /** Precedes each request that changes the server. */
  private async writeAhead(): Promise<void> {
    await this.persist();
    if (this.host.isStopped) throw new SignedOut();
  }

  get sentText(): SentText {
    return withQuote(this.editorText, this.current);
  }

  get isSending(): boolean {
    return this.sending !== null;
  }

  get current(): Draft {
    return this.draft.value;
  }

  /** True if this email is a version of this draft. */
  isSavedAs(id: Id): boolean {
    return id === this.emailId || this.earlierIds.includes(id);
  }

  get identity(): Identity | undefined {
    return this.identities.find((identity) => identity.id === this.current.identityId);
  }

  /** The files, and the inline images that are still in the text. Nothing else is saved or sent. */
  get shownAttachments(): Attachment[] {
    const { pictures } = this.sentText;
    return this.current.attachments.filter(({ cid }) => !cid || pictures.some((picture) => picture.cid === cid));
  }

  private missingPicture(): Picture | undefined {
    const known = [...this.current.attachments, ...this.uploads.value];
    return this.sentText.pictures.find((picture) => !known.some(({ cid }) => cid === picture.cid));
  }

  change(change: Partial<Draft>): void {
    this.draft.value = { ...this.current, ...change };
    this.saveState.value = "changed";
    void this.persist();
    clearTimeout(this.timer);
    this.timer = setTimeout(() => void this.save().catch(() => {}), SAVE_DELAY_MS);
  }

  setTyped(field: RecipientField, text: string): void {
    if (text.trim() === (this.typed.get(field) ?? "")) return;
    if (text.trim()) this.typed.set(field, text.trim());
    else this.typed.delete(field);
    void this.persist();
  }

  private withTyped(): Draft {
    const draft = { ...this.current };
    for (const [field, text] of this.typed)
      draft[field] = withoutDuplicates([...draft[field], ...parseAddresses(text)]);
    return draft;
  }

  /** Turns the text in the recipient fields into recipients. */
  commitTyped(): void {
    if (this.typed.size > 0) this.change(this.withTyped());
    this.typed.clear();
  }

  /** Saving waits for the quotation, and a send that waits for it fails with it. */
  addQuotation(loading: Promise<(draft: Draft) => Partial<Draft>>): Promise<void> {
    const finish = (change: Partial<Draft>) => {
      if (this.host.isStopped) throw new SignedOut();
      this.quoting = null;
      this.draft.value = { ...this.current, ...change, pendingQuote: null };
    };
    this.quoting = loading.then(
      (change) => finish(change(this.current)),
      (error) => {
        finish({});
        throw error;
      },
    );
    return this.quoting;
  }

  /** Moves the folded quotation into the text. The message stays the same, so this is no edit. */
  unfoldQuote(): void {
    const { html, quote } = this.current;
    this.editorText = this.sentText;
    this.draft.value = { ...this.current, html: html + (quote?.html ?? ""), quote: null };
  }

  /** Resolves when the message is sent or saved. */
  async settle(): Promise<void> {
    this.commitTyped();
    await this.sent;
    await this.save();
    await this.persist();
  }

  /** Saves pending changes. Emails are immutable (RFC 8621 §4), so a new draft replaces the old one. */
  save(): Promise<void> {
    clearTimeout(this.timer);
    void this.persist();
    this.saving = this.saving.catch(() => {}).then(() => this.saveChanges());
    return this.saving;
  }

  /**
   * Saves what `prepare` makes of the message. Resolves to false if the user has written on meanwhile. Saves wait, as they
   * delete the blobs that this uses.
   */
  async saveAsTemplate(prepare: (draft: Draft, text: SentText) => [Draft, SentText]): Promise<boolean> {
    this.commitTyped();
    // Only a save uploads missing pictures, and makes the draft independent of an edited template.
    this.change({});
    const saved = this.save().then(async () => {
      const draft = this.current;
      const templateId = await saveTemplate(this.store, ...prepare(draft, this.editorText));
      const isCurrent = draft === this.current && !this.hasLocalInput;
      if (draft.templateId) this.draft.value = { ...this.current, templateId };
      return isCurrent;
    });
    this.saving = Promise.allSettled([saved]).then(() => {});
    return saved;
  }

  private async saveChanges(mayRetry = true): Promise<void> {
    await this.quoting?.catch(() => {});
    if (this.saveState.value !== "changed" || this.isDiscarded) return;
    this.saveState.value = "saving";
    let attachments: Attachment[];
    try {
      const mailbox = await this.store.roleMailbox("drafts");
      // An image was restored by undo, was pasted from another message, or failed to upload.
      for (let picture = this.missingPicture(); picture; picture = this.missingPicture()) {
        await this.attach(fileOf(picture), picture.cid);
      }
      this.saveState.value = "saving";
      attachments = this.shownAttachments;
      this.draft.value = { ...this.current, attachments };
      const date = this.sending?.sendAt ?? new Date();
      const email = emailOf(this.current, this.sentText, mailbox.id, date);
      const missing = await this.sendSave({ id: newId(), email, replacedId: this.emailId });
      if (missing.length > 0) {
        this.forgetMissing(missing);
        this.saveState.value = "changed";
        if (mayRetry) return await this.saveChanges(false);
        throw new MethodError("blobNotFound");
      }
      this.savedDateMs = date.getTime();
      if (this.saveState.value === "saving") this.saveState.value = "saved";
    } catch (error) {
      this.saveState.value = "changed";
      throw error;
    }
    // If this fails, the earlier drafts and their files are kept until the next save.
    await this.adoptFiles(attachments).then(
      () => this.removeEarlier(),
      () => this.persist(),
    );
  }

  /** Switches to the draft that the request creates, or else returns the blobs that the server lacks for it. */
  private async sendSave(request: SaveRequest): Promise<Id[]> {
    const { id, email, replacedId } = request;
    // The next session must learn the outcome of the request that is still in the outbox.
    if (this.host.isStopped) throw new SignedOut();
    this.unanswered = request;
    await this.writeAhead();
    const responses = await this.store.outbox.send(
      (batch) => {
        batch.call("Email/set", { create: { [id]: email } });
        if (replacedId) batch.call("Email/get", { ids: [replacedId], properties: ["keywords"] });
      },
      0,
      id,
    );
    this.unanswered = null;
    this.noteSuperseded(responses);
    const missing = missingBlobs(responses, id);
    if (missing.length === 0) this.adoptDraft(responses, id);
    return missing;
  }

  /** Lets go of the saved draft if another tab has replaced, sent or deleted it. */
  private noteSuperseded(responses: Invocation[]): void {
    const saved = responses.find(([name]) => name === "Email/get")?.[1] as GetResponse<Email> | undefined;
    if (!saved?.notFound?.length && !saved?.list.some(({ keywords }) => !keywords.$draft)) return;
    this.isSuperseded = true;
    this.emailId = null;
  }

  /** Switches to the draft that was created. The one before is deleted later. */
  private adoptDraft(responses: Invocation[], creationId: string): void {
    const id = createdId(responses, "Email/set", creationId);
    if (this.emailId) this.earlierIds.push(this.emailId);
    this.emailId = id;
  }

  /** Images whose blobs are gone are uploaded again from the editor. Files cannot be, so the user must decide. */
  private forgetMissing(blobIds: Id[]): void {
    const attachments = this.current.attachments.filter(({ blobId, cid }) => !cid || !blobIds.includes(blobId));
    this.draft.value = { ...this.current, attachments };
    const names = attachments.filter(({ blobId }) => blobIds.includes(blobId)).map(({ name }) => name);
    if (names.length > 0) throw new MethodError("attachmentsGone", names.join(", "));
  }

  /** Switches to the saved draft's blobs: an earlier draft's blobs are deleted with it, and uploads expire. */
  private async adoptFiles(saved: Attachment[]): Promise<void> {
    if (saved.length === 0) return;
    const args = { ids: [this.emailId], properties: ["attachments"], bodyProperties: ["blobId", "cid"] };
    const { list } = await this.store.connection.call<GetResponse<Email>>("Email/get", args);
    const parts = list[0]?.attachments ?? [];
    const files = parts.filter(({ cid }) => !cid);
    const stored = saved.map(({ cid }) => (cid ? parts.find((part) => part.cid === cid) : files.shift())?.blobId);
    if (stored.some((blobId) => !blobId)) throw new MethodError("notFound");
    const blobIds = new Map(saved.map(({ blobId }, index) => [blobId, stored[index] ?? blobId]));
    const adopt = (file: Attachment) => ({ ...file, blobId: blobIds.get(file.blobId) ?? file.blobId });
    this.draft.value = { ...this.current, attachments: this.current.attachments.map(adopt) };
  }

  /** Deletes earlier drafts. Uses a separate request, because saving the new draft may have exceeded the quota. */
  private async removeEarlier(): Promise<void> {
    await this.writeAhead();
    const destroy = this.earlierIds.splice(0);
    const removed = destroy.length > 0 && this.store.outbox.send((batch) => batch.call("Email/set", { destroy }));
    Promise.resolve(removed)
      .then(() => this.store.onChanged())
      .catch(() => {});
    await this.persist();
  }

  private checkRoom(files: { name: string; size: number }[]): void {
    const bytesMax = attachmentBytesMax(this.store.connection);
    const bytes = [...this.shownAttachments, ...this.uploads.value, ...files].reduce((sum, { size }) => sum + size, 0);
    if (bytes > bytesMax) throw new FileTooLarge(files.map(({ name }) => name).join(", "), bytesMax);
  }

  /** Attaches files that the server has. One with the name and size of an attachment is not added again. */
  attachStored(files: Attachment[]): void {
    const { attachments } = this.current;
    const added = files.filter(
      ({ name, size }) => !attachments.some((own) => !own.cid && own.name === name && own.size === size),
    );
    if (added.length === 0) return;
    this.checkRoom(added);
    this.change({ attachments: [...attachments, ...added] });
  }

  /** Uploads a file; with a `cid`, it is shown inline. */
  async attach(file: File, cid: string | null = null): Promise<void> {
    this.checkRoom([file]);
    const upload: FileUpload = {
      id: newId(),
      cid,
      name: file.name,
      size: file.size,
      share: 0,
      abort: new AbortController(),
    };
    this.uploads.value = [...this.uploads.value, upload];
    if (!cid) this.host.local?.writeFile(this.id, upload.id, file);
    void this.persist();
    const update = (share: number) => {
      this.uploads.value = this.uploads.value.map((other) => (other.id === upload.id ? { ...other, share } : other));
    };
    let isInterrupted = false;
    try {
      const { blobId, size } = await this.store.connection.upload(file, update, upload.abort.signal);
      const type = file.type || "application/octet-stream";
      const attachment: Attachment = { blobId, size, type, name: file.name, cid };
      this.change({ attachments: [...this.current.attachments, attachment] });
    } catch (error) {
      // The next session uploads the file again.
      isInterrupted = this.host.isStopped === true;
      throw error;
    } finally {
      if (!isInterrupted) this.uploads.value = this.uploads.value.filter((other) => other.id !== upload.id);
      void this.persist();
    }
  }

  /** Saves an unchanged draft again if its date is wrong. A lack of room for that must not prevent sending. */
  private async updateDate(order: SendOrder): Promise<void> {
    const { sendAt } = order;
    const { savedDateMs } = this;
    const isRight = sendAt ? sendAt.getTime() === savedDateMs : Math.abs(Date.now() - savedDateMs) <= DATE_ERROR_MS_MAX;
    if (isRight) return;
    this.change({});
    await this.save().catch((error) => {
      if (!(error instanceof MethodError)) throw error;
      if (this.emailId && order === this.sending) this.saveState.value = "saved";
    });
  }

  /** Resolves when the server has accepted the message. {@link cancel} works until `sendAt`, or for a few seconds. */
  send(sendAt: Date | null = null): Promise<void> {
    this.sending ??= { id: newId(), since: Date.now(), sendAt, plan: null };
    const order = this.sending;
    this.submission = null;
    this.isSubmittedEarlier = order.plan !== null;
    const end = (error?: unknown) => {
      if (this.sending === order && !(error instanceof SignedOut)) this.sending = null;
      return this.persist();
    };
    const accepted = this.submit(order);
    this.sent = accepted
      .catch((error) => error instanceof PerhapsSent || Promise.reject(error))
      .then(() => this.fileSent(order))
      .then(end, end);
    return accepted.catch((error) => this.sent.then(() => Promise.reject(error)));
  }

  private async submit(order: SendOrder): Promise<void> {
    if (order.plan && this.emailId) {
      // The interrupted submission may be in the outbox that this page has adopted.
      await Promise.all([this.saving, this.store.outbox.idle()]);
      const keywords = await this.keywordsOf(this.emailId);
      if (keywords && !keywords.$draft) return;
      await this.refuseIfSentElsewhere(order);
    } else {
      const plan = await this.prepare(order);
      await this.refuseIfSentElsewhere(order, order.since);
      order.plan = plan;
    }
    await this.writeAhead();
    if (this.sending !== order) throw new Canceled();
    this.submission = new Submission(this.store.outbox, order.plan, order.id);
    try {
      await this.submission.accepted;
    } catch (error) {
      if (!(error instanceof CreationRefused && error.refusal.properties?.includes("emailId"))) throw error;
      this.emailId = null;
      this.saveState.value = "changed";
      throw new DraftSuperseded();
    }
  }

  /** After a crash, the user may have sent the draft from another program. A new order is not checked. */
  private async refuseIfSentElsewhere(order: SendOrder, sinceMs?: number): Promise<void> {
    const { store, emailId, resumedOrder } = this;
    if (order === resumedOrder && emailId && (await seemsSentElsewhere(store.connection, emailId, sinceMs)))
      throw new DraftSuperseded();
  }

  /** Saves the draft that will be sent. */
  private async prepare(order: SendOrder): Promise<SubmissionPlan> {
    if (!this.emailId) this.saveState.value = "changed";
    await Promise.all([this.quoting, this.save()]);
    if (this.sending === order) await this.updateDate(order);
    if (this.isSuperseded) {
      this.isSuperseded = false;
      throw new DraftSuperseded();
    }
    const { store, emailId: draftId, identity } = this;
    const { from, to, cc, bcc } = this.current;
    if (!identity) throw new MethodError("forbiddenMailFrom");
    if (!draftId) throw new MethodError("serverFail");
    const [drafts, sent] = [await store.roleMailbox("drafts"), await store.roleMailbox("sent")];
    const filed = order.sendAt ? await waitingMailbox(store) : sent;
    const asDraft = (isDraft: boolean) =>
      patchOf({ keywords: { $draft: isDraft }, mailboxIds: { [drafts.id]: isDraft, [filed.id]: !isDraft } });
    return {
      identity: { ...identity, email: from?.email ?? identity.email },
      recipients: [...to, ...cc, ...bcc],
      email: { draftId, onSent: asDraft(false), onCanceled: asDraft(true) },
      sendAt: order.sendAt,
    };
  }

  /** Runs only after the submission, so that colleagues never see an answer that was refused. */
  private async fileSent(order: SendOrder): Promise<void> {
    const { store, host, current, emailId } = this;
    if (!emailId) return;
    this.undoSteps.push(addRecipients(store, [...current.to, ...current.cc, ...current.bcc]));
    this.undoSteps.push(() => removeTeamCopy(store, host.shared, emailId));
    await Promise.allSettled([
      ...[store, ...host.shared].map(async (account) => this.undoSteps.push(await markOriginal(account, current))),
      copyToTeam(store, host.shared, current, emailId, `${order.id}c`).catch((error) => host.onNotCopied?.(error)),
    ]);
    await this.removeEarlier();
  }

  /** Undoes sending. Resolves to true if the message is a draft again, and to false if it was already sent. */
  async cancel(): Promise<boolean> {
    if (!this.submission && this.isSubmittedEarlier) await this.sent;
    this.sending = null;
    const persisted = this.persist();
    if (!this.submission && !this.isSubmittedEarlier) return persisted.then(() => true);
    if (!(await (this.submission?.cancel() ?? this.cancelEarlier()))) return false;
    await Promise.all([persisted, this.sent]);
    await Promise.allSettled(this.undoSteps.splice(0).map((undo) => undo()));
    return true;
  }

  /** Cancels the submission of an earlier page, if the server still holds the message. */
  private async cancelEarlier(): Promise<boolean> {
    const held = (await loadScheduled(this.store.connection, true)).find(({ emailId }) => emailId === this.emailId);
    return held !== undefined && cancelScheduled(this.store, held);
  }

  /** Drops all that the server does not have yet. */
  private abandon(): Promise<void> {
    this.isDiscarded = true;
    this.sending = null;
    clearTimeout(this.timer);
    for (const upload of this.uploads.value) upload.abort.abort();
    return this.persist();
  }

  /** Deletes the draft after a delay, during which {@link restore} can undo this. */
  async discard(): Promise<void> {
    void this.abandon();
    // Wait for a save in flight, which would otherwise leave a draft behind.
    await this.saving.catch(() => {});
    if (!this.isDiscarded) return;
    this.removalId = newId();
    if (this.emailId) this.store.destroy([...this.earlierIds, this.emailId], DISCARD_DELAY_MS, this.removalId);
  }

  restore(): void {
    this.isDiscarded = false;
    if (this.removalId) this.store.outbox.cancel(this.removalId);
    this.removalId = null;
    // The latest edits were not saved while the draft was being discarded.
    if (this.saveState.value === "changed") this.change({});
  }
}
