/** The messages that a session is writing or sending, and their windows. At most one window is not minimised. */

import { batch, type Signal, signal } from "@preact/signals";
import type { App, Notice } from "../app.ts";
import { SignedOut, unansweredSince } from "../jmap/http.ts";
import type { Email, GetResponse, Id } from "../jmap/types.ts";
import { Composition, type CompositionHost, type StoredDraft } from "../mail/composition.ts";
import { notedKeys, writeNote } from "../mail/draft-notes.ts";
import { emptyDraft, textToHtml } from "../mail/drafts.ts";
import { LocalDrafts } from "../mail/local-drafts.ts";
import { forTemplate } from "../mail/template-signature.ts";
import { vault } from "../session/vault.ts";
import { mediumDate, t } from "../texts/index.ts";
import { keyBuffer } from "./drafts.ts";
import { loadQuotation } from "./quotation.ts";
import { followSending, sendFailure } from "./sending.ts";

export type ComposerSize = "minimised" | "normal" | "maximised";

export interface ComposerWindow {
  composition: Composition;
  size: Signal<ComposerSize>;
  warning: Signal<string | null>;
  /** Set to move the focus into the window, which then resets it. */
  wantsFocus: Signal<boolean>;
}

/** A send that was interrupted longer ago is not resumed. The server recognises a retry for seven days. */
const RESUME_MS_MAX = 6 * 86_400_000;

const byApp = new WeakMap<App, Composers>();

/** Each user's latest session in this page. The next one continues its messages. */
const byAccount = new Map<Id, Composers>();

export function composersOf(app: App): Composers {
  const composers = byApp.get(app) ?? new Composers(app);
  byApp.set(app, composers);
  return composers;
}

function isTyping(): boolean {
  return document.activeElement?.matches(":read-write, .composer *") ?? false;
}

class Composers implements CompositionHost {
  readonly windows = signal<ComposerWindow[]>([]);
  readonly local: LocalDrafts;
  readonly unsaved: Set<object>;

  constructor(private readonly app: App) {
    this.local = new LocalDrafts(vault);
    this.unsaved = app.unsaved;
  }

  get shared() {
    return this.app.shared.stores.peek();
  }

  get isStopped(): boolean {
    return this.app.isStopped;
  }

  /** The messages that are open, or that the server does not have yet. */
  private get compositions(): Composition[] {
    const unsaved = [...this.unsaved].filter((work) => work instanceof Composition);
    return [...new Set([...this.windows.peek().map(({ composition }) => composition), ...unsaved])];
  }

  find(emailId: Id): Composition | undefined {
    return this.compositions.find((composition) => composition.isSavedAs(emailId));
  }

  /** Opens a window at the user's request. Returns false if it stays minimised, as the user is typing elsewhere. */
  open(composition: Composition, mayTakeKeys = false): boolean {
    return batch(() => {
      const window = this.windowOf(composition);
      const isShown = !isTyping() || (mayTakeKeys && (document.activeElement === keyBuffer || keyBuffer.value !== ""));
      if (isShown) this.resize(window, "normal");
      return isShown;
    });
  }

  /** Brings a message back after a failure, without taking the focus or another message's place. */
  private warn(composition: Composition, warning: string): void {
    batch(() => {
      const hasRoom = !isTyping() && this.windows.peek().every(({ size }) => size.peek() === "minimised");
      const window = this.windowOf(composition);
      window.warning.value = warning;
      if (hasRoom) window.size.value = "normal";
    });
  }

  private windowOf(composition: Composition): ComposerWindow {
    const known = this.windows.peek().find((window) => window.composition === composition);
    if (known) return known;
    const window: ComposerWindow = {
      composition,
      size: signal("minimised"),
      warning: signal(null),
      wantsFocus: signal(false),
    };
    this.windows.value = [...this.windows.peek(), window];
    composition.isOpen = true;
    return window;
  }

  resize(window: ComposerWindow, size: ComposerSize): void {
    batch(() => {
      window.size.value = size;
      if (size === "minimised") return;
      window.wantsFocus.value = true;
      for (const other of this.windows.peek()) {
        if (other === window) continue;
        if (other.composition.isUntouched && !other.warning.peek()) this.remove(other.composition);
        else other.size.value = "minimised";
      }
    });
  }

  private remove(composition: Composition): void {
    composition.isOpen = false;
    this.windows.value = this.windows.peek().filter((window) => window.composition !== composition);
  }

  close(composition: Composition): void {
    this.remove(composition);
    if (composition.isUntouched) return;
    const offline = this.local.isFailing.peek() ? "notSaved" : "savedLocally";
    this.app.notify(t(unansweredSince.peek() === null ? "draftKept" : offline));
    composition.commitTyped();
    this.save(composition, this.app.notice.peek());
  }

  /** A failure withdraws `notice`. */
  private save(composition: Composition, notice: Notice | null = null): void {
    composition.save().catch((error) => {
      if (error instanceof SignedOut) return;
      this.app.dismiss(notice);
      this.warn(composition, t("draftNotSaved", { reason: sendFailure(error) }));
    });
  }

