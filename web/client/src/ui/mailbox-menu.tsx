/** Folder menu: mark as read, apply rules, empty, create a subfolder, rename, delete. */
import type { Mailbox } from "../jmap/types.ts";
import { t } from "../texts/index.ts";
import { CommandMenu, type MenuCommand } from "./command-menu.tsx";
import { useApp } from "./context.ts";
import { Icon } from "./icons.tsx";
import { requireLazyChunk } from "./lazy-loader.ts";

export function MailboxMenu({ mailbox }: { mailbox: Mailbox }) {
  const app = useApp();
  const rules = app.filters.enabledRules.value;
  const lazy = (name: "createFolder" | "renameFolder" | "deleteFolder") => () =>
    requireLazyChunk()
      .then((chunk) => chunk[name](app, mailbox))
      .catch((error) => app.reportFailure(error));
  const commands: MenuCommand[] = [[t("markAllRead"), () => app.commands.markMailboxRead(mailbox)]];
  if (rules.length > 0) commands.push([t("applyToThisFolder"), () => (app.appliedRules.value = rules)]);
  if (mailbox.role === "trash" || mailbox.role === "junk") {
    commands.push([t("emptyFolder"), () => app.commands.emptyMailbox(mailbox)]);
  }
  if (!mailbox.role) {
    commands.push(
      [t("newSubfolder"), lazy("createFolder")],
      [t("renameFolder"), lazy("renameFolder")],
      [t("deleteFolder"), lazy("deleteFolder")],
    );
  }
  return (
    <CommandMenu class="icon-button" label={t("more")} commands={commands}>
      <Icon name="more" />
    </CommandMenu>
  );
}
