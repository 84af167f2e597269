/** File names for listing, saving and forwarding the parts of a message. */
import type { Connection } from "../jmap/connection.ts";
import type { BodyPart, Email, Id } from "../jmap/types.ts";
import { contentParts } from "./message-parts.ts";

/** Types whose extension is not their subtype. */
const EXTENSIONS: Record<string, string> = {
  "application/gzip": "gz",
  "application/ics": "ics",
  "application/ms-tnef": "dat",
  "application/msword": "doc",
  "application/pgp-keys": "asc",
  "application/pgp-signature": "asc",
  "application/pkcs7-mime": "p7m",
  "application/pkcs7-signature": "p7s",
  "application/vnd.ms-excel": "xls",
  "application/vnd.oasis.opendocument.spreadsheet": "ods",
  "application/vnd.oasis.opendocument.text": "odt",
  "application/vnd.openxmlformats-officedocument.presentationml.presentation": "pptx",
  "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet": "xlsx",
  "application/vnd.openxmlformats-officedocument.wordprocessingml.document": "docx",
  "audio/mpeg": "mp3",
  "image/jpeg": "jpg",
  "image/svg+xml": "svg",
  "text/calendar": "ics",
  "text/vcard": "vcf",
  "video/quicktime": "mov",
};

/** Subtypes that double as the extension. An allowlist, so that a sender cannot choose `exe`. */
const OWN_EXTENSION = /\/(avif|bmp|csv|gif|heic|html|jpg|json|mp4|ogg|pdf|png|rtf|tiff|wav|webm|webp|xml|zip)$/;

function isMessage({ type }: BodyPart): boolean {
  return type === "message/rfc822" || type === "message/global";
}

export function messageFileName(subject: string | null | undefined): string {
  const characters = [...(subject ?? "").replace(/[\\/:*?"<>|\p{Cc}\p{Bidi_Control}]/gu, " ")];
  return `${characters.slice(0, 80).join("").trim() || "message"}.eml`;
}

export function fileName(part: BodyPart, stem = "unnamed"): string {
  if (part.name) return part.name;
  if (isMessage(part)) return messageFileName(null);
  const type = part.type.replace("/x-", "/");
  const fallback = /^(text|message)\//.test(type) ? "txt" : "bin";
  return `${stem}.${EXTENSIONS[type] ?? OWN_EXTENSION.exec(type)?.[1] ?? fallback}`;
}

/** Names unnamed attached messages after their subjects. Unreadable ones stay unnamed. */
export async function nameAttachedMessages(connection: Connection, emails: Email[]): Promise<void> {
  const parts = emails.flatMap(contentParts).filter((part) => isMessage(part) && !part.name);
  const blobIds = [...new Set(parts.flatMap(({ blobId }) => blobId ?? []))].slice(0, connection.limits.maxObjectsInGet);
  if (blobIds.length === 0) return;
  type ParseResponse = { parsed: Record<Id, Pick<Email, "subject">> | null };
  const args = { blobIds, properties: ["subject"] };
  const response = await connection.call<ParseResponse>("Email/parse", args).catch(() => null);
  for (const part of parts) {
    const subject = response?.parsed?.[part.blobId ?? ""]?.subject;
    if (subject) part.name = messageFileName(subject);
  }
}
