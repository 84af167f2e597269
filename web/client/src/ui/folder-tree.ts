/** Order of the folders, and which of them the side bar shows. */
import { signal } from "@preact/signals";
import { readStored, writeStored } from "../jmap/storage.ts";
import type { Id, Mailbox, MailboxRole } from "../jmap/types.ts";
import { isTemplates } from "../mail/special-folders.ts";
import type { MailStore } from "../mail/store.ts";
import { vault } from "../session/vault.ts";
import { compareNames } from "../texts/index.ts";

const ROLE_ORDER: (MailboxRole | "templates" | null)[] = [
  "inbox",
  "flagged",
  "important",
  "drafts",
  "templates",
  "scheduled",
  "sent",
  "archive",
  "all",
  "junk",
  "trash",
  null,
];

export interface FolderRow {
  mailbox: Mailbox;
  depth: number;
}

/** Folders in display order: those with a role first, then the rest by name, with parents before their children. */
export function folderRows(mailboxes: Mailbox[]): FolderRow[] {
  const rank = (mailbox: Mailbox) => ROLE_ORDER.indexOf(isTemplates(mailbox) ? "templates" : mailbox.role);
  const ids = new Set(mailboxes.map((mailbox) => mailbox.id));
  const within = new Map<Id | null, Mailbox[]>();
  for (const mailbox of mailboxes) {
    const parentId = mailbox.parentId && ids.has(mailbox.parentId) ? mailbox.parentId : null;
    const siblings = within.get(parentId);
    if (siblings) siblings.push(mailbox);
    else within.set(parentId, [mailbox]);
  }
  const rowsIn = (parentId: Id | null, depth: number): FolderRow[] =>
    (within.get(parentId) ?? [])
      .sort((a, b) => rank(a) - rank(b) || a.sortOrder - b.sortOrder || compareNames(a.name, b.name))
      .flatMap((mailbox) => [{ mailbox, depth }, ...rowsIn(mailbox.id, depth + 1)]);
  return rowsIn(null, 0);
}

export interface TreeRow extends FolderRow {
  /** Undefined for a folder without subfolders. */
  isExpanded?: boolean | undefined;
  /** Unread mail of the subfolders that it hides. */
  hiddenUnread: number;
}

/** Roles whose unread mail asks for no attention. */
const QUIET_ROLES: Mailbox["role"][] = ["trash", "sent", "archive", "drafts", "scheduled"];

export const unreadOf = ({ role, unreadEmails }: Mailbox) => (QUIET_ROLES.includes(role) ? 0 : unreadEmails);

/** The rows outside collapsed folders, and the row of the open folder wherever it is. */
export function visibleRows(rows: FolderRow[], isExpanded: (id: Id) => boolean, openId: Id | undefined): TreeRow[] {
  const visible: TreeRow[] = [];
  let collapsed: TreeRow | undefined;
  for (const [index, { mailbox, depth }] of rows.entries()) {
    if (!collapsed || depth <= collapsed.depth) {
      const hasChildren = (rows[index + 1]?.depth ?? 0) > depth;
      const row = { mailbox, depth, isExpanded: hasChildren ? isExpanded(mailbox.id) : undefined, hiddenUnread: 0 };
      collapsed = row.isExpanded === false ? row : undefined;
      visible.push(row);
    } else if (mailbox.id === openId) visible.push({ mailbox, depth: collapsed.depth + 1, hiddenUnread: 0 });
    else collapsed.hiddenUnread += unreadOf(mailbox);
  }
  return visible;
}

const revision = signal(0);

const keyOf = ({ connection }: MailStore) => `mailrook.expanded.${vault.accountId}.${connection.accountId}`;

/** The id that stands for a shared account as a whole. */
export const WHOLE_ACCOUNT = "";

/** The folders that the user has expanded (true) or collapsed in this browser. A view that calls this follows changes. */
export function expansions(store: MailStore): Record<Id, boolean> {
  revision.value;
  return readStored(vault, keyOf(store), {});
}

export function setExpanded(store: MailStore, id: Id, isExpanded: boolean): void {
  writeStored(vault, keyOf(store), { ...expansions(store), [id]: isExpanded });
  revision.value += 1;
}
