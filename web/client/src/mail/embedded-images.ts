/** A message's embedded images, as `data:` URLs, because the frame may not load anything. */
import type { Connection } from "../jmap/connection.ts";
import type { BodyPart, Email } from "../jmap/types.ts";
import { bodyParts, htmlTexts, type PartImages, partKey, partsByCid } from "./message-parts.ts";
import { decodeCid, type EmbeddedImages } from "./sanitized-html.ts";

/** Raster formats only: SVG can contain active content. */
export const RASTER = /^image\/(png|jpe?g|gif|webp|avif)$/i;

/** Download limit for displaying one message. Further images are listed as attachments. */
const BYTES_MAX = 30_000_000;

export async function dataUrl(blob: Blob, type: string): Promise<string> {
  const reader = new FileReader();
  const read = new Promise((resolve) => reader.addEventListener("loadend", resolve, { once: true }));
  reader.readAsDataURL(new Blob([blob], { type }));
  await read;
  return String(reader.result);
}

/** Content-IDs that the HTML mentions. Only the sanitized document knows which of them it shows. */
export function mentionedCids(email: Email): string[] {
  const matches = htmlTexts(email).flatMap((html) => [...html.matchAll(/cid:([^\s"'<>]+)/gi)]);
  return matches.map(([, cid = ""]) => decodeCid(cid.replaceAll("&amp;", "&")));
}

function isDisplayable(data: string): Promise<boolean> {
  return new Promise((resolve) => {
    const image = new Image();
    image.onload = () => resolve(true);
    image.onerror = () => resolve(false);
    image.src = data;
  });
}

/** The part as a `data:` URL; null if the browser cannot decode it as a raster image. */
export async function loadImage(connection: Connection, part: BodyPart): Promise<string | null> {
  // Senders mislabel images. Under any raster type, browsers detect the format by content, and never as SVG.
  const type = RASTER.test(part.type) ? part.type : "image/png";
  const data = await dataUrl(part.content ?? (await connection.download(part.blobId ?? "", "image", type)), type);
  return (await isDisplayable(data)) ? data : null;
}

/** Loads the images of the body and those that its HTML mentions. One that fails is left out, and so gets listed. */
export async function loadImages(connection: Connection, email: Email): Promise<PartImages> {
  const byCid = partsByCid(email);
  const mentioned = mentionedCids(email).flatMap((cid) => byCid.get(cid) ?? []);
  const wanted = [...mentioned, ...bodyParts(email).filter(({ type }) => type.startsWith("image/"))];
  let bytes = 0;
  const loads = [...new Map(wanted.map((part) => [partKey(part), part])).values()].map(async (part) => {
    if (bytes + part.size > BYTES_MAX) return [];
    bytes += part.size;
    const data = await loadImage(connection, part).catch(() => null);
    return data ? [[partKey(part), data] as const] : [];
  });
  return new Map((await Promise.all(loads)).flat());
}

/** True if the part claims to be a raster image, by its type or, lacking one, by its name. */
export function isPicture({ type, name }: BodyPart): boolean {
  const isUntyped = type === "application/octet-stream";
  return (
    RASTER.test(type) || type === "image/bmp" || (isUntyped && /\.(png|jpe?g|gif|webp|avif|bmp)$/i.test(name ?? ""))
  );
}

export function imagesByCid(email: Email, images: PartImages): EmbeddedImages {
  const entries = [...partsByCid(email)].map(([cid, part]) => [cid, images.get(partKey(part)) ?? ""] as const);
  return new Map(entries.filter(([, data]) => data));
}
