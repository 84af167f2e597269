/**
 * The composer window. It is mounted once, outside the panes, so that opening other mail cannot disturb the text. While
 * the conversation that it answers is open, CSS docks it below that conversation.
 */
import { useSignal } from "@preact/signals";
import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import { isAddress } from "../mail/addresses.ts";
import { type Composition, FileTooLarge } from "../mail/composition.ts";
import { type Draft, isAttachmentForgotten, newCid, signatureHtml } from "../mail/drafts.ts";
import { dataUrl } from "../mail/embedded-images.ts";
import { delayMsMax } from "../mail/scheduled.ts";
import { mediumDate, t } from "../texts/index.ts";
import { useBackButton } from "./back-button.ts";
import { composerSize } from "./compose.ts";
import { HeaderFields } from "./composer-fields.tsx";
import { Files } from "./composer-files.tsx";
import { useApp } from "./context.ts";
import { Editor } from "./editor.tsx";
import { IconButton } from "./icons.tsx";
import { PlainEditor, toggleFormat } from "./plain-editor.tsx";
import { SendLater } from "./send-later.tsx";
import { followSending, sendFailure } from "./sending.ts";

const SAVE_TEXTS = { clean: null, changed: "notSaved", saving: "saving", saved: "saved" } as const;

function TitleBar({ composition, onClose }: { composition: Composition; onClose: () => void }) {
  const saveText = SAVE_TEXTS[composition.saveState.value];
  const size = composerSize.value;
  const toggle = (other: typeof size) => (composerSize.value = size === other ? "normal" : other);
  return (
    <header>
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
  const invalid = recipients.find((recipient) => !isAddress(recipient.email));
  if (invalid) return t("invalidAddress", { address: invalid.email });
  return recipients.length === 0 ? t("noRecipients") : null;
}

const hasFiles = (event: DragEvent) => event.dataTransfer?.types.includes("Files");

export function Composer({ composition }: { composition: Composition }) {
  const app = useApp();
  const draft = composition.draft.value;
  const warning = useSignal<string | null>(null);
  const mayGoWithout = useSignal(false);
  const isDropping = useSignal(false);
  const isScheduling = useSignal(false);
  /** Set while sending waits for uploads. */
  const waiting = useSignal<{ sendAt: Date | null } | null>(null);
  const picker = useRef<HTMLInputElement>(null);
  /** Pictures that the user has inserted. Unlike quoted ones, they may be the attachment that the text mentions. */
  const ownCids = useRef(new Set<string>());
  const isUploading = composition.uploads.value.length > 0;
  const size = composerSize.value;
  const { view, account, threadId } = app.route.value;
  const isAnswered = threadId !== null && threadId === draft.threadId && account === (draft.sharedAccountId ?? null);
  const isInline = size === "normal" && view === "mail" && isAnswered;

  useLayoutEffect(() => {
    composerSize.value = "normal";
    return () => {
      // The user has pressed Send, and may think that the message is on its way.
      if (waiting.peek()) app.notify(t("notSent", { reason: t("draftKept") }));
    };
  }, []);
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
    mayGoWithout.value = false;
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

  function close() {
    app.composition.value = null;
    if (composition.saveState.peek() === "clean") return;
    app.notify(t("draftKept"));
    app.keepDraft(composition);
  }

  function discard() {
    waiting.value = null;
    app.composition.value = null;
    void composition.discard().then(() => app.list.peek()?.withdrawMoved());
    app.notify(t("discarded"), () => {
      composition.restore();
      app.write(composition);
    });
  }

  /** Shows what speaks against sending. A forgotten attachment does so only once. */
  function mayBeSent(): boolean {
    const { current, identity, sentText, shownAttachments, uploads } = composition;
    warning.value = obstacleOf(current);
    if (warning.value) return false;
    const isOwn = ({ cid }: { cid: string | null }) => !cid || ownCids.current.has(cid);
    if (mayGoWithout.value || uploads.value.some(isOwn)) return true;
    const own = { ...current, attachments: shownAttachments.filter(isOwn) };
    if (!isAttachmentForgotten(own, current.text ?? sentText.text, identity?.textSignature)) return true;
    warning.value = t("attachmentForgotten");
    mayGoWithout.value = true;
    return false;
  }

  function send(sendAt: Date | null = null) {
    isScheduling.value = false;
    waiting.value = null;
    if (app.composition.peek() !== composition || !mayBeSent()) return;
    if (composition.uploads.peek().length > 0) {
      waiting.value = { sendAt };
      return;
    }
    app.composition.value = null;
    followSending(app, {
      accepted: composition.send(sendAt),
      cancel: () => composition.cancel(),
      doneText: sendAt ? t("scheduledFor", { date: mediumDate(sendAt.toISOString()) }) : t("messageSent"),
      onUnsent: () => app.write(composition),
    });
  }

  function onKeyDown(event: KeyboardEvent) {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) send();
    else if (event.key === "Escape" && !event.isComposing) close();
    else return;
    event.preventDefault();
  }

  return (
    <section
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
      <TitleBar composition={composition} onClose={close} />
      <HeaderFields composition={composition} />
      {draft.text === null ? (
        <Editor
          label={t("body")}
          html={draft.html}
          signature={signatureHtml(composition.identity)}
          hasFocus={draft.to.length > 0}
          onStart={(sent) => {
            composition.sentText = sent;
          }}
          onChange={(html, sent) => {
            composition.sentText = sent;
            composition.change({ html });
          }}
          onImage={attachInline}
          onFiles={attach}
        />
      ) : (
        <PlainEditor
          text={draft.text}
          hasFocus={draft.to.length > 0}
          onChange={(text) => composition.change({ text })}
          onFiles={attach}
        />
      )}
      <Files composition={composition} />
      {warning.value && (
        <p class="warning" role="alert">
          {warning.value}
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
          {mayGoWithout.value && warning.value ? t("sendAnyway") : t("send")}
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
        <IconButton icon="trash" label={t("discard")} onClick={discard} />
      </footer>
      {isScheduling.value && (
        <SendLater delayMsMax={delayMsMax(app.connection)} onPick={send} onClose={() => (isScheduling.value = false)} />
      )}
    </section>
  );
}
