/** Photos of contacts. Only those inside a card are shown: a link would tell its host who looks at the card. */
import { type Card, valuesOf } from "./card.ts";

/** Larger photos are scaled down: the server stores 64 MiB of cards for an account. */
const URI_CHARS_MAX = 30_000;

/** Leaves room for the rest of a card within the server's 256 KiB. */
const UNSCALED_URI_CHARS_MAX = 200_000;

const SIDE_PX_MAX = 256;

export function photoOf(card: Card): string | undefined {
  return valuesOf(card.media).find(
    ({ kind, uri }) => kind === "photo" && /^data:image\/(png|jpeg|gif|webp|avif);/.test(uri ?? ""),
  )?.uri;
}

/** Returns a small JPEG as a `data:` URI. Rejects if the browser cannot decode the file. */
export async function scaled(file: Blob): Promise<string> {
  const picture = await createImageBitmap(file);
  const scale = Math.min(1, SIDE_PX_MAX / Math.max(picture.width, picture.height));
  const [width, height] = [Math.ceil(picture.width * scale), Math.ceil(picture.height * scale)];
  const canvas = Object.assign(document.createElement("canvas"), { width, height });
  const context = canvas.getContext("2d");
  if (!context) throw new Error("no canvas");
  context.imageSmoothingQuality = "high";
  // JPEG has no transparency.
  context.fillStyle = "#fff";
  context.fillRect(0, 0, width, height);
  context.drawImage(picture, 0, 0, width, height);
  picture.close();
  return canvas.toDataURL("image/jpeg", 0.8);
}

/** Scales large photos down. Returns false if one had to be removed, because it is too large and cannot be decoded. */
export async function fitPhotos({ media = {} }: Card): Promise<boolean> {
  let isComplete = true;
  for (const [id, { kind, uri = "" }] of Object.entries(media)) {
    if (uri.length <= URI_CHARS_MAX) continue;
    try {
      const bytes = Uint8Array.from(atob(uri.slice(uri.indexOf(",") + 1)), (byte) => byte.charCodeAt(0));
      media[id] = { kind, mediaType: "image/jpeg", uri: await scaled(new Blob([bytes])) };
    } catch {
      if (uri.length <= UNSCALED_URI_CHARS_MAX) continue;
      delete media[id];
      isComplete = false;
    }
  }
  return isComplete;
}
