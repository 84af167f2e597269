/** The menu of one message, with what is needed less often than the toolbar. */
import { type Signal, useSignal } from "@preact/signals";
import { useRef } from "preact/hooks";
import type { App } from "../app.ts";
import { addToContacts } from "../contacts/entry-points.tsx";
import type { Email } from "../jmap/types.ts";
import { messageFileName } from "../mail/file-names.ts";
import { formatSize, t } from "../texts/index.ts";
import { BlobText } from "./blob-text.tsx";
import { blockCommands } from "./blocked-senders.tsx";
import { CommandMenu, type MenuCommand } from "./command-menu.tsx";
import { useApp } from "./context.ts";
import { Dialog } from "./dialog.tsx";
import { startSaving } from "./download.ts";
import { writeFrom, writeFromTemplate } from "./drafts.ts";
import { Icon } from "./icons.tsx";
import { MoveMenu } from "./move-menu.tsx";
import { filterLike } from "./rule-editor.tsx";

/** Prints one message of the conversation: see `print.css`. */
function printAlone(email: Email): void {
  const message = document.querySelector(`[data-folds="${CSS.escape(email.id)}"]`)?.closest(".message");
  message?.setAttribute("data-printed", "");
  addEventListener("afterprint", () => message?.removeAttribute("data-printed"), { once: true });
  print();
}

/** Commands that the toolbar has for the whole conversation. */
function organisingCommands(app: App, email: Email, onMove: () => void): MenuCommand[] {
  const [commands, emails] = [app.commands.forMessage(email), [email]];
  const { $flagged, $seen } = email.keywords;
  const mayRemove = commands.may("mayRemoveItems", emails);
  const remove = () => {
    // The focus would go with the message.
    document
      .querySelector<HTMLElement>(`[data-folds]:not([data-folds="${CSS.escape(email.id)}"])`)
      ?.focus({ preventScroll: true });
    commands.delete(emails);
  };
  const offered: (MenuCommand | false)[] = [
    commands.may("maySetKeywords", emails) && [t($flagged ? "unstar" : "star"), () => commands.toggleStar(emails)],
    commands.may("maySetSeen", emails) && [
      t($seen ? "markUnread" : "markRead"),
      () => commands.markRead(!$seen, emails),
    ],
    [t(mayRemove ? "moveTo" : "copyTo"), onMove],
    mayRemove && [t(commands.finalTrash ? "deleteForever" : "deleteMessage"), remove],
  ];
  return offered.filter((command) => command !== false);
}

interface MessageMenuProps {
  email: Email;
  canReplyAll: boolean;
  /** Null if the message has no plain text. */
  isFixedWidth: Signal<boolean> | null;
}

export function MessageMenu({ email, canReplyAll, isFixedWidth }: MessageMenuProps) {
  const app = useApp();
  const hasSource = useSignal(false);
  const isMoving = useSignal(false);
  const anchor = useRef<HTMLSpanElement>(null);
  const endMoving = () => {
    if (anchor.current?.contains(document.activeElement)) anchor.current.querySelector("button")?.focus();
    isMoving.value = false;
  };
  const commands: MenuCommand[] = [];
  if (app.shown.isTemplate(email)) commands.push([t("editTemplate"), () => writeFromTemplate(app, email, true)]);
  else if (!email.keywords.$draft) {
    if (canReplyAll) commands.push([t("replyAll"), () => writeFrom(app, "replyAll", email)]);
    commands.push(
      [t("forward"), () => writeFrom(app, "forward", email)],
      [t("forwardAsAttachment"), () => writeFrom(app, "forwardAttached", email)],
    );
  }
  commands.push(...organisingCommands(app, email, () => (isMoving.value = true)));
  const sender = email.from?.[0];
  if (sender && app.connection.supports("contacts")) {
    commands.push([t("addSender"), () => addToContacts(app, sender)]);
  }
  if (app.filters.isSupported && !app.shown.isShared) {
    commands.push([t("filterLike"), () => void filterLike(app, email).catch((error) => app.reportFailure(error))]);
    commands.push(...blockCommands(app, email));
  }
  if (isFixedWidth) {
    const label = t(isFixedWidth.value ? "normalFont" : "fixedWidthFont");
    commands.push([label, () => (isFixedWidth.value = !isFixedWidth.value)]);
  }
  const download = () => startSaving(app, email.blobId, messageFileName(email.subject));
  commands.push(
    [t("print"), () => printAlone(email)],
    [t("showSource"), () => (hasSource.value = true)],
    [`${t("downloadOriginal")} (${formatSize(email.size)})`, download],
  );
  return (
    <>
      <span class="menu-anchor" ref={anchor}>
        <CommandMenu class="icon-button" label={t("messageActions")} commands={commands}>
          <Icon name="more" />
        </CommandMenu>
        {isMoving.value && <MoveMenu single={email} onClose={endMoving} />}
      </span>
      {hasSource.value && (
        <Dialog title={t("messageSource")} onClose={() => (hasSource.value = false)}>
          <BlobText blobId={email.blobId} />
        </Dialog>
      )}
    </>
  );
}
