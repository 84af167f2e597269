/** Subscribes this browser to Web Push, so that the service worker can announce mail while no page is open. */
import type { Connection } from "../jmap/connection.ts";
import { sleep } from "../jmap/http.ts";
import { changeSettings, settings } from "../mail/settings.ts";
import { t } from "../texts/index.ts";
import {
  listSubscriptions,
  readTexts,
  removeTexts,
  renew,
  setSubscriptions,
  storeTexts,
} from "./push-subscriptions.ts";

const VAPID = "urn:ietf:params:jmap:webpush-vapid";

/** Lock that keeps several tabs from subscribing at once. */
const LOCK = "mailrook.web-push";

/** Time for a push service to answer the browser, and again to deliver the verification. */
const TIMEOUT_MS = 30_000;
const POLL_MS = 1_000;

function serverKey(connection: Connection): string | undefined {
  return (connection.session.capabilities[VAPID] as { applicationServerKey: string } | undefined)?.applicationServerKey;
}

/** On iOS, only the installed app has a `PushManager`. */
export function canUseWebPush(connection: Connection): boolean {
  return "PushManager" in globalThis && serverKey(connection) !== undefined;
}

/** Names a subscription in the server's list, which has no URLs. */
async function deviceId({ endpoint }: PushSubscription): Promise<string> {
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(endpoint));
  return btoa(String.fromCharCode(...new Uint8Array(digest)));
}

async function unsubscribe(connection: Connection): Promise<void> {
  const worker = await navigator.serviceWorker.getRegistration();
  await (await worker?.pushManager.getSubscription())?.unsubscribe();
  const destroy = (await listSubscriptions(connection)).map(({ id }) => id);
  if (destroy.length > 0) await setSubscriptions(connection, { destroy });
}

/** Subscribes with a new endpoint: the old one may have been dropped by its push service, or belong to another user. */
async function subscribe(connection: Connection): Promise<void> {
  await unsubscribe(connection);
  const options = { userVisibleOnly: true, applicationServerKey: serverKey(connection) ?? null };
  const subscribing = navigator.serviceWorker.ready.then(({ pushManager }) => pushManager.subscribe(options));
  const subscription = await Promise.race([subscribing, sleep(TIMEOUT_MS)]);
  if (!subscription) throw new Error("the push service does not answer");
  const { endpoint, keys } = subscription.toJSON();
  const browser = { deviceClientId: await deviceId(subscription), url: endpoint, keys, types: ["InboxDelivery"] };
  const { created } = await setSubscriptions(connection, { create: { browser } });
  if (!created) throw new Error("the server has refused the subscription");
}

async function turnOff(connection: Connection): Promise<void> {
  await removeTexts();
  await unsubscribe(connection);
}

function updateTexts(): Promise<void> {
  return storeTexts({ newMail: t("newMail"), test: t("webPushTest"), turnedOn: t("webPushOn") });
}

/** True once the worker has returned the code that the server has pushed. */
async function becomesVerified(connection: Connection): Promise<boolean> {
  for (const end = Date.now() + TIMEOUT_MS; Date.now() < end; await sleep(POLL_MS)) {
    if ((await listSubscriptions(connection)).some(({ verificationCode }) => verificationCode)) return true;
  }
  return false;
}

/** Turns Web Push on, and returns whether a message has really arrived. Otherwise it stays off. */
export async function turnOnWebPush(connection: Connection): Promise<boolean> {
  return await navigator.locks.request(LOCK, async () => {
    const subscribed = updateTexts().then(() => subscribe(connection));
    const hasArrived = await subscribed.then(() => becomesVerified(connection)).catch(() => false);
    // The user may have turned all notifications off meanwhile, which hides this setting.
    const hasWebPush = hasArrived && settings.value.hasNotifications;
    changeSettings({ hasWebPush });
    if (!hasWebPush) await turnOff(connection).catch(() => {});
    return hasArrived;
  });
}

export async function turnOffWebPush(connection: Connection): Promise<void> {
  changeSettings({ hasWebPush: false });
  await navigator.locks.request(LOCK, () => turnOff(connection));
}

/** Renews the subscription, or replaces it after it has ended with its session or at the push service. */
export async function keepWebPush(connection: Connection): Promise<void> {
  if (!canUseWebPush(connection)) return;
  await navigator.locks.request(LOCK, async () => {
    // Another tab has turned it off.
    if (!(await readTexts())) return changeSettings({ hasWebPush: false });
    await updateTexts();
    const own = await (await navigator.serviceWorker.ready).pushManager.getSubscription();
    const device = own && (await deviceId(own));
    const known = (await listSubscriptions(connection)).filter(({ deviceClientId }) => deviceClientId === device);
    await (known.length > 0 ? renew(connection, known) : subscribe(connection));
  });
}
