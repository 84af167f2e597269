/**
 * Remote images in a message. The server proxies them, so senders never see the user's browser. They are inserted as
 * `data:` URLs, because the frame may not load anything.
 */
import { fetchAnswer } from "../jmap/http.ts";
import { dataUrl, RASTER } from "./embedded-images.ts";

/** A browser opens at most six connections per server; push and API requests need one each. */
const AT_ONCE = 4;

/** Limits per message. Long newsletters have about a hundred images, totalling a few megabytes. */
const IMAGES_MAX = 200;
const BYTES_MAX = 30_000_000;

/** Recent images, so that reopening a message reveals nothing new to its sender. The browser's cache is on disk. */
const recent = new Map<string, Blob>();
let recentBytes = 0;

function remember(address: string, image: Blob): Blob {
  if (recentBytes > BYTES_MAX) {
    recent.clear();
    recentBytes = 0;
  }
  recent.set(address, image);
  recentBytes += address.length + image.size;
  return image;
}

async function fetchImage(address: string, signal: AbortSignal): Promise<Blob | null> {
  const known = recent.get(address);
  if (known) return known;
  try {
    const image = await (
      await fetchAnswer(`/image?url=${encodeURIComponent(address)}`, { signal }, { isSlow: true })
    ).blob();
    return RASTER.test(image.type) ? remember(address, image) : null;
  } catch {
    return null;
  }
}

/** Fetches images in order, and inserts each as it arrives. Returns the number that are missing. */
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
