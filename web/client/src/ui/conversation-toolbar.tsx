/** Actions on the open conversation, whatever is selected in the list. */
import type { App } from "../app.ts";
import type { Need } from "../commands.ts";
import type { EmailAddress, EmailSummary } from "../jmap/types.ts";
import { isSameAddress } from "../mail/addresses.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { IconButton, type IconButtonProps } from "./icons.tsx";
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

function Action(props: IconButtonProps) {
  return <IconButton caption={props.label} {...props} />;
}

export function ConversationToolbar({ emails }: { emails: EmailSummary[] }) {
  const app = useApp();
  const isMoving = app.moving.value === "conversation";
  const isFlagged = emails.some((email) => email.keywords.$flagged);
  const isTrash = app.mailbox.value?.role === "trash";
  const isJunk = app.mailbox.value?.role === "junk";
  const may = (need: Need) => app.commands.may(need, app.openEmails);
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
          caption={t("deleteAction")}
          shortcut="#"
          onClick={() => app.delete(app.openEmails)}
        />
      )}
      {may(isJunk ? "inbox" : "junk") && (
        <Action
          icon="junk"
          label={isJunk ? t("notJunk") : t("junkAction")}
          shortcut="!"
          onClick={() => app.junk(app.openEmails)}
        />
      )}
      <span class="menu-anchor">
        <Action
          icon="move"
          label={t(may("mayRemoveItems") ? "moveTo" : "copyTo")}
          caption={t(may("mayRemoveItems") ? "move" : "copy")}
          shortcut="v"
          onClick={() => (app.moving.value = isMoving ? null : "conversation")}
        />
        {isMoving && <MoveMenu />}
      </span>
      {may("maySetKeywords") && <LabelButton emails={emails} caption={t("labels")} />}
      {may("maySetKeywords") && (
        <Action
          icon="star"
          label={isFlagged ? t("unstar") : t("star")}
          caption={t("star")}
          shortcut="s"
          isFilled={isFlagged}
          class={isFlagged ? "starred" : ""}
          onClick={() => app.toggleStar(app.openEmails)}
        />
      )}
      {may("maySetSeen") && (
        <Action
          icon="unread"
          label={t("markUnread")}
          caption={t("unread")}
          shortcut="Shift+U"
          onClick={() => {
            app.markRead(false, app.openEmails);
            app.closeConversation();
          }}
        />
      )}
    </div>
  );
}
