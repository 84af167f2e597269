/** Attached messages in base64. RFC 2046 §5.2.1 forbids that encoding, so the server leaves it in the part's blob. */
import type { Connection } from "../jmap/connection.ts";
import type { BodyPart } from "../jmap/types.ts";
import { isMessage } from "./file-names.ts";

export function isEncoded(part: BodyPart): boolean {
  return isMessage(part) && /^\s*base64\b/i.test(part["header:Content-Transfer-Encoding"] ?? "");
}

/** The part's content, decoded. */
export async function downloadPart(connection: Connection, part: BodyPart, name: string): Promise<Blob> {
  if (part.content) return part.content;
  const blob = await connection.download(part.blobId ?? "", name, "application/octet-stream");
  if (!isEncoded(part)) return blob;
  try {
    const text = atob(await blob.text());
    return new Blob([new Uint8Array(text.length).map((_, index) => text.charCodeAt(index))], { type: part.type });
  } catch {
    // It is decoded already: a header has colons, which base64 lacks.
    return blob;
  }
}

/** The part, with a blob that the server can attach. */
export async function decodedPart(connection: Connection, part: BodyPart): Promise<BodyPart> {
  if (!isEncoded(part)) return part;
  const message = await downloadPart(connection, part, "message.eml");
  const { blobId, size } = await connection.upload(message, () => {}, new AbortController().signal);
  return { ...part, blobId, size };
}
