/** Browser storage that persists between visits. It may be full, disabled, or hold data from another version. */

/** The subset of `Storage` that the client uses. */
export type EntryStorage = Pick<Storage, "getItem" | "setItem" | "removeItem">;

/** Storage for data that must not outlive the page. */
export const NO_STORAGE: EntryStorage = { getItem: () => null, setItem: () => {}, removeItem: () => {} };

export function readStored<T>(storage: EntryStorage, key: string, fallback: T): T {
  try {
    return JSON.parse(storage.getItem(key) ?? "null") ?? fallback;
  } catch {
    return fallback;
  }
}

/** Stores a value, or removes it if it is null. Errors are ignored: they only affect the next visit. */
export function writeStored(storage: EntryStorage, key: string, value: unknown): void {
  try {
    if (value === null) storage.removeItem(key);
    else storage.setItem(key, JSON.stringify(value));
  } catch {
    // See above.
  }
}
