/** Folder menu: mark as read, apply rules, empty, create a subfolder, rename, delete. */
import type { Mailbox } from "../jmap/types.ts";
import { t } from "../texts/index.ts";
import { CommandMenu, type MenuCommand } from "./command-menu.tsx";
import { useApp } from "./context.ts";
import { createFolder, deleteFolder, renameFolder } from "./folder-commands.ts";
import { Icon } from "./icons.tsx";

export function MailboxMenu({ mailbox }: { mailbox: Mailbox }) {
  const app = useApp();
  const rules = app.filters.enabledRules.value;
  const report = (error: unknown) => app.reportFailure(error);
  const commands: MenuCommand[] = [[t("markAllRead"), () => app.commands.markMailboxRead(mailbox)]];
  if (rules.length > 0) commands.push([t("applyToThisFolder"), () => (app.appliedRules.value = rules)]);
  if (mailbox.role === "trash" || mailbox.role === "junk") {
    commands.push([t("emptyFolder"), () => app.commands.emptyMailbox(mailbox)]);
  }
  if (!mailbox.role) {
    commands.push(
      [t("newSubfolder"), () => createFolder(app, mailbox.id).catch(report)],
      [t("renameFolder"), () => renameFolder(app, mailbox).catch(report)],
      [t("deleteFolder"), () => deleteFolder(app, mailbox).catch(report)],
    );
  }
  return (
    <CommandMenu class="icon-button" label={t("more")} commands={commands}>
      <Icon name="more" />
    </CommandMenu>
  );
}
