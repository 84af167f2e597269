/**
 * Loads the parts that the list does not need. Their file's name changes with each version, so a page of the version
 * before may ask in vain: it begins anew then, at the same place.
 */
import { signal } from "@preact/signals";
import { sleep } from "../jmap/http.ts";

type LateParts = typeof import("./late-parts.ts");

const RETRY_DELAY_MS = 1_000;

/** Null until they are loaded. */
export const lateParts = signal<LateParts | null>(null);

async function isServerThere(): Promise<boolean> {
  return fetch("./").then(
    (response) => response.ok,
    () => false,
  );
}

/** One try, for parts that will be needed sooner or later. */
export async function fetchLateParts(): Promise<LateParts> {
  lateParts.value = await import("./late-parts.ts");
  return lateParts.value;
}

/** For parts that are needed now. */
export async function needLateParts(): Promise<LateParts> {
  try {
    return await fetchLateParts();
  } catch {
    do await sleep(RETRY_DELAY_MS);
    while (!(await isServerThere()));
    location.reload();
    return new Promise(() => {});
  }
}
