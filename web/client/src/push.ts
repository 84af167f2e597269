/** Handles pushed changes: updates the view, and shows a notification for new mail if enabled. */
import type { App } from "./app.ts";
import type { Connection } from "./jmap/connection.ts";
import { followChanges } from "./jmap/events.ts";
import type { EmailSummary, GetResponse, StateChange } from "./jmap/types.ts";
import { displayName } from "./mail/addresses.ts";
import { settings } from "./mail/settings.ts";
import type { MailStore } from "./mail/store.ts";
import { t } from "./texts/index.ts";

async function readStates(connection: Connection): Promise<Record<string, string>> {
  const read = (type: string) => connection.call<GetResponse<never>>(`${type}/get`, { ids: [] });
  const [emails, mailboxes] = await Promise.all([read("Email"), read("Mailbox")]);
  return { Email: emails.state, Mailbox: mailboxes.state };
}

/** The newest unread email in the inbox that was received at or after `after`. */
async function newestUnread(store: MailStore, after: string): Promise<EmailSummary | undefined> {
  const inbox = store.mailboxByRole("inbox");
  if (!inbox) return;
  const batch = store.connection.batch(2);
  const filter = { inMailbox: inbox.id, notKeyword: "$seen", after };
  const sort = [{ property: "receivedAt", isAscending: false }];
  const query = batch.call("Email/query", { filter, sort, limit: 1 });
  const emails = batch.call<GetResponse<EmailSummary>>("Email/get", {
    "#ids": query.at("/ids"),
    properties: ["threadId", "from", "subject", "receivedAt"],
  });
  return (await emails.result).list[0];
}

async function showNotification(email: EmailSummary): Promise<void> {
  const title = email.from?.[0] ? displayName(email.from[0]) : t("newMail");
  const options = { body: email.subject ?? "", tag: "mail", data: `/#/inbox/${email.threadId}` };
  // Mobile browsers allow notifications only through the service worker.
  await (await navigator.serviceWorker.ready).showNotification(title, options);
}

/** Applies pushed changes until `stop` aborts, starting with any changes since the list was loaded. */
export function followPush(app: App, stop: AbortSignal): void {
  const { connection, store } = app;
  let announcedUntil = `${new Date().toISOString().slice(0, 19)}Z`;

  async function announce(): Promise<void> {
    if (!settings.value.hasNotifications || !document.hidden) return;
    const email = await newestUnread(store, announcedUntil);
    if (!email || email.receivedAt <= announcedUntil) return;
    announcedUntil = email.receivedAt;
    await showNotification(email);
  }

  async function show(change: StateChange | null): Promise<void> {
    app.filters.sync(change && (change.changed[connection.accountId] ?? {})).catch(() => {});
    const states = change ? change.changed[connection.accountId] : await readStates(connection);
    // Already up to date from the response to the client's own change.
    if (states?.Email === app.list.peek()?.state && states?.Mailbox === store.mailboxState) return;
    await Promise.all([app.sync(), announce()]);
  }

  // On an error the view stays as it is, and the next push triggers another attempt.
  const take = (change: StateChange | null) => show(change).catch(() => {});
  addEventListener("online", () => take(null), { signal: stop });
  followChanges(connection.session.eventSourceUrl, take, stop);
}
