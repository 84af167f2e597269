/** Optimistic email changes: shown before the server responds, and undone by their inverse. */
import type { EmailSummary, Id, NameSet } from "../jmap/types.ts";

/** Keywords or mailbox ids to add (true) or remove (false). */
export type NameChanges = Record<string, boolean>;

export interface EmailChange {
  keywords?: NameChanges;
  mailboxIds?: NameChanges;
}

export type EmailChanges = Map<Id, EmailChange>;

function changeSet(names: NameSet, changes: NameChanges = {}): NameSet {
  const result = { ...names };
  for (const [name, isSet] of Object.entries(changes)) {
    if (isSet) result[name] = true;
    else delete result[name];
  }
  return result;
}

export function applyChange<T extends Pick<EmailSummary, "keywords" | "mailboxIds">>(email: T, change: EmailChange): T {
  return {
    ...email,
    keywords: changeSet(email.keywords, change.keywords),
    mailboxIds: changeSet(email.mailboxIds, change.mailboxIds),
  };
}

function opposite(names: NameSet, changes: NameChanges = {}): NameChanges {
  const undone = Object.entries(changes).filter(([name, isSet]) => isSet !== name in names);
  return Object.fromEntries(undone.map(([name, isSet]) => [name, !isSet]));
}

/** The change that restores the email's current state. */
export function inverseOf(email: Pick<EmailSummary, "keywords" | "mailboxIds">, change: EmailChange): EmailChange {
  return {
    keywords: opposite(email.keywords, change.keywords),
    mailboxIds: opposite(email.mailboxIds, change.mailboxIds),
  };
}

/** Escapes a JSON Pointer segment (RFC 6901 §3), since patch keys are pointers (RFC 8620 §5.3). */
function pointerPart(name: string): string {
  return name.replaceAll("~", "~0").replaceAll("/", "~1");
}

export function patchOf(change: EmailChange): Record<string, true | null> {
  const patch: Record<string, true | null> = {};
  for (const property of ["keywords", "mailboxIds"] as const) {
    for (const [name, isSet] of Object.entries(change[property] ?? {})) {
      patch[`${property}/${pointerPart(name)}`] = isSet ? true : null;
    }
  }
  return patch;
}

/** Permanently removes emails from a folder. Emails that are also in other folders are not destroyed. */
export function removalFrom(
  mailboxId: Id,
  emails: Pick<EmailSummary, "id" | "mailboxIds">[],
): { destroyed: Id[]; leaving: EmailChanges } {
  const isElsewhere = (email: Pick<EmailSummary, "mailboxIds">) =>
    Object.keys(email.mailboxIds).some((id) => id !== mailboxId);
  const change = { mailboxIds: { [mailboxId]: false } };
  return {
    destroyed: emails.filter((email) => !isElsewhere(email)).map(({ id }) => id),
    leaving: new Map(emails.filter(isElsewhere).map(({ id }) => [id, change])),
  };
}
