/** Limits that the session states for the account (RFC 8621 §1.3). */
import type { Connection } from "../jmap/connection.ts";

export function accountLimit(connection: Connection, capability: string, name: string): number | undefined {
  const capabilities = connection.session.accounts[connection.accountId]?.accountCapabilities ?? {};
  return (capabilities as Record<string, Record<string, number>>)[`urn:ietf:params:jmap:${capability}`]?.[name];
}

/** Total size of a message's attachments before encoding. */
export function attachmentBytesMax(connection: Connection): number {
  return accountLimit(connection, "mail", "maxSizeAttachmentsPerEmail") ?? connection.limits.maxSizeUpload;
}
