/** Tokens that stand for searches in URLs, which browsers write to their history. The searches are in the vault. */
import { readStored, writeStored } from "../jmap/storage.ts";
import { vault } from "./vault.ts";

const KEY = "mailrook.searches";
const SEARCHES_MAX = 200;

const known = () => readStored<[token: string, search: string][]>(vault, KEY, []);

export function tokenOf(search: string): string {
  if (!vault.cipher) return search;
  const pairs = known();
  const found = pairs.find((pair) => pair[1] === search);
  if (found) return found[0];
  const token = `~${crypto.randomUUID().slice(0, 8)}`;
  writeStored(vault, KEY, [...pairs, [token, search]].slice(-SEARCHES_MAX));
  return token;
}

/** An unknown token is no search. Other text stands for itself, as in a link that someone has written. */
export function searchOf(token: string): string {
  return /^~[\da-f]{8}$/.test(token) ? (known().find((pair) => pair[0] === token)?.[1] ?? "") : token;
}
