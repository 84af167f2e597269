/** Notification of new mail, which an open page and the service worker both show. */
import type { Connection } from "../jmap/connection.ts";
import type { EmailSummary, GetResponse, Id } from "../jmap/types.ts";
import { displayName } from "../mail/addresses.ts";

/** The newest unread email in the inbox that was received at or after `after`. */
export async function newestUnread(
  connection: Connection,
  inbox: Id,
  after: string,
): Promise<EmailSummary | undefined> {
  const batch = connection.batch(2);
  const filter = { inMailbox: inbox, notKeyword: "$seen", after };
  const sort = [{ property: "receivedAt", isAscending: false }];
  const query = batch.call("Email/query", { filter, sort, limit: 1 });
  const emails = batch.call<GetResponse<EmailSummary>>("Email/get", {
    "#ids": query.at("/ids"),
    properties: ["threadId", "from", "subject", "receivedAt"],
  });
  return (await emails.result).list[0];
}

/** Shows an email. By its tag, the browser shows it once even if several pages and the worker announce it. */
export function announceEmail(worker: ServiceWorkerRegistration, email: EmailSummary, noSender: string): Promise<void> {
  const title = email.from?.[0] ? displayName(email.from[0]) : noSender;
  const options = { body: email.subject ?? "", tag: `mail-${email.id}`, data: `/#/inbox/${email.threadId}` };
  return worker.showNotification(title, options);
}
