/** Images that a message's text shows by their `cid:`, as `data:` addresses: the frame may load nothing. */
import type { Connection } from "../jmap/connection.ts";
import type { BodyPart, Email } from "../jmap/types.ts";
import type { EmbeddedImages } from "./sanitized-html.ts";

/** Formats that can only be pictures. SVG can be more. */
export const RASTER = /^image\/(png|jpe?g|gif|webp|avif)$/i;

export async function dataUrl(blob: Blob, type: string): Promise<string> {
  const reader = new FileReader();
  const read = new Promise((resolve) => reader.addEventListener("loadend", resolve, { once: true }));
  reader.readAsDataURL(new Blob([blob], { type }));
  await read;
  return String(reader.result);
}

export async function loadEmbeddedImages(connection: Connection, email: Email, html: string): Promise<EmbeddedImages> {
  const parts = email.attachments.filter(({ cid, type }) => cid && RASTER.test(type) && html.includes("cid:"));
  const load = async ({ blobId, cid, type }: BodyPart): Promise<[string, string]> => {
    const blob = await connection.download(blobId ?? "", "image", type);
    return [cid ?? "", await dataUrl(blob, type)];
  };
  return new Map(await Promise.all(parts.map(load)));
}
