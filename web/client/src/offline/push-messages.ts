/**
 * Web Push in the service worker. A message says only that there is new mail; sender and subject are read from the
 * server with the browser's session. Each message must show a notification: WebKit ends the subscription after three
 * that do not.
 */
import { Connection } from "../jmap/connection.ts";
import { sleep } from "../jmap/http.ts";
import type { EmailSummary, GetResponse, Mailbox } from "../jmap/types.ts";
import { announceEmail, newestUnread } from "./new-mail.ts";
import { listSubscriptions, readTexts, renew, setSubscriptions } from "./push-subscriptions.ts";

export type PushMessage =
  { "@type": "PushVerification"; pushSubscriptionId: string; verificationCode: string } | { "@type": "StateChange" };

/** Browsers stop a worker that takes much longer for a message. */
const TIMEOUT_MS = 20_000;

/** Time for which a push service keeps a message: older mail is not its subject. */
const AGE_MS_MAX = 86_400_000;

/** Fails after the timeout, because requests are retried without end. */
function inTime<T>(work: Promise<T>): Promise<T> {
  return Promise.race([work, sleep(TIMEOUT_MS).then(() => Promise.reject(new Error("timed out")))]);
}

async function findNewMail(connection: Connection): Promise<EmailSummary | undefined> {
  const { list } = await connection.call<GetResponse<Mailbox>>("Mailbox/get", { ids: null, properties: ["role"] });
  const inbox = list.find(({ role }) => role === "inbox");
  const after = `${new Date(Date.now() - AGE_MS_MAX).toISOString().slice(0, 19)}Z`;
  return inbox && newestUnread(connection, inbox.id, after);
}

export async function receivePush(worker: ServiceWorkerRegistration, message: PushMessage): Promise<void> {
  const texts = await readTexts();
  if (!texts) {
    await (await worker.pushManager.getSubscription())?.unsubscribe();
    return;
  }
  const connecting = Connection.open(null);
  if (message["@type"] === "PushVerification") {
    const update = { [message.pushSubscriptionId]: { verificationCode: message.verificationCode } };
    const verifying = connecting.then((connection) => setSubscriptions(connection, { update }));
    const response = await inTime(verifying).catch(() => null);
    const title = response?.updated ? texts.turnedOn : texts.test;
    await worker.showNotification(title, { tag: "turned-on", data: "/", silent: true });
    return;
  }
  try {
    const email = await inTime(connecting.then(findNewMail));
    if (email) await announceEmail(worker, email, texts.newMail);
    // The mail has been read on another device meanwhile.
    else await worker.showNotification(texts.newMail, { tag: "mail", data: "/", silent: true });
  } catch {
    // The push service can reach a device that cannot reach the server, such as outside a company's network.
    await worker.showNotification(texts.newMail, { tag: "mail", data: "/" });
    return;
  }
  const connection = await connecting;
  await inTime(listSubscriptions(connection).then((subscriptions) => renew(connection, subscriptions)));
}
