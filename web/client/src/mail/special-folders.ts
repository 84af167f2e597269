/** Folders that are created on first use. Their stored names are English, as in other mail programs. */
import type { Mailbox } from "../jmap/types.ts";

export const SCHEDULED = "Scheduled";
export const TEMPLATES = "Templates";

/** IMAP has no special use for templates (RFC 6154 §2). */
export function isTemplates({ name, parentId, role }: Mailbox): boolean {
  return name === TEMPLATES && !parentId && !role;
}
