/** All labels of an account, including those of mail that is not loaded. */
import { type Signal, signal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import type { GetResponse, Id } from "../jmap/types.ts";
import { applyChange } from "../mail/changes.ts";
import { definitions, labelName, labelsOf } from "../mail/labels.ts";
import type { MailStore } from "../mail/store.ts";
import { compareNames } from "../texts/index.ts";

/** Minimum time between two requests, because a bulk change or an import changes the state all the time. */
const INTERVAL_MS = 2_000;

type MailboxKeywords = { id: Id; emailKeywords: string[] };

interface Labels {
  /** Keywords of the labels that are in use or defined, sorted by name. */
  all: string[];
  /** Those that are only in Junk and Trash, which a search leaves out. */
  unsearched: string[];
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
  const used = labelsOf(labelled);
  const searched = labelsOf(labelled.filter(({ mailboxIds }) => Object.keys(mailboxIds).some(isSearched)));
  const all = new Set([...used, ...definitions.value.map(({ keyword }) => keyword)]);
  return {
    all: [...all].sort((a, b) => compareNames(labelName(a), labelName(b))),
    unsearched: used.filter((keyword) => !searched.includes(keyword)),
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

/** Drops a keyword that no email has any more, also from loaded emails that no list refreshes. */
export function forgetKeyword(store: MailStore, keyword: string): void {
  const { mailboxes } = caches.get(store) ?? {};
  const without = ({ id, emailKeywords }: MailboxKeywords) => ({
    id,
    emailKeywords: emailKeywords.filter((other) => other !== keyword),
  });
  if (mailboxes) mailboxes.value = mailboxes.value.map(without);
  store.receiveEmails(store.loadedEmails.map((email) => applyChange(email, { keywords: { [keyword]: false } })));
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
