/** Conversation view: read messages are collapsed to one line, and the others are expanded. */
import { useSignal } from "@preact/signals";
import { useLayoutEffect, useRef } from "preact/hooks";
import type { Email, EmailAddress, EmailSummary, Id } from "../jmap/types.ts";
import { displayName, formatAddress, isSameAddress } from "../mail/addresses.ts";
import { messageFileName } from "../mail/file-names.ts";
import { formatSize, longDate, mediumDate, shortDate, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { saveFile } from "./download.ts";
import { continueDraft, writeFrom } from "./drafts.ts";
import { Icon, IconButton, type IconName } from "./icons.tsx";
import { calendarPart, InvitationCard } from "./invitation-card.tsx";
import { MessageBody } from "./message-body.tsx";
import { MoveMenu } from "./move-menu.tsx";
import { filterLike } from "./rule-editor.tsx";

function Addresses({ label, addresses }: { label: string; addresses: EmailAddress[] | null }) {
  if (!addresses?.length) return null;
  return (
    <>
      <dt>{label}</dt>
      <dd dir="auto">{addresses.map(formatAddress).join(", ")}</dd>
    </>
  );
}

function Details({ email }: { email: Email }) {
  const app = useApp();
  const name = messageFileName(email.subject);
  return (
    <dl class="details">
      <Addresses label={t("from")} addresses={email.from} />
      <Addresses label={t("to")} addresses={email.to} />
      <Addresses label={t("cc")} addresses={email.cc} />
      <Addresses label={t("bcc")} addresses={email.bcc} />
      <dt>{t("date")}</dt>
      <dd>{longDate(email.sentAt ?? email.receivedAt)}</dd>
      <dt />
      <dd>
        <button type="button" class="quiet" onClick={() => void saveFile(app, email.blobId, name)}>
          {t("downloadOriginal")} ({formatSize(email.size)})
        </button>
      </dd>
    </dl>
  );
}

function OpenMessage({ email, onFold }: { email: Email; onFold: () => void }) {
  const app = useApp();
  const hasDetails = useSignal(false);
  const sender = email.from?.[0];
  const recipients = [...(email.to ?? []), ...(email.cc ?? [])];
  const isDraft = email.keywords.$draft;
  const invitation = calendarPart(email);
  return (
    <article class="message" aria-label={sender && displayName(sender)}>
      <header>
        <button type="button" class="message-head" data-folds={email.id} aria-expanded="true" onClick={onFold}>
          <strong dir="auto">{sender ? displayName(sender) : t("noSender")}</strong>
          {sender?.name && <span class="muted message-address">{sender.email}</span>}
        </button>
        <time dateTime={email.receivedAt} title={longDate(email.receivedAt)}>
          {mediumDate(email.receivedAt)}
        </time>
        {isDraft ? (
          <button type="button" class="primary" onClick={() => writeFrom(app, "continue", email)}>
            {t("editDraft")}
          </button>
        ) : (
          <IconButton icon="reply" label={t("reply")} shortcut="r" onClick={() => writeFrom(app, "reply", email)} />
        )}
        <button
          type="button"
          class="message-to quiet"
          aria-expanded={hasDetails.value}
          title={t("showDetails")}
          onClick={() => (hasDetails.value = !hasDetails.value)}
        >
          <span dir="auto">{t("toRecipients", { names: recipients.map(displayName).join(", ") })}</span>
        </button>
      </header>
      {hasDetails.value && <Details email={email} />}
      {invitation && <InvitationCard email={email} part={invitation} />}
      <MessageBody email={email} />
    </article>
  );
}

function FoldedMessage({ email, onOpen }: { email: EmailSummary; onOpen: () => void }) {
  const sender = email.from?.[0];
  return (
    <article class="message folded">
      <button type="button" data-folds={email.id} aria-expanded="false" onClick={onOpen}>
        {email.keywords.$draft ? (
          <strong class="draft">{t("draft")}</strong>
        ) : (
          <strong dir="auto">{sender ? displayName(sender) : t("noSender")}</strong>
        )}
        <span class="muted" dir="auto">
          {email.preview}
        </span>
        <time dateTime={email.receivedAt}>{shortDate(email.receivedAt)}</time>
      </button>
    </article>
  );
}

function Toolbar({ emails }: { emails: EmailSummary[] }) {
  const app = useApp();
  const isMoving = app.isMoving;
  const isFlagged = emails.some((email) => email.keywords.$flagged);
  const isTrash = app.mailbox.value?.role === "trash";
  const isJunk = app.mailbox.value?.role === "junk";
  const isOwn = ({ from }: EmailSummary) =>
    from?.some((sender) => app.identities.value.some((own) => isSameAddress(own, sender)));
  const received = emails.findLast((email) => !isOwn(email)) ?? emails.at(-1);
  return (
    <div class="toolbar" role="toolbar" aria-label={t("more")}>
      <IconButton icon="back" label={t("back")} shortcut="u" class="to-list" onClick={() => app.closeConversation()} />
      <IconButton icon="archive" label={t("archiveAction")} shortcut="e" onClick={() => app.archive()} />
      <IconButton
        icon="trash"
        label={t(isTrash ? "deleteForever" : "deleteAction")}
        shortcut="#"
        onClick={() => app.delete()}
      />
      <IconButton icon="junk" label={isJunk ? t("notJunk") : t("junkAction")} shortcut="!" onClick={() => app.junk()} />
      <span class="menu-anchor">
        <IconButton icon="move" label={t("moveTo")} shortcut="v" onClick={() => (isMoving.value = !isMoving.value)} />
        {isMoving.value && <MoveMenu />}
      </span>
      <IconButton
        icon="star"
        label={isFlagged ? t("unstar") : t("star")}
        shortcut="s"
        isFilled={isFlagged}
        class={isFlagged ? "starred" : ""}
        onClick={() => app.toggleStar()}
      />
      <IconButton
        icon="unread"
        label={t("markUnread")}
        shortcut="Shift+U"
        onClick={() => {
          app.markRead(false);
          app.closeConversation();
        }}
      />
      {app.filters.isSupported && received && (
        <IconButton
          icon="filter"
          label={t("filterLike")}
          onClick={() => void filterLike(app, received).catch((error) => app.reportFailure(error))}
        />
      )}
    </div>
  );
}

function Answers({ email }: { email: Email }) {
  const app = useApp();
  const hasOthers = (email.to?.length ?? 0) + (email.cc?.length ?? 0) > 1;
  const button = (kind: "reply" | "replyAll" | "forward", icon: IconName) => (
    <button type="button" onClick={() => writeFrom(app, kind, email)}>
      <Icon name={icon} />
      {t(kind)}
    </button>
  );
  return (
    <div class="answers">
      {button("reply", "reply")}
      {hasOthers && button("replyAll", "replyAll")}
      {button("forward", "forward")}
    </div>
  );
}

export function Conversation({ threadId, emailId }: { threadId: Id; emailId: Id | null }) {
  const app = useApp();
  const { store } = app;
  const unfolded = useSignal<ReadonlyMap<Id, boolean>>(new Map());
  const hasFailed = useSignal(false);
  const top = useRef<HTMLElement>(null);
  const toggled = useRef<Id | null>(null);
  store.revision.value;
  const single = emailId ? store.email(emailId) : undefined;
  const emails = single ? [single] : store.threadEmails(threadId).filter((email) => app.isInConversation(email));
  const last = emails.findLast((email) => !email.keywords.$draft) ?? emails.at(-1);

  useLayoutEffect(() => {
    hasFailed.value = false;
    unfolded.value = new Map();
    top.current?.scrollTo(0, 0);
    app.openConversation(threadId, emailId).then(
      (initiallyOpen) => {
        unfolded.value = new Map(initiallyOpen.map((id) => [id, true]));
      },
      () => {
        hasFailed.value = true;
      },
    );
  }, [threadId, emailId]);

  // Folding replaces the button that had the focus.
  useLayoutEffect(() => {
    const heads = top.current?.querySelectorAll<HTMLElement>("[data-folds]") ?? [];
    [...heads].find((head) => head.dataset.folds === toggled.current)?.focus();
    toggled.current = null;
  });

  if (hasFailed.value) return <div class="empty">{t("loadFailed")}</div>;
  const subject = emails[0]?.subject?.trim() || t("noSubject");
  const toggle = (id: Id, isOpen: boolean) => {
    toggled.current = id;
    unfolded.value = new Map(unfolded.value).set(id, isOpen);
  };
  const lastFull = last && store.fullEmail(last.id);
  return (
    <section class="conversation" ref={top} aria-label={subject}>
      <Toolbar emails={emails} />
      {emails.length > 0 && <h1 dir="auto">{subject}</h1>}
      {emails.map((email) => {
        const full = store.fullEmail(email.id);
        const isOpen = unfolded.value.get(email.id) ?? email === last;
        return isOpen && full ? (
          <OpenMessage key={email.id} email={full} onFold={() => toggle(email.id, false)} />
        ) : (
          <FoldedMessage
            key={email.id}
            email={email}
            onOpen={() => (email.keywords.$draft ? void continueDraft(app, email) : toggle(email.id, true))}
          />
        );
      })}
      {lastFull && !lastFull.keywords.$draft && <Answers email={lastFull} />}
    </section>
  );
}
