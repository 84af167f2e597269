/** The ways into the contacts from the rest of the client. Each loads their code first. */
import { useSignal } from "@preact/signals";
import { useEffect, useMemo } from "preact/hooks";
import type { App } from "../app.ts";
import { whenUnanswered } from "../jmap/http.ts";
import type { EmailAddress } from "../jmap/types.ts";
import { findColleagues, findRecipients, loadContacts, mergeSuggestions, type Suggestion } from "../mail/contacts.ts";
import { findSenders } from "../mail/recent-senders.ts";
import { t } from "../texts/index.ts";
import { useApp } from "../ui/context.ts";
import { useLoaded } from "../ui/loaded.ts";

/** Colleagues, earlier recipients and senders are looked up once typing has paused for this long. */
const LOOKUP_DELAY_MS = 120;

const LOOKUP_CHARS_MIN = 2;

const loadChunk = () => import("./contacts-lazy-chunk.ts");

export function ContactsPage() {
  const chunk = useLoaded(null, loadChunk);
  if (chunk) return <chunk.ContactsView />;
  return (
    <main class="settings">
      {chunk === null && (
        <p class="reminder warning" role="alert">
          <span>{t("loadFailed")}</span>
          {/* A browser remembers a failed import until the page reloads. */}
          <button type="button" onClick={() => location.reload()}>
            {t("tryAgain")}
          </button>
        </p>
      )}
    </main>
  );
}

export function addToContacts(app: App, address: EmailAddress): void {
  loadChunk().then(
    (chunk) => chunk.addToContacts(app, address),
    () => app.notify(t("loadFailed")),
  );
}

async function loadBook(app: App): Promise<Suggestion[]> {
  if (!app.connection.supports("contacts")) return [];
  const book = (await loadChunk()).AddressBook.of(app.store);
  // Without a connection, the contacts from the last sync still serve.
  await Promise.race([book.sync(), ...(book.isLoaded.peek() ? [whenUnanswered()] : [])]);
  return book.suggestions.peek();
}

/** People written to, contacts and groups. Each source counts as soon as it has loaded. */
export function useSuggestions(): Suggestion[] {
  const app = useApp();
  const written = useLoaded(app, () => loadContacts(app.store));
  const book = useLoaded(app, () => loadBook(app));
  return useMemo(() => mergeSuggestions(written ?? [], book ?? []), [written, book]);
}

export function useColleagues(typed: string): EmailAddress[] {
  const { connection } = useApp();
  return useLookup(typed, async (text) => (connection.supports("principals") ? findColleagues(connection, text) : []));
}

export function useEarlierRecipients(typed: string): EmailAddress[] {
  const { store } = useApp();
  return useLookup(typed, (text) => findRecipients(store, text));
}

export function useSenders(typed: string): EmailAddress[] {
  const { store } = useApp();
  return useLookup(typed, (text) => findSenders(store, text));
}

/** People who match `typed`, or what was typed just before. */
function useLookup(typed: string, find: (text: string) => Promise<EmailAddress[]>): EmailAddress[] {
  const found = useSignal<EmailAddress[]>([]);
  const text = typed.replaceAll(",", " ").trim();
  useEffect(() => {
    if (text.length < LOOKUP_CHARS_MIN) return;
    let isWanted = true;
    const lookUp = async () => {
      const people = await find(text).catch(() => []);
      if (isWanted) found.value = people;
    };
    const timer = setTimeout(lookUp, LOOKUP_DELAY_MS);
    return () => {
      isWanted = false;
      clearTimeout(timer);
    };
  }, [text]);
  return found.value;
}
