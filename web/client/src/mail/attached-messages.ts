/** Parts that hold a message, or a report about one. */
import type { Connection } from "../jmap/connection.ts";
import type { BodyPart, Email, Id } from "../jmap/types.ts";
import { parseLocally } from "./containers.ts";
import { isEncoded } from "./encoded-messages.ts";
import { isMessage, nameAttachedMessages } from "./file-names.ts";
import { BODY_ARGUMENTS } from "./store.ts";

const PROPERTIES = [
  "from",
  "to",
  "cc",
  "replyTo",
  "subject",
  "sentAt",
  "bodyStructure",
  "textBody",
  "htmlBody",
  "attachments",
  "bodyValues",
];

/** Saved messages often come as `application/octet-stream`. */
export function holdsMessage(part: BodyPart): boolean {
  return isMessage(part) || /\.eml$/i.test(part.name ?? "");
}

/** Kind of a machine-readable part of a bounce, a read receipt or an abuse report. All are text. */
export function reportKind({ type }: BodyPart): "deliveryReport" | "originalHeaders" | undefined {
  if (type === "text/rfc822-headers" || type === "message/global-headers") return "originalHeaders";
  const isReport = /^message\/((global-)?(delivery-status|disposition-notification)|feedback-report)$/.test(type);
  return isReport ? "deliveryReport" : undefined;
}

/** The message in a part, with its header addresses and body only; null if the part is no message. */
export async function parseAttached(connection: Connection, part: BodyPart): Promise<Email | null> {
  if (part.content || isEncoded(part)) return parseLocally(connection, part);
  const blobId = part.blobId ?? "";
  const args = { blobIds: [blobId], properties: PROPERTIES, ...BODY_ARGUMENTS };
  const { parsed } = await connection.call<{ parsed: Record<Id, Email> | null }>("Email/parse", args);
  const email = parsed?.[blobId];
  if (!email) return null;
  await nameAttachedMessages(connection, [email]);
  return { ...email, id: blobId, blobId };
}
