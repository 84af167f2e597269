/**
 * Images that a message takes from other sites. The server fetches them, so that no sender meets the reader's browser,
 * and they enter the frame as `data:` addresses: it may load nothing.
 */
import { fetchAnswer } from "../jmap/http.ts";
import { dataUrl, RASTER } from "./embedded-images.ts";

/** A browser has six connections to a server; news and changes need one each. */
const AT_ONCE = 4;

/** Bounds for one message. Long newsletters have a hundred images, and some megabytes. */
const IMAGES_MAX = 200;
const BYTES_MAX = 30_000_000;

async function fetchImage(address: string, signal: AbortSignal): Promise<Blob | null> {
  try {
    const image = await (
      await fetchAnswer(`/image?url=${encodeURIComponent(address)}`, { signal }, { isSlow: true })
    ).blob();
    return RASTER.test(image.type) ? image : null;
  } catch {
    return null;
  }
}

/** Fetches images in their order, and hands each over as it comes. Returns how many are missing. */
export async function loadRemoteImages(
  addresses: string[],
  onImage: (address: string, data: string) => void,
  signal: AbortSignal,
): Promise<number> {
  const waiting = addresses.slice(0, IMAGES_MAX).values();
  let [missing, bytes] = [addresses.length, 0];
  const work = async () => {
    for (const address of waiting) {
      if (signal.aborted || bytes > BYTES_MAX) return;
      const image = await fetchImage(address, signal);
      if (!image) continue;
      bytes += image.size;
      missing -= 1;
      onImage(address, await dataUrl(image, image.type));
    }
  };
  await Promise.all(Array.from({ length: AT_ONCE }, work));
  return missing;
}
