/** The composer window. */
import { useSignal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";
import type { EmailAddress } from "../jmap/types.ts";
import { formatAddress, isAddress } from "../mail/addresses.ts";
import { type Composition, FileTooLarge, type SaveState } from "../mail/composition.ts";
import { loadContacts } from "../mail/contacts.ts";
import { type Draft, isAttachmentForgotten, signatureHtml } from "../mail/drafts.ts";
import { formatSize, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { Editor } from "./editor.tsx";
import { Icon, IconButton } from "./icons.tsx";
import { Recipients } from "./recipients.tsx";
import { followSending } from "./sending.ts";

const SAVE_TEXTS = { clean: null, changed: "notSaved", saving: "saving", saved: "saved" } as const;

function SaveNote({ state }: { state: SaveState }) {
  const key = SAVE_TEXTS[state];
  return <span class="muted save-note">{key && t(key)}</span>;
}

function Files({ composition }: { composition: Composition }) {
  const { attachments } = composition.draft.value;
  const listed = attachments.filter((attachment) => !attachment.cid);
  const uploads = composition.uploads.value;
  if (listed.length + uploads.length === 0) return null;
  return (
    <ul class="attachments">
      {listed.map((attachment) => (
        <li key={attachment.blobId}>
          <span class="file">
            <Icon name="file" />
            <span dir="auto">{attachment.name || t("unnamed")}</span>
            <small>{formatSize(attachment.size)}</small>
            <button
              type="button"
              aria-label={t("removeItem", { name: attachment.name })}
              onClick={() => composition.change({ attachments: attachments.filter((other) => other !== attachment) })}
            >
              ×
            </button>
          </span>
        </li>
      ))}
      {uploads.map((upload) => (
        <li key={upload.id}>
          <span class="file">
            <Icon name="file" />
            <span dir="auto">{upload.name}</span>
            <progress value={upload.share} aria-label={upload.name} />
            <button
              type="button"
              aria-label={t("removeItem", { name: upload.name })}
              onClick={() => upload.abort.abort()}
            >
              ×
            </button>
          </span>
        </li>
      ))}
    </ul>
  );
}

/** User-facing reason why the draft cannot be sent yet; null if it can. */
function obstacleOf({ to, cc, bcc }: Draft): string | null {
  const recipients = [...to, ...cc, ...bcc];
  const invalid = recipients.find((recipient) => !isAddress(recipient.email));
  if (invalid) return t("invalidAddress", { address: invalid.email });
  return recipients.length === 0 ? t("noRecipients") : null;
}

export function Composer({ composition }: { composition: Composition }) {
  const app = useApp();
  const draft = composition.draft.value;
  const known = useSignal<EmailAddress[]>([]);
  const hasCopies = useSignal(draft.cc.length + draft.bcc.length > 0);
  const warning = useSignal<string | null>(null);
  const mayGoWithout = useSignal(false);
  const isDropping = useSignal(false);
  const picker = useRef<HTMLInputElement>(null);

  useEffect(() => {
    loadContacts(app.store).then(
      (contacts) => (known.value = contacts),
      () => {},
    );
  }, []);

  async function attach(files: File[], cid: string | null = null) {
    warning.value = null;
    mayGoWithout.value = false;
    const uploads = files.map((file) =>
      composition.attach(file, cid).catch((error) => {
        if (error instanceof DOMException) return;
        const size = formatSize(app.connection.limits.maxSizeUpload);
        const key = error instanceof FileTooLarge ? "attachmentTooLarge" : "attachmentFailed";
        warning.value = t(key, { name: file.name, size });
      }),
    );
    await Promise.all(uploads);
  }

  function close() {
    app.composition.value = null;
    if (composition.saveState.peek() === "clean") return;
    app.notify(t("draftKept"));
    app.keepDraft(composition);
  }

  function send() {
    const current = composition.draft.peek();
    warning.value = obstacleOf(current);
    if (warning.value || composition.uploads.peek().length > 0) return;
    if (
      !mayGoWithout.value &&
      isAttachmentForgotten({ ...current, attachments: composition.shownAttachments }, composition.sentText.text)
    ) {
      warning.value = t("attachmentForgotten");
      mayGoWithout.value = true;
      return;
    }
    app.composition.value = null;
    followSending(app, {
      accepted: composition.send(),
      cancel: () => composition.cancel(),
      doneText: t("messageSent"),
      onUnsent: () => app.write(composition),
    });
  }

  function onKeyDown(event: KeyboardEvent) {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) send();
    else if (event.key === "Escape") close();
    else return;
    event.preventDefault();
  }

  const recipients = (key: "to" | "cc" | "bcc") => (
    <Recipients
      label={t(key)}
      name={key}
      addresses={draft[key]}
      contacts={known.value}
      hasFocus={key === "to" && draft.to.length === 0}
      onChange={(addresses) => composition.change({ [key]: addresses })}
    />
  );

  return (
    <section
      class={`composer ${isDropping.value ? "dropping" : ""}`}
      aria-label={draft.subject || t("newMessage")}
      onKeyDown={onKeyDown}
      onDragOver={(event) => {
        event.preventDefault();
        isDropping.value = true;
      }}
      onDragLeave={() => (isDropping.value = false)}
      onDrop={(event) => {
        event.preventDefault();
        isDropping.value = false;
        void attach([...(event.dataTransfer?.files ?? [])]);
      }}
    >
      <header>
        <h2 dir="auto">{draft.subject || t("newMessage")}</h2>
        <SaveNote state={composition.saveState.value} />
        <IconButton icon="close" label={t("close")} shortcut="Esc" onClick={close} />
      </header>
      {composition.identities.length > 1 && (
        <label class="field">
          <span>{t("from")}</span>
          <select
            value={composition.identity?.id}
            onChange={(event) => composition.change({ identityId: event.currentTarget.value })}
          >
            {composition.identities.map((identity) => (
              <option key={identity.id} value={identity.id}>
                {formatAddress(identity)}
              </option>
            ))}
          </select>
        </label>
      )}
      <div class="first-recipients">
        {recipients("to")}
        {!hasCopies.value && (
          <button type="button" class="quiet" onClick={() => (hasCopies.value = true)}>
            {t("cc")}/{t("bcc")}
          </button>
        )}
      </div>
      {hasCopies.value && recipients("cc")}
      {hasCopies.value && recipients("bcc")}
      <label class="field">
        <span>{t("subject")}</span>
        <input
          type="text"
          dir="auto"
          value={draft.subject}
          onInput={(event) => composition.change({ subject: event.currentTarget.value })}
        />
      </label>
      <Editor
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
        onImage={(file, cid) => void attach([file], cid)}
        onFiles={(files) => void attach(files)}
      />
      <Files composition={composition} />
      {warning.value && (
        <p class="warning" role="alert">
          {warning.value}
        </p>
      )}
      <footer>
        <button type="button" class="primary" title="Ctrl+Enter" onClick={send}>
          {mayGoWithout.value && warning.value ? t("sendAnyway") : t("send")}
        </button>
        <IconButton icon="clip" label={t("attach")} onClick={() => picker.current?.click()} />
        <input
          ref={picker}
          type="file"
          multiple
          hidden
          onChange={(event) => {
            void attach([...(event.currentTarget.files ?? [])]);
            event.currentTarget.value = "";
          }}
        />
        <span class="space" />
        <IconButton
          icon="trash"
          label={t("discard")}
          onClick={() => {
            app.composition.value = null;
            void composition.discard().then(() => app.list.peek()?.withdrawMoved());
            app.notify(t("discarded"), () => {
              composition.restore();
              app.composition.value = composition;
            });
          }}
        />
      </footer>
    </section>
  );
}
