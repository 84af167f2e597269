/** A message being composed. Its draft is saved to the server when the user pauses typing. */
import { type Signal, signal } from "@preact/signals";
import { type Batch, type Invocation, MethodError } from "../jmap/connection.ts";
import { SignedOut } from "../jmap/http.ts";
import { Canceled, newId } from "../jmap/outbox.ts";
import type { Email, GetResponse, Id, Identity } from "../jmap/types.ts";
import { attachmentBytesMax } from "./account-limits.ts";
import { patchOf } from "./changes.ts";
import { type Attachment, type Draft, emailOf, type Picture, type SentText } from "./drafts.ts";
import type { MailStore } from "./store.ts";
import { CreationRefused, createdId, missingBlobs, Submission } from "./submission.ts";

const SAVE_DELAY_MS = 2_000;

/** Undo window for discarding a draft. */
const DISCARD_DELAY_MS = 10_000;

/** A draft whose date is further from the time of sending is saved again first. */
const DATE_ERROR_MS_MAX = 60_000;

export interface FileUpload {
  id: string;
  cid: string | null;
  name: string;
  size: number;
  share: number;
  abort: AbortController;
}

export type SaveState = "clean" | "changed" | "saving" | "saved";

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

function fileOf({ name, data }: Picture): File {
  const bytes = Uint8Array.from(atob(data.slice(data.indexOf(",") + 1)), (character) => character.charCodeAt(0));
  return new File([bytes], name, { type: data.slice("data:".length, data.indexOf(";")) });
}

export class Composition {
  readonly draft: Signal<Draft>;
  readonly uploads = signal<FileUpload[]>([]);
  readonly saveState = signal<SaveState>("clean");
  /** Updated by the editor. */
  sentText: SentText = { html: "", text: "", pictures: [] };
  private timer: ReturnType<typeof setTimeout> | undefined;
  private saving: Promise<void> = Promise.resolve();
  private submission: Submission | null = null;
  /** Removes the keyword that sending has set on the original email, if any. */
  private unmark: () => void = () => {};
  /** Number of the latest send attempt. Canceling also increments it, which aborts an attempt that is still waiting. */
  private attempt = 0;
  private removalId: string | null = null;
  private isDiscarded = false;
  /** Drafts that the saved one replaces. */
  private readonly earlierIds: Id[] = [];
  /** Requests that save the draft and have no response yet, by creation id, which is also their outbox id. */
  private readonly unanswered = new Map<string, (batch: Batch) => void>();
  /** True if a save has found that the draft was superseded, until the user is told. */
  private isSuperseded = false;
  /** True if the session ended while the submission was in the outbox, which sends it after the next sign-in. */
  private isQueued = false;
  private sendAt: Date | null = null;
  /** `Date` field of the saved draft, in milliseconds since 1970; 0 if it is not known. */
  private savedDateMs = 0;

  constructor(
    private readonly store: MailStore,
    readonly identities: Identity[],
    draft: Draft,
    /** Id of the saved draft; null before the first save. */
    private emailId: Id | null = null,
    /** Contains this composition while it has changes that are neither on the server nor in the outbox. */
    private readonly unsaved = new Set<object>(),
  ) {
    this.draft = signal(draft);
  }

  get current(): Draft {
    return this.draft.value;
  }

  /** True if this email is a version of this draft. */
  isSavedAs(id: Id): boolean {
    return id === this.emailId || this.earlierIds.includes(id);
  }

  get identity(): Identity | undefined {
    return this.identities.find((identity) => identity.id === this.current.identityId) ?? this.identities[0];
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
    this.unsaved.add(this);
    clearTimeout(this.timer);
    this.timer = setTimeout(() => void this.save().catch(() => {}), SAVE_DELAY_MS);
  }

  /** Saves pending changes. Emails are immutable (RFC 8621 §4), so a new draft replaces the old one. */
  save(): Promise<void> {
    clearTimeout(this.timer);
    this.saving = this.saving.catch(() => {}).then(() => this.saveChanges());
    return this.saving;
  }

