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

/** Mailrook parses at most this many blobs in one call. */
const PARSED_AT_ONCE = 16;

/** Each name costs the server a parse before the message is shown. */
const NAMED_MESSAGES_MAX = 64;

export function isMessage({ type }: BodyPart): boolean {
  return type === "message/rfc822" || type === "message/global";
}

export function messageFileName(subject: string | null | undefined): string {
  const characters = [...(subject ?? "").replace(/[\\/:*?"<>|\p{Cc}\p{Bidi_Control}]/gu, " ")];
  return `${characters.slice(0, 80).join("").trim() || "message"}.eml`;
}

export function fileName(part: BodyPart, stem = "unnamed"): string {
  // Senders name attached messages and invitations after the subject. Without an extension, no program opens them.
  const needed = isMessage(part) ? ".eml" : part.type === "text/calendar" ? ".ics" : "";
  if (part.name) return part.name.toLowerCase().endsWith(needed) ? part.name : part.name + needed;
  if (isMessage(part)) return messageFileName(null);
  const type = part.type.replace("/x-", "/");
  const fallback = /^(text|message)\//.test(type) ? "txt" : "bin";
  return `${stem}.${EXTENSIONS[type] ?? OWN_EXTENSION.exec(type)?.[1] ?? fallback}`;
}

/** Names unnamed attached messages after their subjects. Unreadable ones stay unnamed. */
export async function nameAttachedMessages(connection: Connection, emails: Email[]): Promise<void> {
  const parts = emails.flatMap(contentParts).filter((part) => isMessage(part) && !part.name);
  const blobIds = [...new Set(parts.flatMap(({ blobId }) => blobId ?? []))].slice(0, NAMED_MESSAGES_MAX);
  type ParseResponse = { parsed: Record<Id, Pick<Email, "subject">> | null };
  const calls = Array.from({ length: Math.ceil(blobIds.length / PARSED_AT_ONCE) }, (_, call) => {
    const args = {
      blobIds: blobIds.slice(call * PARSED_AT_ONCE, (call + 1) * PARSED_AT_ONCE),
      properties: ["subject"],
    };
    return connection.call<ParseResponse>("Email/parse", args).catch(() => null);
  });
  const parsed = new Map((await Promise.all(calls)).flatMap((response) => Object.entries(response?.parsed ?? {})));
  for (const part of parts) {
    const subject = parsed.get(part.blobId ?? "")?.subject;
    if (subject) part.name = messageFileName(subject);
  }
}
