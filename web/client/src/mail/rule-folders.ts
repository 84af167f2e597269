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

function isCurrent({ mailboxId, path }: FolderAction, paths: FolderPaths): boolean {
  return mailboxId ? paths.get(mailboxId) === path : [...paths.values()].includes(path);
}

/** Paths that the rule files into, but that do not name its folders. */
export function missingFolders(rule: Rule, paths: FolderPaths): string[] {
  return folderActions(rule).flatMap((action) => (isCurrent(action, paths) ? [] : action.path));
}

/**
 * Points the rule at its folders' current paths. If another folder has the path of an unbound id, the user must choose:
 * that folder may be the restored one, or a successor that others can read.
 */
export function relinkFolders(rule: Rule, paths: FolderPaths): Rule {
  return mapFolders(rule, (action) => {
    const [atPath] = [...paths].find(([, path]) => !action.isBound && path === action.path) ?? [];
    if (atPath) return { ...action, mailboxId: action.mailboxId || atPath };
    // A stored id without an account may be from before a restore, and then means an unrelated folder.
    if (action.isBound === false) return action;
    return { ...action, path: paths.get(action.mailboxId) ?? action.path };
  });
}

/** The rule for the editor, in which a missing folder is not chosen yet. */
export function toEditedRule(rule: Rule, paths: FolderPaths): Rule {
  return mapFolders(relinkFolders(rule, paths), (action) =>
    isCurrent(action, paths) ? action : { ...action, mailboxId: "" },
  );
}

/** Turns off the rules whose missing folder's path another rule uses. At delivery, a path means only one folder. */
export function disableDisplaced(rules: Rule[], paths: FolderPaths): Rule[] {
  const actions = rules.filter((rule) => rule.isEnabled).flatMap(folderActions);
  const isTaken = (path: string) => actions.some((action) => action.path === path && isCurrent(action, paths));
  return rules.map((rule) => (missingFolders(rule, paths).some(isTaken) ? { ...rule, isEnabled: false } : rule));
}

/** The rule as it is stored. Its ids name the account, because a restored or copied script meets other ids. */
export function toStoredRule(rule: Rule, accountId: Id, paths: FolderPaths): Rule {
  return mapFolders(rule, (action) =>
    action.isBound || paths.get(action.mailboxId) === action.path
      ? { ...action, mailboxId: `${action.mailboxId}@${accountId}` }
      : action,
  );
}

/** Inverse of {@link toStoredRule}. The ids of another account are dropped. */
export function fromStoredRule(rule: Rule, accountId: Id): Rule {
  return mapFolders(rule, (action) => {
    const [mailboxId = "", owner] = action.mailboxId.split("@");
    if (owner === undefined) return mailboxId ? { ...action, isBound: false } : action;
    return owner === accountId ? { ...action, mailboxId, isBound: true } : { ...action, mailboxId: "" };
  });
}

function mapFolders(rule: Rule, map: (action: FolderAction) => FolderAction): Rule {
  return { ...rule, actions: rule.actions.map((action) => ("path" in action ? map(action) : action)) };
}
