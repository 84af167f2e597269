import type { Mailbox } from "../jmap/types.ts";
import { t } from "../texts/index.ts";

const NAMED_ROLES = ["inbox", "archive", "drafts", "sent", "junk", "trash"] as const;

/** A folder's name in the user's language. */
export function mailboxName({ name, role }: Mailbox): string {
  const named = NAMED_ROLES.find((known) => known === role);
  return named ? t(named) : name;
}
