/** One row of the list: an email or a conversation. */

import type { EmailAddress, EmailSummary, SearchSnippet } from "../jmap/types.ts";
import { displayName, shortName, withoutDuplicates } from "../mail/addresses.ts";
import { definitionOf, labelName, labelsOf } from "../mail/labels.ts";
import { mailboxName } from "../mail/mailbox-name.ts";
import type { SortOrder } from "../mail/sort-order.ts";
import type { MailStore } from "../mail/store.ts";
import { hashOf, START } from "../route.ts";
import { formatSize, mediumDate, shortDate, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { continueDraft } from "./drafts.ts";
import { Icon, IconButton } from "./icons.tsx";
import { Initials } from "./initials.tsx";
import { lazyChunk } from "./lazy-loader.ts";
import { memo } from "./memo.ts";
import { startDrag } from "./row-drag.ts";

const NAMES_MAX = 3;

function peopleOf(emails: EmailSummary[], own: string, isOutgoing: boolean): string {
  if (isOutgoing) {
    const names = withoutDuplicates(emails.flatMap((email) => email.to ?? [])).map(displayName);
    return t("toRecipients", { names: names.slice(0, NAMES_MAX).join(", ") });
  }
  const senders = withoutDuplicates(emails.flatMap((email) => email.from ?? []));
  const isOwn = (sender: EmailAddress) => sender.email.toLowerCase() === own.toLowerCase();
  if (senders.length === 0) return t("noSender");
  if (senders.length === 1 && senders[0]) return isOwn(senders[0]) ? t("me") : displayName(senders[0]);
  const names = senders.map((sender) => (isOwn(sender) ? t("me") : shortName(sender)));
  if (names.length <= NAMES_MAX) return names.join(", ");
  // Keep the first and the most recent participants.
  return `${names[0]} … ${names.slice(1 - NAMES_MAX).join(", ")}`;
}

interface RowProps {
  store: MailStore;
  email: EmailSummary;
  emails: EmailSummary[];
  conversation: EmailSummary[];
  snippet: SearchSnippet | undefined;
  /** The mailbox as named in the route. */
  mailbox: string;
  top: number;
  position: number;
  total: number | null;
  isOpen: boolean;
  isSelected: boolean;
  /** True while rows of another account are selected. */
  isLocked: boolean;
  isOutgoing: boolean;
  order: SortOrder;
  /** The query of which the row is a result; empty in a folder. */
  search: string;
}

function places(store: MailStore, email: EmailSummary): string {
  const mailboxes = Object.keys(email.mailboxIds).flatMap((id) => store.mailbox(id) ?? []);
  const owner = store.isShared ? `${store.connection.accountName.split("@")[0]} · ` : "";
  return owner + mailboxes.map((mailbox) => mailboxName(mailbox, store.mailboxes.peek())).join(", ");
}

/** The other party: the latest sender who is not the user, or else the first recipient. */
function correspondent({ email, conversation, isOutgoing }: RowProps, own: string): EmailAddress | undefined {
  const senders = isOutgoing ? [] : conversation.flatMap(({ from }) => from?.[0] ?? []);
  const other = senders.findLast((sender) => sender.email.toLowerCase() !== own.toLowerCase());
  return other ?? senders[0] ?? (isOutgoing ? email.to?.[0] : undefined);
}

function Mark({ icon, label }: { icon: "reply" | "forward" | "clip"; label: string }) {
  return (
    <span class={`row-mark row-${icon}`} role="img" aria-label={label} title={label}>
      <Icon name={icon} />
    </span>
  );
}

export const MessageRow = memo((props: RowProps) => {
  const app = useApp();
  const { store, email, emails, conversation, snippet, search, isSelected, isLocked, isOpen } = props;
  // A search has loaded the chunk.
  const chunk = lazyChunk.peek();
  const isUnread = emails.some((member) => !member.keywords.$seen);
  const isFlagged = emails.some((member) => member.keywords.$flagged);
  const account = store.sharedId;
  const inAccount = (command: () => unknown) => {
    if (isLocked) return app.notify(t("oneAccountOnly"));
    app.showAccount(store);
    command();
  };
  const toggle = () => inAccount(() => app.selection.toggle(email.id));
  const mayStar = app.commands.may("maySetKeywords", emails, store);
  const subject = email.subject?.trim() || t("noSubject");
  // The sender by whom a conversation is sorted comes first.
  const named = props.order === "from" ? [email, ...conversation] : conversation;
  const mayWait = props.isOutgoing && !store.isShared;
  const sendAt = mayWait ? lazyChunk.value?.sendTimes.value.get(email.id) : undefined;
  const state = `${isUnread ? "unread" : ""} ${isOpen ? "open" : ""} ${isSelected ? "selected" : ""}`;
  return (
    <li
      class={`row ${state}`}
      style={{ transform: `translateY(${props.top}px)` }}
      aria-posinset={props.position}
      aria-setsize={props.total ?? -1}
      onDragStart={(event) => inAccount(() => startDrag(app, event, subject, isSelected ? undefined : emails))}
      onContextMenu={(event) => {
        // Handle only a long touch; mouse users have the checkbox and the browser's context menu.
        if ((event as unknown as PointerEvent).pointerType !== "touch") return;
        event.preventDefault();
        toggle();
      }}
    >
      <Initials address={correspondent(props, app.connection.session.username)} />
      <input
        type="checkbox"
        checked={isSelected}
        aria-label={`${t("select")}: ${subject}`}
        onClick={(event) => {
          if (isLocked) event.preventDefault();
          if (event.shiftKey) inAccount(() => app.selection.extendTo(email.id));
          else toggle();
        }}
      />
      <a
        href={hashOf({
          ...START,
          account,
          mailbox: props.mailbox,
          search,
          threadId: email.threadId,
          emailId: search ? email.id : null,
        })}
        aria-current={isOpen ? "true" : undefined}
        onClick={(event) => {
          if (event.ctrlKey || event.metaKey) return;
          event.preventDefault();
          if (!app.selection.isEmpty) toggle();
          else if (props.isOutgoing && store.isEditable(email)) void continueDraft(app, email);
          else app.openEmail(email, store);
        }}
      >
        <span class="row-head">
          {isUnread && <span class="visually-hidden">{t("unread")}: </span>}
          <span class="row-people" dir="auto">
            {peopleOf(props.isOutgoing ? [email] : named, app.connection.session.username, props.isOutgoing)}
          </span>
          {conversation.length > 1 && (
            <span class="row-members" title={t("conversationCount", { count: conversation.length })}>
              {conversation.length}
            </span>
          )}
          {search && (
            <span class="row-place" title={store.connection.accountName}>
              {places(store, email)}
            </span>
          )}
          {props.order === "size" && <span class="row-place">{formatSize(email.size)}</span>}
          {email.keywords.$answered && <Mark icon="reply" label={t("wasAnswered")} />}
          {email.keywords.$forwarded && <Mark icon="forward" label={t("wasForwarded")} />}
          {email.hasAttachment && <Mark icon="clip" label={t("hasAttachment")} />}
          <time dateTime={sendAt ?? email.receivedAt}>{sendAt ? mediumDate(sendAt) : shortDate(email.receivedAt)}</time>
        </span>
        <span class="row-subject" dir="auto">
          {labelsOf(emails).map((keyword) => (
            <bdi key={keyword} class="label" data-colour={definitionOf(keyword)?.color}>
              {labelName(keyword)}
            </bdi>
          ))}
          {chunk && snippet?.subject ? <chunk.MarkedLine text={snippet.subject} /> : subject}
        </span>
        <span class="row-preview" dir="auto">
          {chunk && snippet ? <chunk.ResultPreview snippet={snippet} preview={email.preview} /> : email.preview}
        </span>
      </a>
      <span class="row-actions">
        {app.commands.may("archive", emails, store) && (
          <IconButton
            icon="archive"
            label={t("archiveAction")}
            class="on-hover"
            onClick={() => inAccount(() => app.archive(emails))}
          />
        )}
        {app.commands.may("mayRemoveItems", emails, store) && (
          <IconButton
            icon="trash"
            label={t("deleteAction")}
            class="on-hover"
            onClick={() => inAccount(() => app.delete(emails))}
          />
        )}
        {(mayStar || isFlagged) && (
          <IconButton
            icon="star"
            label={t(!mayStar ? "flagged" : isFlagged ? "unstar" : "star")}
            isFilled={isFlagged}
            disabled={!mayStar}
            class={isFlagged ? "starred" : "on-hover"}
            onClick={() => inAccount(() => app.toggleStar(emails))}
          />
        )}
      </span>
    </li>
  );
});