  private async saveChanges(mayRetry = true): Promise<void> {
    if (this.saveState.value !== "changed") return;
    this.saveState.value = "saving";
    const creationId = newId();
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
      const date = this.sendAt ?? new Date();
      const email = emailOf(this.current, this.sentText, this.identity, mailbox.id, date);
      const ids = this.emailId && [this.emailId];
      const responses = await this.sendSave(creationId, (batch) => {
        batch.call("Email/set", { create: { [creationId]: email } });
        if (ids) batch.call("Email/get", { ids, properties: ["keywords"] });
      });
      this.noteSuperseded(responses);
      const missing = missingBlobs(responses, creationId);
      if (missing.length > 0) {
        this.forgetMissing(missing);
        this.saveState.value = "changed";
        if (mayRetry) return await this.saveChanges(false);
      }
      this.adoptDraft(responses, creationId);
      this.savedDateMs = date.getTime();
      if (this.saveState.value === "saving") {
        this.saveState.value = "saved";
        this.unsaved.delete(this);
      }
    } catch (error) {
      this.saveState.value = "changed";
      throw error;
    }
    // If this fails, the earlier drafts and their files are kept until the next save.
    await this.adoptFiles(attachments).then(
      () => void this.removeEarlier().catch(() => {}),
      () => {},
    );
  }

  private async sendSave(creationId: string, build: (batch: Batch) => void): Promise<Invocation[]> {
    this.unanswered.set(creationId, build);
    const responses = await this.store.outbox.send(build, 0, creationId).catch((error) => {
      if (!(error instanceof SignedOut)) this.unanswered.delete(creationId);
      throw error;
    });
    this.unanswered.delete(creationId);
    return responses;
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

  /** Continues this message after the user has signed in again. Null if it is already on its way. */
  resume(store: MailStore, unsaved: Set<object>): Composition | null {
    clearTimeout(this.timer);
    if (this.isQueued) return null;
    const next = new Composition(store, this.identities, this.current, this.emailId, unsaved);
    next.sentText = this.sentText;
    next.isSuperseded = this.isSuperseded;
    next.earlierIds.push(...this.earlierIds);
    // The new outbox sends these too. The server executes each once, and tells the repetition which draft it created.
    for (const [creationId, build] of this.unanswered) {
      const repeat = async () => next.adoptDraft(await next.sendSave(creationId, build), creationId);
      next.saving = next.saving.then(repeat).catch(() => {});
    }
    if (["changed", "saving"].includes(this.saveState.value)) next.change({});
    return next;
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
    const destroy = this.earlierIds.splice(0);
    if (destroy.length > 0) await this.store.outbox.send((batch) => batch.call("Email/set", { destroy }));
    await this.store.onChanged();
  }

  /** Uploads a file; with a `cid`, it is shown inline. */
  async attach(file: File, cid: string | null = null): Promise<void> {
    const bytesMax = attachmentBytesMax(this.store.connection);
    const bytes = [...this.shownAttachments, ...this.uploads.value, file].reduce((sum, { size }) => sum + size, 0);
    if (bytes > bytesMax) throw new FileTooLarge(file.name, bytesMax);
    const upload: FileUpload = {
      id: newId(),
      cid,
      name: file.name,
      size: file.size,
      share: 0,
      abort: new AbortController(),
    };
    this.uploads.value = [...this.uploads.value, upload];
    const update = (share: number) => {
      this.uploads.value = this.uploads.value.map((other) => (other.id === upload.id ? { ...other, share } : other));
    };
    try {
      const { blobId, size } = await this.store.connection.upload(file, update, upload.abort.signal);
      const type = file.type || "application/octet-stream";
      const attachment: Attachment = { blobId, size, type, name: file.name, cid };
      this.change({ attachments: [...this.current.attachments, attachment] });
    } finally {
      this.uploads.value = this.uploads.value.filter((other) => other.id !== upload.id);
    }
  }

  /** Saves an unchanged draft again if its date is wrong. A lack of room for that must not prevent sending. */
  private async updateDate(): Promise<void> {
    const { attempt, sendAt, savedDateMs } = this;
    const isRight = sendAt ? sendAt.getTime() === savedDateMs : Math.abs(Date.now() - savedDateMs) <= DATE_ERROR_MS_MAX;
    if (isRight) return;
    this.change({});
    await this.save().catch((error) => {
      if (!(error instanceof MethodError)) throw error;
      if (this.emailId && attempt === this.attempt) this.saveState.value = "saved";
    });
  }

  /** Resolves when the server has accepted the message. {@link cancel} works until `sendAt`, or for a few seconds. */
  async send(sendAt: Date | null = null): Promise<void> {
    this.attempt += 1;
    const { attempt } = this;
    this.submission = null;
    if (!this.emailId) this.saveState.value = "changed";
    this.unsaved.add(this);
    this.sendAt = sendAt;
    try {
      await this.save();
      if (attempt === this.attempt) await this.updateDate();
    } finally {
      if (this.sendAt === sendAt) this.sendAt = null;
    }
    if (this.isSuperseded) {
      this.isSuperseded = false;
      throw new DraftSuperseded();
    }
    const { store, emailId: draftId, identity } = this;
    const { origin, sharedAccountId, to, cc, bcc } = this.current;
    if (!draftId || !identity) throw new MethodError("serverFail");
    const [drafts, sent] = [await store.roleMailbox("drafts"), await store.roleMailbox("sent")];
    if (attempt !== this.attempt) throw new Canceled();
    const asDraft = (isDraft: boolean) =>
      patchOf({ keywords: { $draft: isDraft }, mailboxIds: { [drafts.id]: isDraft, [sent.id]: !isDraft } });
    const marked = origin && (sharedAccountId || !store.email(origin.id)?.keywords[origin.keyword]) ? origin : null;
    const mark = (batch: Batch, isSet: boolean) =>
      marked &&
      batch.call("Email/set", {
        accountId: sharedAccountId ?? store.connection.accountId,
        update: { [marked.id]: patchOf({ keywords: { [marked.keyword]: isSet } }) },
      });
    const follow = (batch: Batch) => mark(batch, true);
    this.unmark = () => {
      if (!marked) return;
      if (sharedAccountId) store.outbox.send((batch) => mark(batch, false)).catch(() => {});
      else store.change(new Map([[marked.id, { keywords: { [marked.keyword]: false } }]]));
    };
    const email = { draftId, onSent: asDraft(false), onCanceled: asDraft(true) };
    this.submission = new Submission(store.outbox, {
      identity,
      recipients: [...to, ...cc, ...bcc],
      email,
      sendAt,
      follow,
    });
    this.unsaved.delete(this);
    try {
      await this.submission.accepted;
    } catch (error) {
      if (error instanceof MethodError) this.unmark();
      this.isQueued = error instanceof SignedOut;
      if (!(error instanceof CreationRefused && error.refusal.properties?.includes("emailId"))) throw error;
      this.emailId = null;
      throw new DraftSuperseded();
    }
    this.removeEarlier().catch(() => {});
  }

  /** Undoes sending. Resolves to true if the message is a draft again, and to false if it was already sent. */
  async cancel(): Promise<boolean> {
    this.attempt += 1;
    if (!this.submission) return true;
    const wasCanceled = await this.submission.cancel();
    if (wasCanceled) this.unmark();
    return wasCanceled;
  }

  /** Deletes the draft after a delay, during which {@link restore} can undo this. */
  async discard(): Promise<void> {
    this.isDiscarded = true;
    clearTimeout(this.timer);
    this.unsaved.delete(this);
    for (const upload of this.uploads.value) upload.abort.abort();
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
