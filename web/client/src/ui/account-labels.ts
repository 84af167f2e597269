/** All labels of an account, including those of mail that is not loaded. */
import { type Signal, signal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import type { GetResponse, Id } from "../jmap/types.ts";
import { labelsOf } from "../mail/labels.ts";
import type { MailStore } from "../mail/store.ts";

/** Minimum time between two requests, because a bulk change or an import changes the state all the time. */
const INTERVAL_MS = 2_000;

type MailboxKeywords = { id: Id; emailKeywords: string[] };

interface Labels {
  all: string[];
  /** Those that a search finds, which leaves out Junk and Trash. */
  searched: string[];
}

interface KeywordCache {
  mailboxes: Signal<MailboxKeywords[]>;
  /** State of the account at the latest request. */
  state: string;
  nextLoadMs: number;
}

const caches = new WeakMap<MailStore, KeywordCache>();

function labelsIn(store: MailStore, list: MailboxKeywords[]): Labels {
  const places = list.length
    ? list.map(({ id, emailKeywords }) => ({
        mailboxIds: { [id]: true },
        keywords: Object.fromEntries(emailKeywords.map((keyword) => [keyword, true as const])),
      }))
    : store.loadedEmails;
  const isSearched = (id: Id) => id !== store.mailboxByRole("junk")?.id && id !== store.mailboxByRole("trash")?.id;
  const labelled = places.filter((place) => labelsOf([place]).length > 0);
  return {
    all: labelsOf(labelled),
    searched: labelsOf(labelled.filter(({ mailboxIds }) => Object.keys(mailboxIds).some(isSearched))),
  };
}

async function load(store: MailStore, cache: KeywordCache): Promise<void> {
  const state = store.mailboxState;
  if (cache.state === state) return;
  cache.state = state;
  cache.nextLoadMs = Date.now() + INTERVAL_MS;
  const args = { ids: null, properties: ["emailKeywords"] };
  const call = store.connection.separateBatch().call<GetResponse<MailboxKeywords>>("Mailbox/get", args);
  const response = await call.result.catch(() => null);
  if (cache.state !== state) return;
  if (response) cache.mailboxes.value = response.list;
  else cache.state = "";
}

/** Until the server has listed them, as when offline, the labels are those of the loaded mail. */
export function useLabels(store: MailStore): Labels {
  const cache = caches.get(store) ?? { mailboxes: signal([]), state: "", nextLoadMs: 0 };
  caches.set(store, cache);
  useEffect(() => {
    const timer = setTimeout(() => load(store, cache), Math.max(0, cache.nextLoadMs - Date.now()));
    return () => clearTimeout(timer);
  }, [store.mailboxes.value]);
  return labelsIn(store, cache.mailboxes.value);
}
