/**
 * The composer windows. Each is mounted once, outside the panes, so that opening other mail cannot disturb the text. While
 * the conversation that it answers is open, CSS docks it below that conversation.
 */
import { useSignal } from "@preact/signals";
import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import { unansweredSince } from "../jmap/http.ts";
import { isRecipient } from "../mail/addresses.ts";
import { FileTooLarge } from "../mail/composition.ts";
import {
  type Draft,
  fileOf,
  isAttachmentForgotten,
  isBlank,
  newCid,
  type Picture,
  signatureHtml,
} from "../mail/drafts.ts";
import { dataUrl } from "../mail/embedded-images.ts";
import { delayMsMax } from "../mail/scheduled.ts";
import { sentTextOfHtml } from "../outgoing/sent-text.ts";
import { t } from "../texts/index.ts";
import { useBackButton } from "./back-button.ts";
import { HeaderFields } from "./composer-fields.tsx";
import { Files } from "./composer-files.tsx";
import { type ComposerWindow, composersOf } from "./composers.ts";
import { useApp } from "./context.ts";
import { keyBuffer } from "./drafts.ts";
import { Editor, type InsertRef } from "./editor.tsx";
import { Icon, IconButton } from "./icons.tsx";
import { PlainEditor, toggleFormat } from "./plain-editor.tsx";
import { SendLater } from "./send-later.tsx";
import { sendFailure } from "./sending.ts";
import { TemplatePicker } from "./template-picker.tsx";

const SAVE_TEXTS = { clean: null, changed: null, saving: "saving", saved: "saved" } as const;

export function ComposerWindows() {
  const windows = composersOf(useApp()).windows.value;
  const minimised = windows.filter(({ size }) => size.value === "minimised");
  return windows.map((window) => <Composer key={window} window={window} row={minimised.indexOf(window)} />);
}

function TitleBar({ window, onClose }: { window: ComposerWindow; onClose: () => void }) {
  const composers = composersOf(useApp());
  const { composition, warning } = window;
  const state = composition.saveState.value;
  const isLocal = (state === "changed" || state === "saving") && unansweredSince.value !== null;
  const saveText = isLocal ? (composers.local.isFailing.value ? "notSaved" : "savedLocally") : SAVE_TEXTS[state];
  const size = window.size.value;
  const toggle = (other: typeof size) => composers.resize(window, size === other ? "normal" : other);
  return (
    <header>
      {size === "minimised" && warning.value && (
        <span class="warning" role="img" aria-label={warning.value} title={warning.value}>
          <Icon name="warning" />
        </span>
      )}
      {/* biome-ignore lint/a11y/useKeyWithClickEvents: the button beside it does the same */}
      <h2 dir="auto" onClick={() => size === "minimised" && toggle(size)}>
        {composition.current.subject || t("newMessage")}
      </h2>
      <span class="muted save-note">{saveText && t(saveText)}</span>
      <IconButton
        icon={size === "minimised" ? "up" : "minus"}
        label={t(size === "minimised" ? "restoreSize" : "minimise")}
        onClick={() => toggle("minimised")}
      />
      <IconButton
        icon={size === "maximised" ? "shrink" : "expand"}
        label={t(size === "maximised" ? "restoreSize" : "maximise")}
        class="maximise"
        onClick={() => toggle("maximised")}
      />
      <IconButton icon="close" label={t("close")} shortcut="Esc" onClick={onClose} />
    </header>
  );
}

/** User-facing reason why the draft cannot be sent yet; null if it can. */
function obstacleOf({ to, cc, bcc }: Draft): string | null {
  const recipients = [...to, ...cc, ...bcc];
  const invalid = recipients.find((recipient) => !isRecipient(recipient.email));
  if (invalid) return t("invalidAddress", { address: invalid.email });
  return recipients.length === 0 ? t("noRecipients") : null;
}

const hasFiles = (event: DragEvent) => event.dataTransfer?.types.includes("Files");

/** Focuses the first field to fill in, and types there what the user has typed while the window was loading. */
function focusIn(element: HTMLElement | null, { to }: Draft): void {
  element?.querySelector<HTMLElement>(to.length > 0 ? ".editor" : ".recipients input")?.focus();
  if (keyBuffer.value) document.execCommand("insertText", false, keyBuffer.value);
  keyBuffer.value = "";
  // Removes the stored copy.
  keyBuffer.dispatchEvent(new Event("input"));
  keyBuffer.remove();
}

