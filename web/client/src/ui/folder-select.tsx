import type { Id, Mailbox } from "../jmap/types.ts";
import { mailboxName } from "../mail/mailbox-name.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { folderRows } from "./folder-tree.ts";

/** A folder's path with translated names. */
export function folderLabel(mailbox: Mailbox, mailboxes: Mailbox[]): string {
  const parent = mailboxes.find(({ id }) => id === mailbox.parentId);
  const name = mailboxName(mailbox, mailboxes);
  return parent ? `${folderLabel(parent, mailboxes)} / ${name}` : name;
}

interface FolderSelectProps {
  value: Id;
  disabled?: boolean;
  onChange: (id: Id) => void;
}

/** Required choice of a folder. An unknown id counts as no choice. */
export function FolderSelect({ value, disabled = false, onChange }: FolderSelectProps) {
  const mailboxes = useApp().store.mailboxes.value;
  const isKnown = mailboxes.some(({ id }) => id === value);
  return (
    <select
      aria-label={t("folder")}
      required
      disabled={disabled}
      value={isKnown ? value : ""}
      onChange={(event) => onChange(event.currentTarget.value)}
    >
      {!isKnown && <option value="">{t("chooseFolder")}</option>}
      {folderRows(mailboxes).map(({ mailbox }) => (
        <option key={mailbox.id} value={mailbox.id}>
          {folderLabel(mailbox, mailboxes)}
        </option>
      ))}
    </select>
  );
}
