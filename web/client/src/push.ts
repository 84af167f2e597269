/** Handles pushed changes: updates the view, and shows a notification for new mail if enabled. */

import { signal } from "@preact/signals";
import type { App } from "./app.ts";
import type { Connection } from "./jmap/connection.ts";
import { followChanges } from "./jmap/events.ts";
import type { GetResponse, StateChange } from "./jmap/types.ts";
import { settings } from "./mail/settings.ts";
import { announceEmail, newestUnread } from "./offline/new-mail.ts";
import { isTemporary } from "./session/lifetime.ts";
import { t } from "./texts/index.ts";
import { prefetchLazyChunk } from "./ui/lazy-loader.ts";

/** Incremented whenever the contacts may have changed. They are read only while a view needs them. */
export const contactChanges = signal(0);

async function readStates(connection: Connection): Promise<Record<string, string>> {
  const read = (type: string) => connection.call<GetResponse<never>>(`${type}/get`, { ids: [] });
  const [emails, mailboxes] = await Promise.all([read("Email"), read("Mailbox")]);
  return { Email: emails.state, Mailbox: mailboxes.state };
}

/** Applies pushed changes until `stop` aborts, starting with any changes since the list was loaded. */
export function followPush(app: App, stop: AbortSignal): void {
  const { connection, store } = app;
  let announcedUntil = `${new Date().toISOString().slice(0, 19)}Z`;

  async function announce(): Promise<void> {
    const inbox = store.mailboxByRole("inbox");
    if (!inbox || !settings.value.hasNotifications || !document.hidden) return;
    const email = await newestUnread(connection, inbox.id, announcedUntil);
    if (!email || email.receivedAt <= announcedUntil) return;
    announcedUntil = email.receivedAt;
    // Browsers and operating systems store notifications.
    const shown = isTemporary ? { ...email, from: null, subject: null } : email;
    // Mobile browsers allow notifications only through the service worker.
    await announceEmail(await navigator.serviceWorker.ready, shown, t("newMail"));
  }

  /** A stream opens after each sign-in and password change, and the push subscription has ended with the old session. */
  async function keepWebPush(): Promise<void> {
    await (await prefetchLazyChunk()).keepWebPush(connection);
  }

  async function show(change: StateChange | null): Promise<void> {
    if (!change && settings.value.hasWebPush) keepWebPush().catch(() => {});
    app.followShared(change);
    if (!change || change.changed[connection.accountId]?.ContactCard) contactChanges.value += 1;
    app.filters.sync(change && (change.changed[connection.accountId] ?? {})).catch(() => {});
    const states = change ? change.changed[connection.accountId] : await readStates(connection);
    // A change in another shared account needs nothing more.
    if (!states && !change?.changed[app.shown.connection.accountId]) return;
    // Already up to date from the response to the client's own change. States repeat between accounts.
    const isCurrent = states?.Email === app.list.peek()?.state && states?.Mailbox === store.mailboxState;
    if (isCurrent && !app.shown.isShared) return;
    await Promise.all([app.sync(), announce()]);
  }

  // On an error the view stays as it is, and the next push triggers another attempt.
  const take = (change: StateChange | null) => show(change).catch(() => {});
  addEventListener("online", () => take(null), { signal: stop });
  followChanges(connection.session.eventSourceUrl, take, stop);
}

/** Ends notifications without the server's help. The next sign-in subscribes again. */
export async function endNotifications(): Promise<void> {
  const worker = await navigator.serviceWorker.getRegistration();
  for (const notification of (await worker?.getNotifications()) ?? []) notification.close();
  await (await worker?.pushManager.getSubscription())?.unsubscribe();
}
