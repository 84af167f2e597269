/** The sender's copy of a message names its blind recipients, who must stay hidden when it is forwarded. */
import type { Connection } from "../jmap/connection.ts";
import type { Email } from "../jmap/types.ts";

const TYPE = "message/rfc822";

/** A field with its continuation lines (RFC 5322 §2.2.3). */
const BCC_FIELD = /(?<=^|\n)bcc[ \t]*:[^\n]*\n(?:[ \t][^\n]*\n)*/gi;

/** All other bytes stay as they are. */
export async function removeBcc(message: Blob): Promise<Blob> {
  // One character for each byte.
  const text = new TextDecoder("latin1").decode(await message.arrayBuffer());
  const end = text.search(/\n\r?\n/);
  const parts: Blob[] = [];
  let start = 0;
  for (const { index, 0: field } of (end < 0 ? text : text.slice(0, end + 1)).matchAll(BCC_FIELD)) {
    parts.push(message.slice(start, index));
    start = index + field.length;
  }
  return new Blob([...parts, message.slice(start)], { type: TYPE });
}

/** The email, with a blob that has no `Bcc` field. */
export async function withoutBcc(connection: Connection, email: Email): Promise<Email> {
  if (!email.bcc?.length) return email;
  const message = await removeBcc(await connection.download(email.blobId, "message.eml", TYPE));
  const { blobId, size } = await connection.upload(message, () => {}, new AbortController().signal);
  return { ...email, blobId, size };
}
