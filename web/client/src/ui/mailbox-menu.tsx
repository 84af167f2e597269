/** Folder menu: mark as read, apply rules, empty, share, create a subfolder, rename, move, delete. */
import { useSignal } from "@preact/signals";
import type { Mailbox, MailboxRights } from "../jmap/types.ts";
import { t } from "../texts/index.ts";
import { CommandMenu, type MenuCommand } from "./command-menu.tsx";
import { useApp } from "./context.ts";
import { Icon } from "./icons.tsx";
import { lazyChunk, requireLazyChunk } from "./lazy-loader.ts";

export function MailboxMenu({ mailbox }: { mailbox: Mailbox }) {
  const app = useApp();
  const store = app.shown;
  const isSharing = useSignal(false);
  const rules = store.isShared ? [] : app.filters.enabledRules.value;
  const lazy = (name: "createFolder" | "renameFolder" | "moveFolder" | "deleteFolder") => () =>
    requireLazyChunk()
      .then((chunk) => chunk[name](app, store, mailbox))
      .catch((error) => app.reportFailure(error));
  const commands: MenuCommand[] = [];
  const offer = (right: keyof MailboxRights, ...command: MenuCommand) => {
    if (store.mayIn(right, mailbox.id)) commands.push(command);
  };
  offer("maySetSeen", t("markAllRead"), () => app.commands.markMailboxRead(mailbox));
  if (rules.length > 0) commands.push([t("applyToThisFolder"), () => (app.appliedRules.value = rules)]);
  if (mailbox.role === "trash" || mailbox.role === "junk") {
    offer("mayRemoveItems", t("emptyFolder"), () => app.commands.emptyMailbox(mailbox));
  }
  if (!store.isShared && app.connection.supports("mail:share")) {
    commands.push([t("share"), () => void requireLazyChunk().then(() => (isSharing.value = true))]);
  }
  // The side bar's "New folder" is for the user's own account.
  if (!mailbox.role || store.isShared) offer("mayCreateChild", t("newSubfolder"), lazy("createFolder"));
  if (!mailbox.role) {
    offer("mayRename", t("renameFolder"), lazy("renameFolder"));
    offer("mayRename", t("moveFolder"), lazy("moveFolder"));
    offer("mayDelete", t("deleteFolder"), lazy("deleteFolder"));
  }
  if (commands.length === 0) return null;
  const ShareDialog = isSharing.value && lazyChunk.value?.ShareDialog;
  return (
    <>
      <CommandMenu class="icon-button" label={t("more")} commands={commands}>
        <Icon name="more" />
      </CommandMenu>
      {ShareDialog && <ShareDialog mailbox={mailbox} onClose={() => (isSharing.value = false)} />}
    </>
  );
}
