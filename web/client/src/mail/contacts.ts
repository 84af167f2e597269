/** Suggestions for recipients: people that the user has written to, contacts, groups and colleagues. */
import type { Connection } from "../jmap/connection.ts";
import type { Email, EmailAddress, Filter, GetResponse, QueryResponse } from "../jmap/types.ts";
import { foldText, withoutDuplicates } from "./addresses.ts";
import type { MailStore } from "./store.ts";

const SENT_READ = 300;

const MATCHES_READ = 100;

const SEARCHED_WORDS_MAX = 6;

const COLLEAGUES_READ = 20;

/** A person, or a group, which has members instead of an address. */
export interface Suggestion extends EmailAddress {
  members?: EmailAddress[];
}

export function rankAddresses(addresses: EmailAddress[]): EmailAddress[] {
  const counts = new Map<string, { address: EmailAddress; count: number }>();
  for (const address of addresses) {
    const key = address.email.toLowerCase();
    const known = counts.get(key);
    if (known) {
      known.count += 1;
      if (!known.address.name) known.address = address;
    } else counts.set(key, { address, count: 1 });
  }
  return [...counts.values()].sort((a, b) => b.count - a.count).map(({ address }) => address);
}

/** People written to come first, under their names in the address book; then its groups and other contacts. */
export function mergeSuggestions(written: EmailAddress[], book: Suggestion[]): Suggestion[] {
  const people = book.filter(({ members }) => !members);
  const names = new Map(people.map(({ name, email }) => [email.toLowerCase(), name]));
  const named = written.map(({ name, email }) => ({ name: names.get(email.toLowerCase()) ?? name, email }));
  return [...named, ...book.filter(({ members }) => members), ...withoutDuplicates(people, written)];
}

/** Folding thousands of names on each key would be slow. */
const searchTexts = new WeakMap<Suggestion, string>();

/** The words of the name and address, each after a space; also the parts of "Meier-Lenz" and "anna.berg". */
function searchTextOf(suggestion: Suggestion): string {
  let text = searchTexts.get(suggestion);
  if (text === undefined) {
    const { name, email } = suggestion;
    const parts = `${name ?? ""} ${email.split("@")[0]}`.replace(/[-._(,"']/g, " ");
    text = foldText(` ${name ?? ""} ${email} ${parts}`);
    searchTexts.set(suggestion, text);
  }
  return text;
}

/** Suggestions in which each typed word starts a word. An address that is typed in full comes first. */
export function matchingAddresses<T extends Suggestion>(known: T[], typed: string, excluded: EmailAddress[]): T[] {
  const words = foldText(typed).match(/[^\s,]+/g);
  if (!words) return [];
  const chosen = new Set(excluded.map((address) => address.email.toLowerCase()));
  const found = known
    .filter((suggestion) => words.every((word) => searchTextOf(suggestion).includes(` ${word}`)))
    .filter((suggestion) => (suggestion.members ?? [suggestion]).some(({ email }) => !chosen.has(email.toLowerCase())));
  const exact = found.find(({ email }) => email.toLowerCase() === typed.trim().toLowerCase());
  return exact ? [exact, ...found.filter((other) => other !== exact)] : found;
}

/** Users and lists of the user's domain that match `text` (RFC 9670). */
export async function findColleagues(connection: Connection, text: string): Promise<EmailAddress[]> {
  const batch = connection.separateBatch();
  const query = batch.call<QueryResponse>("Principal/query", { filter: { text }, limit: COLLEAGUES_READ });
  const found = batch.call<GetResponse<{ name: string; email: string | null }>>("Principal/get", {
    "#ids": query.at("/ids"),
    properties: ["name", "email"],
  });
  const { list } = await found.result;
  return list.flatMap(({ name, email }) => (email ? { name: name === email ? null : name, email } : []));
}

/** Cached per store, because another user may sign in on the same page. */
const loaded = new WeakMap<MailStore, Promise<EmailAddress[]>>();

/** Loads the people written to lately, the most frequent first, once; a failed load is retried on the next call. */
export function loadContacts(store: MailStore): Promise<EmailAddress[]> {
  return keep(store, loaded.get(store) ?? readRecipients(store, [], SENT_READ));
}

function keep(store: MailStore, contacts: Promise<EmailAddress[]>): Promise<EmailAddress[]> {
  loaded.set(store, contacts);
  contacts.catch(() => loaded.delete(store));
  return contacts;
}

/** Adds the recipients of a message that was just sent or scheduled. Returns a function that undoes this. */
export function addRecipients(store: MailStore, recipients: EmailAddress[]): () => Promise<unknown> {
  const added = loaded.get(store)?.then((known) => withoutDuplicates([...known, ...recipients]));
  if (added) void keep(store, added);
  return async () => loaded.delete(store);
}

/** Searches all of Sent for the people who match `text`, and reads only the latest messages to them. */
export function findRecipients(store: MailStore, text: string): Promise<EmailAddress[]> {
  // The server would take an unfinished address for a whole one. In an address field, it finds the starts of words.
  const words = text.match(/[\p{L}\p{M}\p{N}]{2,}/gu)?.slice(0, SEARCHED_WORDS_MAX) ?? [];
  const inField = (field: string) => ({ [field]: words.join(" ") });
  const anyField: Filter = { operator: "OR", conditions: ["to", "cc", "bcc"].map(inField) };
  return words.length > 0 ? readRecipients(store, [anyField], MATCHES_READ) : Promise.resolve([]);
}

async function readRecipients(store: MailStore, conditions: Filter[], limit: number): Promise<EmailAddress[]> {
  const sent = store.mailboxByRole("sent");
  if (!sent) return [];
  const batch = store.connection.separateBatch();
  const query = batch.call<QueryResponse>("Email/query", {
    filter: { operator: "AND", conditions: [{ inMailbox: sent.id }, ...conditions] },
    sort: [{ property: "receivedAt", isAscending: false }],
    limit,
  });
  const emails = batch.call<GetResponse<Email>>("Email/get", {
    "#ids": query.at("/ids"),
    properties: ["to", "cc", "bcc"],
  });
  const { list } = await emails.result;
  return rankAddresses(list.flatMap(({ to, cc, bcc }) => [to, cc, bcc].flatMap((field) => field ?? [])));
}
