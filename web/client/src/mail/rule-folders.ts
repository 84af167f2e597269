/** Links between rules and folders, which any client may rename or delete. */
import type { Id, Mailbox } from "../jmap/types.ts";
import type { FolderAction, Rule } from "./rule-script.ts";

/** Each folder's full name, as Sieve and IMAP know it. */
export type FolderPaths = ReadonlyMap<Id, string>;

export function folderPaths(mailboxes: Mailbox[]): FolderPaths {
  const byId = new Map(mailboxes.map((mailbox) => [mailbox.id, mailbox]));
  const pathOf = ({ name, role, parentId }: Mailbox): string => {
    const parent = byId.get(parentId ?? "");
    if (parent) return `${pathOf(parent)}/${name}`;
    return role === "inbox" ? "INBOX" : name;
  };
  return new Map(mailboxes.map((mailbox) => [mailbox.id, pathOf(mailbox)]));
}

/** The reason for which the server would refuse to delete a folder (RFC 8621 §2.5). */
export function deletionObstacle(id: Id, mailboxes: Mailbox[]): "folderHasChildren" | "folderNotEmpty" | null {
  if (mailboxes.some(({ parentId }) => parentId === id)) return "folderHasChildren";
  return mailboxes.some((mailbox) => mailbox.id === id && mailbox.totalEmails > 0) ? "folderNotEmpty" : null;
}

export function folderActions(rule: Rule): FolderAction[] {
  return rule.actions.filter((action) => "path" in action);
}

/** Paths that the rule files into, but that name no folder. */
export function missingFolders(rule: Rule, paths: FolderPaths): string[] {
  const existing = [...paths.values()];
  return folderActions(rule).flatMap(({ path }) => (existing.includes(path) ? [] : path));
}

/** Points the rule at its folders' current paths. A path that still exists wins over the id, as it does at delivery. */
export function relinkFolders(rule: Rule, paths: FolderPaths): Rule {
  const relink = (action: FolderAction): FolderAction => {
    const [mailboxId] = [...paths].find(([, path]) => path === action.path) ?? [];
    return mailboxId ? { ...action, mailboxId } : { ...action, path: paths.get(action.mailboxId) ?? action.path };
  };
  return { ...rule, actions: rule.actions.map((action) => ("path" in action ? relink(action) : action)) };
}
