/**
 * Lazy-loads the code that the list does not need. The chunk's file name changes with each version, so the import can
 * fail on a page from the previous version. The page then reloads at the same route.
 */
import { signal } from "@preact/signals";
import { sleep } from "../jmap/http.ts";

export type LazyChunk = typeof import("./lazy-chunk.ts");

const RETRY_DELAY_MS = 1_000;

/** Null until the chunk is loaded. */
export const lazyChunk = signal<LazyChunk | null>(null);

async function isServerThere(): Promise<boolean> {
  return fetch("./").then(
    (response) => response.ok,
    () => false,
  );
}

/** Prefetches the chunk, without retries. */
export async function prefetchLazyChunk(): Promise<LazyChunk> {
  lazyChunk.value = await import("./lazy-chunk.ts");
  return lazyChunk.value;
}

/** Loads the chunk for immediate use. On failure, waits for the server and reloads the page. */
export async function requireLazyChunk(): Promise<LazyChunk> {
  try {
    return await prefetchLazyChunk();
  } catch {
    do await sleep(RETRY_DELAY_MS);
    while (!(await isServerThere()));
    location.reload();
    return new Promise(() => {});
  }
}
