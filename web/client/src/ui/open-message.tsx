/** An expanded message of a conversation: its header, what the reader should know about it, and its body. */
import { useSignal } from "@preact/signals";
import { useMemo } from "preact/hooks";
import type { Email, EmailSummary } from "../jmap/types.ts";
import { displayName } from "../mail/addresses.ts";
import { senderVerdict } from "../mail/header-fields.ts";
import { plainTexts } from "../mail/message-parts.ts";
import { needsFixedWidth } from "../mail/plain-text.ts";
import { longDate, mediumDate, shortDate, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { canReplyAll } from "./conversation-toolbar.tsx";
import { writeFrom, writeFromTemplate } from "./drafts.ts";
import { Icon, IconButton } from "./icons.tsx";
import { Initials } from "./initials.tsx";
import { calendarPart, InvitationCard } from "./invitation-card.tsx";
import { MessageBody } from "./message-body.tsx";
import { MessageDetails, otherReplyTo } from "./message-details.tsx";
import { MessageMenu } from "./message-menu.tsx";
import { ScheduledNote } from "./scheduled.tsx";
import { SpamNotes } from "./spam-notes.tsx";
import { Unsubscribe } from "./unsubscribe.tsx";

/** Shows that a message is unread or starred. */
export function MessageMarks({ email: { keywords } }: { email: EmailSummary }) {
  return (
    <span class="message-marks">
      {!keywords.$seen && <span class="unread-mark" role="img" aria-label={t("unread")} title={t("unread")} />}
      {keywords.$flagged && (
        <span role="img" aria-label={t("flagged")} title={t("flagged")}>
          <Icon name="star" isFilled />
        </span>
      )}
    </span>
  );
}

export function OpenMessage({ email, onFold }: { email: Email; onFold: () => void }) {
  const app = useApp();
  const hasDetails = useSignal(false);
  const { hasText, isAligned, verdict } = useMemo(() => {
    const texts = plainTexts(email);
    return {
      hasText: texts.length > 0,
      isAligned: texts.some(needsFixedWidth),
      verdict: senderVerdict(email),
    };
  }, [email.id]);
  const isFixedWidth = useSignal(isAligned);
  const sender = email.from?.[0];
  const recipients = (["to", "cc", "bcc"] as const)
    .flatMap((field) => (email[field]?.length ? `${t(field)}: ${email[field].map(displayName).join(", ")}` : []))
    .join(" · ");
  const replyTo = otherReplyTo(email).map((address) => address.email);
  const invitation = calendarPart(email);
  const isReliable = verdict === "passed" && email.from?.length === 1;
  const domain = sender?.email.split("@").at(-1) || t("noSender");
  return (
    <article class="message" aria-label={sender && displayName(sender)}>
      <header>
        <Initials address={sender} />
        <button type="button" class="message-head" data-folds={email.id} aria-expanded="true" onClick={onFold}>
          <strong dir="auto">{sender ? displayName(sender) : t("noSender")}</strong>
          {sender?.name && <span class="muted message-address">{sender.email}</span>}
        </button>
        <time dateTime={email.receivedAt} title={longDate(email.receivedAt)}>
          <span class="wide">{mediumDate(email.receivedAt)}</span>
          <span class="narrow">{shortDate(email.receivedAt)}</span>
        </time>
        <div class="message-commands">
          <MessageMarks email={email} />
          {app.shown.isTemplate(email) ? (
            <button type="button" class="primary" onClick={() => writeFromTemplate(app, email)}>
              {t("useTemplate")}
            </button>
          ) : app.shown.isEditable(email) ? (
            <button type="button" class="primary" onClick={() => writeFrom(app, "continue", email)}>
              {t("editDraft")}
            </button>
          ) : (
            <IconButton icon="reply" label={t("reply")} shortcut="r" onClick={() => writeFrom(app, "reply", email)} />
          )}
          <MessageMenu
            email={email}
            canReplyAll={canReplyAll(app, email)}
            isFixedWidth={hasText ? isFixedWidth : null}
          />
        </div>
        <div class="message-line">
          <button
            type="button"
            class="message-to quiet"
            aria-expanded={hasDetails.value}
            title={t("showDetails")}
            onClick={() => (hasDetails.value = !hasDetails.value)}
          >
            <span dir="auto">{(!hasDetails.value && recipients) || t("showDetails")}</span>
            <Icon name={hasDetails.value ? "up" : "down"} />
          </button>
          <Unsubscribe email={email} />
        </div>
        {replyTo.length > 0 && !hasDetails.value && (
          <p class="message-line muted">{t("repliesGoTo", { addresses: replyTo.join(", ") })}</p>
        )}
      </header>
      {hasDetails.value && <MessageDetails email={email} />}
      <SpamNotes email={email} hasDetails={hasDetails.value} />
      {(verdict === "failed" || verdict === "unproven") && (
        <p class="warning sender-warning">
          <Icon name="warning" />
          {t(verdict === "failed" ? "senderFailed" : "senderUnproven", { domain })}
        </p>
      )}
      {!app.shown.isShared && <ScheduledNote email={email} />}
      {invitation && <InvitationCard email={email} part={invitation} />}
      <MessageBody email={email} sender={isReliable ? sender?.email : undefined} isFixedWidth={isFixedWidth.value} />
    </article>
  );
}
