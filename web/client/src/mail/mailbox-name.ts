import type { Mailbox } from "../jmap/types.ts";
import { t } from "../texts/index.ts";
import { isTemplates, SCHEDULED } from "./special-folders.ts";

const NAMED_ROLES = ["inbox", "archive", "drafts", "sent", "junk", "trash"] as const;

/** A folder's name in the user's language, unless a sibling among `all` has that name. */
export function mailboxName(mailbox: Mailbox, all: Mailbox[] = []): string {
  const translated = translatedName(mailbox);
  const isNamesake = ({ name, parentId }: Mailbox) => name === translated && parentId === mailbox.parentId;
  return translated === mailbox.name || all.some(isNamesake) ? mailbox.name : translated;
}

function translatedName(mailbox: Mailbox): string {
  const { name, role } = mailbox;
  if (isTemplates(mailbox)) return t("templates");
  // Any other name tells it from the user's own folder.
  if (role === "scheduled" && name === SCHEDULED) return t("scheduledFolder");
  const named = NAMED_ROLES.find((known) => known === role);
  return named ? t(named) : name;
}
