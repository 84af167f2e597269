/** Small records about drafts in `localStorage`, for the times when IndexedDB cannot be used. */

import type { Id } from "../jmap/types.ts";
import { vault } from "../session/vault.ts";

/** `keys`: text typed before its composer has loaded. `stale`: a draft whose latest write has failed. */
type Kind = "keys" | "stale";

const prefixOf = (accountId: Id, kind: Kind) => `mailrook.draft-${kind}.${accountId}.`;

/** An empty text removes the note. Returns false if a `stale` note, which is written at once, finds no room. */
export function writeNote(accountId: Id, kind: Kind, id: string, text: string): boolean {
  const storage = kind === "keys" ? vault : localStorage;
  try {
    if (text) void storage.setItem(prefixOf(accountId, kind) + id, text);
    else storage.removeItem(prefixOf(accountId, kind) + id);
    return true;
  } catch {
    return false;
  }
}

export function isNotedStale(accountId: Id, id: string): boolean {
  return localStorage.getItem(prefixOf(accountId, "stale") + id) !== null;
}

/** Texts of the `keys` notes, by id. */
export function notedKeys(accountId: Id): Map<string, string> {
  const prefix = prefixOf(accountId, "keys");
  const names = vault.names(prefix).filter((name) => vault.getItem(name));
  return new Map(names.map((name) => [name.slice(prefix.length), vault.getItem(name) ?? ""]));
}