  discard(composition: Composition): void {
    this.remove(composition);
    void composition.discard().then(() => this.app.list.peek()?.withdrawMoved());
    this.app.notify(t("discarded"), () => {
      composition.restore();
      this.open(composition);
    });
  }

  send(composition: Composition, sendAt: Date | null): void {
    this.remove(composition);
    const accepted = composition.send(sendAt);
    followSending(this.app, {
      accepted,
      cancel: () => composition.cancel(),
      doneText: sendAt ? t("scheduledFor", { date: mediumDate(sendAt.toISOString()) }) : t("messageSent"),
      onUnsent: () => this.open(composition),
      onRefused: (text) => {
        this.warn(composition, text);
        if (this.windowOf(composition).size.peek() === "minimised") this.app.notify(text);
      },
    });
  }

  /** The window of an edited template closes. Any other message stays, and can still be sent. */
  async saveAsTemplate(composition: Composition): Promise<void> {
    try {
      const isCurrent = await composition.saveAsTemplate((draft, text) =>
        forTemplate(draft, text, composition.identity),
      );
      this.app.notify(t("templateSaved"));
      if (!isCurrent || !composition.current.templateId || !composition.isOpen) return;
      this.remove(composition);
      await composition.discard();
    } catch (error) {
      if (!(error instanceof SignedOut)) this.app.notify(t("templateNotSaved", { reason: sendFailure(error) }));
    }
  }

  onNotCopied(error: unknown): void {
    this.app.notify(t("notInTeamSent", { reason: sendFailure(error) }));
  }

  loadQuotation(composition: Composition): void {
    if (!composition.current.pendingQuote) return;
    composition.addQuotation(loadQuotation(this.app, composition)).catch((error) => {
      if (!composition.isOpen && !this.unsaved.has(composition)) return;
      this.warn(composition, t("quoteFailed", { reason: sendFailure(error) }));
    });
  }

  /** Continues the messages of the user's previous session, and of pages that have closed. */
  async resume(): Promise<void> {
    const { accountId } = this.app.connection;
    const interrupted = byAccount.get(accountId)?.compositions ?? [];
    const ids = await this.local.ids();
    if (interrupted.length + ids.length + notedKeys(accountId).size > 0) await this.app.requireIdentities();
    if (this.isStopped) return;
    byAccount.set(accountId, this);
    for (const composition of interrupted) this.restore(composition.stored());
    const isNew = (id: string) => !this.compositions.some((composition) => composition.id === id);
    for (const id of ids.filter(isNew)) void this.local.adopt(id).then((stored) => stored && this.restore(stored));
    this.restoreKeys(accountId);
  }

  /** Text that was typed for a composer that never opened becomes a new message. */
  private restoreKeys(accountId: Id): void {
    const identities = this.app.identities.peek();
    for (const [id, text] of notedKeys(accountId)) {
      if (keyBuffer.value && keyBuffer.name === id) continue;
      const composition = new Composition(this.app.store, identities, emptyDraft(identities[0]), null, this);
      composition.change({ text, html: textToHtml(text) });
      this.open(composition);
      writeNote(accountId, "keys", id, "");
    }
  }

  private restore(stored: StoredDraft): void {
    const { id, uploads } = stored;
    const isLate = stored.sending !== null && Date.now() - stored.sending.since > RESUME_MS_MAX;
    // Once submitted, the message is on the server: in Sent, or else in Drafts.
    if (isLate && stored.sending?.plan) return void this.closeLateSend(stored).catch(() => {});
    const sending = isLate ? null : stored.sending;
    const composition = Composition.fromStored(
      this.app.store,
      this.app.identities.peek(),
      { ...stored, sending },
      this,
    );
    this.loadQuotation(composition);
    if (sending) this.send(composition, sending.sendAt);
    else if (stored.isStale) this.warn(composition, t("draftStale"));
    else if (isLate) this.warn(composition, t("notSent", { reason: t("draftKept") }));
    else if (stored.isOpen) this.open(composition);
    if (!sending) this.save(composition);
    for (const { id: uploadId, name } of uploads) {
      this.local
        .readFile(id, uploadId)
        .then((file) => (file ? composition.attach(file) : Promise.reject()))
        .catch((error) => error instanceof DOMException || this.warn(composition, t("attachmentFailed", { name })));
    }
  }

  private async closeLateSend({ id, emailId }: StoredDraft): Promise<void> {
    const { connection, outbox } = this.app.store;
    await outbox.idle();
    const args = { ids: emailId ? [emailId] : [], properties: ["keywords"] };
    const { list } = await connection.call<GetResponse<Email>>("Email/get", args);
    if (list[0]?.keywords.$draft) this.app.notify(t("notSent", { reason: t("draftKept") }));
    await this.local.write(id, null);
  }

  /** Sends or saves all messages. Resolves to false if one was refused. */
  async settle(): Promise<boolean> {
    const sending = this.compositions.filter(({ isSending }) => isSending);
    await Promise.allSettled(this.compositions.map((composition) => composition.settle()));
    return !sending.some(({ isOpen }) => isOpen);
  }
}