/** `row` is the place in the stack of minimised windows. */
function Composer({ window, row }: { window: ComposerWindow; row: number }) {
  const app = useApp();
  const composers = composersOf(app);
  const { composition, warning, wantsFocus } = window;
  const draft = composition.draft.value;
  const element = useRef<HTMLElement>(null);
  /** The question that Send has asked. It does not ask it again. */
  const asked = useSignal<string | null>(null);
  const revision = useSignal(0);
  const alert = composition.identity ? warning.value : t("senderLost", { address: draft.from?.email ?? "" });
  const isDropping = useSignal(false);
  const isScheduling = useSignal(false);
  const isPickingTemplate = useSignal(false);
  const insert: InsertRef = useRef(null);
  /** Set while sending waits for uploads. */
  const waiting = useSignal<{ sendAt: Date | null } | null>(null);
  const picker = useRef<HTMLInputElement>(null);
  /** Pictures that the user has inserted. Unlike quoted ones, they may be the attachment that the text mentions. */
  const ownCids = useRef(new Set<string>());
  const isUploading = composition.uploads.value.length > 0;
  const size = window.size.value;
  const { view, account, threadId } = app.route.value;
  const isAnswered = threadId !== null && threadId === draft.threadId && account === (draft.sharedAccountId ?? null);
  const isInline = size === "normal" && view === "mail" && isAnswered;
  const hasTeamAnswer = () =>
    draft.origin?.keyword === "$answered" &&
    app.shared.byId(draft.sharedAccountId ?? null)?.email(draft.origin.id)?.keywords.$answered;
  const hadTeamAnswer = useRef(hasTeamAnswer());

  useLayoutEffect(() => {
    if (!wantsFocus.value) return;
    wantsFocus.value = false;
    focusIn(element.current, draft);
  }, [wantsFocus.value]);
  // A forward shows what it passes on, unless the user is already writing in the editor.
  useLayoutEffect(() => {
    if (draft.quote && draft.origin?.keyword === "$forwarded" && !element.current?.querySelector(".editor:focus"))
      unfold();
  }, [draft.quote]);
  // Docking shortens the conversation, which may hide the message that is answered.
  useEffect(() => {
    if (!isInline || !draft.origin) return;
    const head = document.querySelector(`[data-folds="${CSS.escape(draft.origin.id)}"]`);
    head?.closest("article")?.scrollIntoView({ block: "nearest" });
  }, [composition]);
  useBackButton(size !== "minimised" && matchMedia("(max-width: 760px)").matches, close);
  useEffect(() => {
    if (waiting.value && !isUploading) send(waiting.value.sendAt);
  }, [waiting.value, isUploading]);

  function attach(files: File[], cid: string | null = null) {
    warning.value = null;
    asked.value = null;
    for (const file of files) {
      composition.attach(file, cid).catch((error) => {
        // The message must not leave without the file.
        waiting.value = null;
        if (error instanceof DOMException) return;
        warning.value = error instanceof FileTooLarge ? sendFailure(error) : t("attachmentFailed", { name: file.name });
      });
    }
  }

  async function attachInline(file: File) {
    const [cid, src] = [newCid(), await dataUrl(file, file.type)];
    ownCids.current.add(cid);
    attach([file], cid);
    return { src, "data-cid": cid, alt: file.name };
  }

  function attachPasted(pictures: Picture[]) {
    for (const picture of pictures) {
      ownCids.current.add(picture.cid);
      attach([fileOf(picture)], picture.cid);
    }
  }

  function unfold() {
    composition.unfoldQuote();
    revision.value += 1;
  }

  function close() {
    composers.close(composition);
    // The user has pressed Send, and may think that the message is on its way.
    if (waiting.peek()) app.notify(t("notSent", { reason: t("draftKept") }));
  }

  /** Asks whether the user has forgotten something; null if nothing suggests that. */
  function question(): string | null {
    const { current, identity, sentText, shownAttachments, uploads } = composition;
    const isOwn = ({ cid }: { cid: string | null }) => !cid || ownCids.current.has(cid);
    if (uploads.value.some(isOwn) || current.pendingQuote?.startsWith("forward")) return null;
    const own = { ...current, attachments: shownAttachments.filter(isOwn) };
    const text = current.text ?? sentText.text;
    if (isBlank(own, text, sentTextOfHtml(signatureHtml(identity)).text)) return t("messageBlank");
    return isAttachmentForgotten(own, text, identity?.textSignature) ? t("attachmentForgotten") : null;
  }

  /** Shows what speaks against sending. */
  function mayBeSent(): boolean {
    composition.commitTyped();
    warning.value = obstacleOf(composition.current);
    if (warning.value || !composition.identity) return false;
    const collision = hasTeamAnswer() && !hadTeamAnswer.current && t("answeredMeanwhile");
    const doubt = [collision, question()].filter(Boolean).join(" ");
    if (!doubt || doubt === asked.value) return true;
    warning.value = doubt;
    asked.value = doubt;
    return false;
  }

  function send(sendAt: Date | null = null) {
    isScheduling.value = false;
    waiting.value = null;
    if (!composition.isOpen || !mayBeSent()) return;
    if (composition.uploads.peek().length > 0) {
      waiting.value = { sendAt };
      return;
    }
    composers.send(composition, sendAt);
  }

  function onKeyDown(event: KeyboardEvent) {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) send();
    else if (event.key === "Escape" && !event.isComposing) close();
    else return;
    event.preventDefault();
  }

  return (
    <section
      ref={element}
      style={{ "--row": row }}
      class={`composer ${isInline ? "inline" : size} ${isDropping.value ? "dropping" : ""}`}
      aria-label={draft.subject || t("newMessage")}
      onKeyDown={onKeyDown}
      onDragOver={(event) => {
        if (!hasFiles(event)) return;
        event.preventDefault();
        isDropping.value = true;
      }}
      onDragLeave={() => (isDropping.value = false)}
      // Captured, so that the editor does not also act on the files.
      onDropCapture={(event) => {
        isDropping.value = false;
        if (!hasFiles(event)) return;
        event.preventDefault();
        event.stopPropagation();
        attach([...(event.dataTransfer?.files ?? [])]);
      }}
    >
      <TitleBar window={window} onClose={close} />
      <HeaderFields composition={composition} />
      {draft.text === null ? (
        <Editor
          label={t("body")}
          html={draft.html}
          signature={signatureHtml(composition.identity)}
          revision={revision.value}
          foldedHtml={draft.quote?.html}
          hasOmissions={draft.hasOmissions}
          insert={insert}
          onStart={(sent) => {
            composition.editorText = sent;
          }}
          onChange={(html, sent) => {
            composition.editorText = sent;
            composition.change({ html });
          }}
          onImage={attachInline}
          onPictures={attachPasted}
          onFiles={attach}
        >
          {draft.quote && (
            <button
              type="button"
              class="quiet quote-note"
              onClick={() => {
                unfold();
                wantsFocus.value = true;
              }}
            >
              <Icon name="more" />
              {t("showQuote")}
            </button>
          )}
        </Editor>
      ) : (
        <PlainEditor
          text={draft.text}
          insert={insert}
          onChange={(text) => composition.change({ text })}
          onFiles={attach}
        />
      )}
      {draft.pendingQuote && <progress class="quote-note" aria-label={t("quote")} />}
      <Files composition={composition} />
      {alert && (
        <p class="warning" role="alert">
          {alert}
        </p>
      )}
      {waiting.value && (
        <p class="scheduled-note" role="alert">
          <span>{t("waitingForUpload")}</span>
          <button type="button" onClick={() => (waiting.value = null)}>
            {t("cancel")}
          </button>
        </p>
      )}
      <footer>
        <button type="button" class="primary" title="Ctrl+Enter" onClick={() => send()}>
          {alert && alert === asked.value ? t("sendAnyway") : t("send")}
        </button>
        {delayMsMax(app.connection) > 0 && (
          <IconButton icon="clock" label={t("sendLater")} onClick={() => (isScheduling.value = mayBeSent())} />
        )}
        <IconButton icon="clip" label={t("attach")} onClick={() => picker.current?.click()} />
        <input
          ref={picker}
          type="file"
          multiple
          hidden
          onChange={(event) => {
            attach([...(event.currentTarget.files ?? [])]);
            event.currentTarget.value = "";
          }}
        />
        <IconButton icon="document" label={t("insertTemplate")} onClick={() => (isPickingTemplate.value = true)} />
        <IconButton
          icon="filePlus"
          label={t("saveAsTemplate")}
          disabled={isUploading}
          onClick={() => void composers.saveAsTemplate(composition)}
        />
        <span class="space" />
        <button
          type="button"
          class="quiet"
          aria-pressed={draft.text !== null}
          // A picture can become a file only once it is uploaded.
          disabled={composition.uploads.value.some(({ cid }) => cid)}
          onClick={() => toggleFormat(composition)}
        >
          {t("plainText")}
        </button>
        <IconButton icon="trash" label={t("discard")} onClick={() => composers.discard(composition)} />
      </footer>
      {isPickingTemplate.value && (
        <TemplatePicker
          composition={composition}
          onInsert={(content) => insert.current?.(content)}
          onClose={() => (isPickingTemplate.value = false)}
        />
      )}
      {isScheduling.value && (
        <SendLater delayMsMax={delayMsMax(app.connection)} onPick={send} onClose={() => (isScheduling.value = false)} />
      )}
    </section>
  );
}
