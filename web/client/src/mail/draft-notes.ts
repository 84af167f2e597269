/** Small records about drafts in `localStorage`, for the times when IndexedDB cannot be used. */
import type { Id } from "../jmap/types.ts";

/** `keys`: text typed before its composer has loaded. `stale`: a draft whose latest write has failed. */
type Kind = "keys" | "stale";

const prefixOf = (accountId: Id, kind: Kind) => `mailrook.draft-${kind}.${accountId}.`;

/** An empty text removes the note. Returns false if storage is full or disabled. */
export function writeNote(accountId: Id, kind: Kind, id: string, text: string): boolean {
  try {
    if (text) localStorage.setItem(prefixOf(accountId, kind) + id, text);
    else localStorage.removeItem(prefixOf(accountId, kind) + id);
    return true;
  } catch {
    return false;
  }
}

/** Texts by id. */
export function readNotes(accountId: Id, kind: Kind): Map<string, string> {
  const prefix = prefixOf(accountId, kind);
  const notes = Object.entries<string>(localStorage).filter(([key]) => key.startsWith(prefix));
  return new Map(notes.map(([key, text]) => [key.slice(prefix.length), text]));
}
