/** Folder names in a query. */
import type { Mailbox } from "../jmap/types.ts";
import { foldText } from "../mail/addresses.ts";
import { mailboxName } from "../mail/mailbox-name.ts";
import { replaceTerms } from "./replace-terms.ts";

/** The value of `in:` that names this folder in any language. */
export function folderTerm(mailbox: Mailbox, mailboxes: Mailbox[]): string {
  const pathOf = ({ name, parentId }: Mailbox): string => {
    const parent = mailboxes.find(({ id }) => id === parentId);
    return parent ? `${pathOf(parent)}/${name}` : name;
  };
  return mailbox.role ?? `"${pathOf(mailbox).replaceAll('"', "")}"`;
}

/**
 * The folder with this path, such as `travel/spain`, or else with a path that ends so. Stored names, shown names and
 * roles all count. If they conflict, a quoted path means the stored name, and a bare one the role.
 */
export function findMailbox(mailboxes: Mailbox[], path: string, isQuoted: boolean): Mailbox | undefined {
  const loose = (text: string) => foldText(text).replace(/["\s]/g, "");
  const storedName = ({ name }: Mailbox) => [name];
  const anyName = (mailbox: Mailbox) => {
    const { name, role } = mailbox;
    return [name, mailboxName(mailbox), role ?? name, role === "junk" ? "spam" : name].map(loose);
  };
  const find = (wanted: string, namesOf: typeof anyName, isWhole: boolean) => {
    const matches = (mailbox: Mailbox, rest: string): boolean =>
      namesOf(mailbox).some((name) => {
        if (rest !== name && !rest.endsWith(`/${name}`)) return false;
        const parent = mailboxes.find(({ id }) => id === mailbox.parentId);
        return rest === name ? !isWhole || !parent : !!parent && matches(parent, rest.slice(0, -name.length - 1));
      });
    return mailboxes.find((mailbox) => matches(mailbox, wanted));
  };
  return (
    mailboxes.find(({ role }) => !isQuoted && role === path) ??
    find(path, storedName, true) ??
    find(loose(path), anyName, true) ??
    find(loose(path), anyName, false)
  );
}

/** Rewrites the terms that name another folder, or none, after a rename or move. Terms for a folder of `kept` stay. */
export function withRenamedFolders(query: string, before: Mailbox[], after: Mailbox[], kept: Mailbox[] = []): string {
  return replaceTerms(query, (operator, { value, isExact }) => {
    if (operator !== "in" || findMailbox(kept, value, isExact)) return null;
    const meant = findMailbox(before, value, isExact);
    const mailbox = after.find(({ id }) => id === meant?.id);
    return mailbox && mailbox !== findMailbox(after, value, isExact) ? `in:${folderTerm(mailbox, after)}` : null;
  });
}
