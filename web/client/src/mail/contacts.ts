/** People that the user has written to, the most frequent first. */
import type { EmailAddress, EmailSummary, GetResponse, QueryResponse } from "../jmap/types.ts";
import type { MailStore } from "./store.ts";

const SENT_READ = 300;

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

export function matchingAddresses(known: EmailAddress[], typed: string, excluded: EmailAddress[]): EmailAddress[] {
  const words = typed.toLowerCase().trim();
  if (!words) return [];
  const chosen = new Set(excluded.map((address) => address.email.toLowerCase()));
  return known.filter(({ name, email }) => {
    const text = `${name ?? ""} ${email}`.toLowerCase();
    return !chosen.has(email.toLowerCase()) && (text.startsWith(words) || text.includes(` ${words}`));
  });
}

/** Cached per store, because another user may sign in on the same page. */
const loaded = new WeakMap<MailStore, Promise<EmailAddress[]>>();

/** Loads the contacts once; a failed load is retried on the next call. */
export function loadContacts(store: MailStore): Promise<EmailAddress[]> {
  const contacts = loaded.get(store) ?? readContacts(store);
  loaded.set(store, contacts);
  contacts.catch(() => loaded.delete(store));
  return contacts;
}

async function readContacts(store: MailStore): Promise<EmailAddress[]> {
  const sent = store.mailboxByRole("sent");
  if (!sent) return [];
  const batch = store.connection.batch(2);
  const query = batch.call<QueryResponse>("Email/query", {
    filter: { inMailbox: sent.id },
    sort: [{ property: "receivedAt", isAscending: false }],
    limit: SENT_READ,
  });
  const emails = batch.call<GetResponse<EmailSummary>>("Email/get", {
    "#ids": query.at("/ids"),
    properties: ["to", "cc"],
  });
  const { list } = await emails.result;
  return rankAddresses(list.flatMap((email) => [...(email.to ?? []), ...(email.cc ?? [])]));
}
