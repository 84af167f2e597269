/** Actions on the open conversation, whatever is selected in the list. */
import type { App } from "../app.ts";
import type { Need } from "../commands.ts";
import type { Email, EmailAddress, EmailSummary } from "../jmap/types.ts";
import { isSameAddress } from "../mail/addresses.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { writeFrom } from "./drafts.ts";
import { Icon, IconButton, type IconName } from "./icons.tsx";
import { LabelButton } from "./label-button.tsx";
import { MoveMenu } from "./move-menu.tsx";

/** True if a reply to all would reach someone whom a reply does not. */
export function canReplyAll(app: App, { from, to, cc }: EmailSummary): boolean {
  const isOwn = (address: EmailAddress) => app.identities.value.some((own) => isSameAddress(own, address));
  const recipients = [...(to ?? []), ...(cc ?? [])];
  const sender = from?.[0];
  if (sender && isOwn(sender)) return recipients.length > 1;
  return recipients.some((address) => !isOwn(address) && !(sender && isSameAddress(sender, address)));
}

interface ActionProps {
  icon: IconName;
  label: string;
  shortcut: string;
  onClick: () => void;
}

/** A button with a label, which the style sheet hides where there is no room. */
function Action({ icon, label, shortcut, onClick }: ActionProps) {
  return (
    <button
      type="button"
      class={`quiet action ${icon}`}
      aria-label={label}
      title={`${label} (${shortcut})`}
      onClick={onClick}
    >
      <Icon name={icon} />
      <span>{label}</span>
    </button>
  );
}

/** `latest` is the message that is answered. */
export function ConversationToolbar({ emails, latest }: { emails: EmailSummary[]; latest: Email | undefined }) {
  const app = useApp();
  const isMoving = app.moving.value === "conversation";
  const isFlagged = emails.some((email) => email.keywords.$flagged);
  const isTrash = app.mailbox.value?.role === "trash";
  const isJunk = app.mailbox.value?.role === "junk";
  const may = (need: Need) => app.commands.may(need, app.openEmails);
  const answer = (kind: "reply" | "replyAll" | "forward", shortcut: string) =>
    latest && <Action icon={kind} label={t(kind)} shortcut={shortcut} onClick={() => writeFrom(app, kind, latest)} />;
  return (
    <div class="toolbar" role="toolbar" aria-label={t("conversationActions")}>
      <IconButton icon="back" label={t("back")} shortcut="u" class="to-list" onClick={() => app.closeConversation()} />
      {may("archive") && (
        <Action icon="archive" label={t("archiveAction")} shortcut="e" onClick={() => app.archive(app.openEmails)} />
      )}
      {may("mayRemoveItems") && (
        <Action
          icon="trash"
          label={t(isTrash ? "deleteForever" : "deleteAction")}
          shortcut="#"
          onClick={() => app.delete(app.openEmails)}
        />
      )}
      {may(isJunk ? "inbox" : "junk") && (
        <IconButton
          icon="junk"
          label={isJunk ? t("notJunk") : t("junkAction")}
          shortcut="!"
          onClick={() => app.junk(app.openEmails)}
        />
      )}
      <span class="menu-anchor">
        <IconButton
          icon="move"
          label={t(may("mayRemoveItems") ? "moveTo" : "copyTo")}
          shortcut="v"
          onClick={() => (app.moving.value = isMoving ? null : "conversation")}
        />
        {isMoving && <MoveMenu />}
      </span>
      {may("maySetKeywords") && <LabelButton emails={emails} />}
      {may("maySetKeywords") && (
        <IconButton
          icon="star"
          label={isFlagged ? t("unstar") : t("star")}
          shortcut="s"
          isFilled={isFlagged}
          class={isFlagged ? "starred" : ""}
          onClick={() => app.toggleStar(app.openEmails)}
        />
      )}
      {may("maySetSeen") && (
        <IconButton
          icon="unread"
          label={t("markUnread")}
          shortcut="Shift+U"
          onClick={() => {
            app.markRead(false, app.openEmails);
            app.closeConversation();
          }}
        />
      )}
      <span class="toolbar-answers">
        {answer("reply", "r")}
        {latest && canReplyAll(app, latest) && answer("replyAll", "a")}
        {answer("forward", "f")}
      </span>
    </div>
  );
}
