/** Keeps saved searches on folders that another program or user renames. The server stores what each name stands for. */
import type { Arguments } from "../jmap/connection.ts";
import type { GetResponse, Id } from "../jmap/types.ts";
import type { MailStore } from "../mail/store.ts";
import { findMailbox, folderTerm } from "./folders.ts";
import { replaceTerms } from "./replace-terms.ts";
import type { SavedSearches } from "./saved-searches.ts";
import type { Token } from "./tokens.ts";

/** A `SearchFolder` object; see docs/reference/jmap.md. */
interface SearchFolder {
  id: Id;
  name: string;
  accountId: Id;
  mailboxId: Id;
}

/** The folder terms of all saved searches, by their value in lower case. */
function folderTerms(searches: SavedSearches): Map<string, Token> {
  const terms = new Map<string, Token>();
  for (const { query } of searches.all.peek() ?? []) {
    replaceTerms(query, (operator, term) => {
      if (operator === "in") terms.set(term.value.toLowerCase(), term);
      return null;
    });
  }
  return terms;
}

/** The folder that a term names now, in the first account that has one. */
function locate(stores: MailStore[], { value, isExact }: Token) {
  for (const { connection, mailboxes } of stores) {
    const mailbox = findMailbox(mailboxes.peek(), value, isExact);
    if (mailbox) return { accountId: connection.accountId, mailboxId: mailbox.id };
  }
  return null;
}

/** Rewrites the terms that no longer name a folder, and stores what all terms stand for. */
export async function followFolders(searches: SavedSearches, own: MailStore, shared: MailStore[]): Promise<void> {
  if (folderTerms(searches).size === 0) return;
  const stores = [own, ...shared];
  const call = <T>(method: string, args: Arguments) =>
    own.connection.separateBatch().call<T>(`SearchFolder/${method}`, args).result;
  const { list } = await call<GetResponse<SearchFolder>>("get", { ids: null });
  const renamed = new Map<string, string>();
  for (const { name, accountId, mailboxId } of list) {
    const term = folderTerms(searches).get(name);
    const store = stores.find(({ connection }) => connection.accountId === accountId);
    if (!term || !store || locate(stores, term)) continue;
    // The term may be newer than the folders that this page knows.
    await store.refreshMailboxes();
    const mailboxes = store.mailboxes.peek();
    const mailbox = mailboxes.find(({ id }) => id === mailboxId);
    if (mailbox && !locate(stores, term)) renamed.set(name, `in:${folderTerm(mailbox, mailboxes)}`);
  }
  await searches.rewrite((query) =>
    replaceTerms(query, (operator, { value }) => (operator === "in" && renamed.get(value.toLowerCase())) || null),
  );
  const terms = folderTerms(searches);
  const changed = [...terms].flatMap(([name, term]) => {
    const [folder, known] = [locate(stores, term), list.find((other) => other.name === name)];
    const isKnown = known?.accountId === folder?.accountId && known?.mailboxId === folder?.mailboxId;
    return folder && !isKnown ? { name, ...folder } : [];
  });
  const create = Object.fromEntries(changed.map((folder, index) => [`f${index}`, folder]));
  const destroy = list.flatMap(({ id, name }) => (terms.has(name) ? [] : id));
  if (changed.length + destroy.length > 0) await call("set", { create, destroy });
}
