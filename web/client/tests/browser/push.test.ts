/**
 * Notifications while no tab is open, and the WebSocket as browsers open it. No push service can run on loopback: the
 * browser's subscription is made up, and messages reach the service worker through the DevTools protocol.
 */
import assert from "node:assert/strict";
import { createECDH } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { after, before, type TestContext, test } from "node:test";
import type { Browser, BrowserContext, Page } from "playwright-core";
import type { Arguments, Invocation } from "../../src/jmap/connection.ts";
import { launchFullChromium } from "../server/chromium.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { listenInFront } from "../server/front.ts";
import { WebServer } from "../server/http.ts";
import { JmapServer } from "../server/jmap.ts";
import { expectAccessible } from "./accessibility.ts";
import { fillSignIn } from "./everyday-tasks.ts";
import { until } from "./until.ts";

const program = process.env.MAILROOK_BIN;
const skip = !program && "MAILROOK_BIN names no program";

const TIMEOUT_MS = 60_000;
const SETTING = "Even when no tab is open";
const KEYS = { p256dh: createECDH("prime256v1").generateKeys("base64url"), auth: "A".repeat(22) };

let browser: Browser;

before(async () => {
  browser = await launchFullChromium();
});

after(() => browser.close());

/** Adds push subscriptions to the server in memory. */
class PushServer extends JmapServer {
  subscriptions: Arguments[] = [];
  created = 0;

  override session(origin: string): object {
    const session = super.session(origin) as { capabilities: object };
    const vapid = { "urn:ietf:params:jmap:webpush-vapid": { applicationServerKey: KEYS.p256dh } };
    return { ...session, capabilities: { ...session.capabilities, ...vapid } };
  }

  override execute(body: string, key?: string | null): { methodResponses: Invocation[] } {
    const [[name, args, callId]] = JSON.parse(body).methodCalls as [Invocation];
    if (!name.startsWith("PushSubscription/")) return super.execute(body, key);
    const { create, update, destroy } = args as Record<string, Record<string, Arguments> | undefined>;
    if (destroy) this.subscriptions = [];
    for (const object of Object.values(create ?? {})) {
      this.created += 1;
      this.subscriptions.push({ id: "p1", verificationCode: null, expires: "2001-01-01T00:00:00Z", ...object });
    }
    for (const subscription of this.subscriptions) Object.assign(subscription, update?.p1);
    return { methodResponses: [[name, { list: this.subscriptions, created: create, updated: update }, callId]] };
  }
}

/** Sets the page's clock ahead and stops it, so that the test decides when the page gives up waiting. */
function advanceClock(page: Page, ms: number): Promise<void> {
  return page.evaluate((ms) => {
    const now = Date.now() + ms;
    Date.now = () => now;
  }, ms);
}

/** Opens the settings in a browser whose push service is made up, and ticks the box. */
async function turnOn(t: TestContext, address: string, account: Account): Promise<[BrowserContext, Page]> {
  const context = await browser.newContext({ locale: "en-GB" });
  t.after(() => context.close());
  context.setDefaultTimeout(TIMEOUT_MS);
  await context.addInitScript((keys) => {
    Notification.requestPermission = async () => "granted";
    const endpoint = "https://push.test/device";
    const unsubscribe = async () => localStorage.removeItem("subscribed");
    const made = { endpoint, unsubscribe, toJSON: () => ({ endpoint, keys }) } as unknown as PushSubscription;
    PushManager.prototype.getSubscription = async () => (localStorage.getItem("subscribed") ? made : null);
    PushManager.prototype.subscribe = async () => {
      localStorage.setItem("subscribed", "yes");
      return made;
    };
  }, KEYS);
  const page = await context.newPage();
  await fillSignIn(page, address, account);
  await page.keyboard.press("Enter");
  await page.getByRole("button", { name: "Settings" }).click();
  await page.getByLabel("Show notifications for new mail").click();
  await advanceClock(page, 0);
  await page.getByLabel(SETTING).click();
  await page.getByText("Sending a test notification").waitFor();
  return [context, page];
}

test("the worker verifies and renews the subscription, and announces mail while no tab is open", async (t) => {
  const jmap = new PushServer(0);
  const server = new WebServer(jmap);
  const address = await server.listen(0);
  t.after(() => server.close());
  const [context, page] = await turnOn(t, address, { user: "anna@example.org", password: "right" });
  await until(() => jmap.created === 1, TIMEOUT_MS);
  const { url, keys, types } = jmap.subscriptions[0] ?? {};
  assert.deepEqual([url, keys, types], ["https://push.test/device", KEYS, ["InboxDelivery"]]);
  await expectAccessible(page, ".settings");

  const devTools = await context.newCDPSession(await context.newPage());
  let registrationId = "";
  devTools.on("ServiceWorker.workerRegistrationUpdated", ({ registrations }) => {
    registrationId = registrations[0]?.registrationId ?? registrationId;
  });
  await devTools.send("ServiceWorker.enable");
  await until(() => registrationId && context.serviceWorkers().length > 0, TIMEOUT_MS);
  const [worker] = context.serviceWorkers();
  // Without a screen, Chromium shows no notifications.
  await worker?.evaluate(() => {
    ServiceWorkerRegistration.prototype.showNotification = async (title, options) => {
      Object.assign(globalThis, { shown: `${title}: ${options?.body ?? ""}` });
    };
  });
  const push = async (message: object, shown: string) => {
    const origin = new URL(address).origin;
    await devTools.send("ServiceWorker.deliverPushMessage", { origin, registrationId, data: JSON.stringify(message) });
    await until(async () => (await worker?.evaluate("globalThis.shown")) === shown, TIMEOUT_MS);
  };
  const verification = { "@type": "PushVerification", pushSubscriptionId: "p1", verificationCode: "code" };
  await push(verification, "New mail notifications are on: ");
  await page.getByText("Sending a test notification").waitFor({ state: "detached" });
  assert.ok(await page.getByLabel(SETTING).isChecked());

  const settingsAddress = page.url();
  await page.close();
  jmap.deliver("Lunch?", "Hello");
  await push({ "@type": "StateChange", changed: { a1: { InboxDelivery: "2" } } }, "Ben Okafor: Lunch?");
  await until(() => jmap.subscriptions[0]?.expires === null, TIMEOUT_MS);

  // Mail that was read elsewhere still needs a notification.
  const call = (name: string, args: Arguments) => jmap.execute(JSON.stringify({ methodCalls: [[name, args, "c"]] }));
  const unread = call("Email/query", { filter: { notKeyword: "$seen" } }).methodResponses[0]?.[1].ids as string[];
  call("Email/set", { update: Object.fromEntries(unread.map((id) => [id, { "keywords/$seen": true }])) });
  await push({ "@type": "StateChange", changed: { a1: { InboxDelivery: "3" } } }, "New mail: ");

  // The subscription has ended with its session.
  jmap.subscriptions = [];
  const next = await context.newPage();
  await next.goto(settingsAddress);
  await until(() => jmap.created === 2, TIMEOUT_MS);
  await next.getByLabel(SETTING).click();
  await until(() => jmap.subscriptions.length === 0, TIMEOUT_MS);
  assert.equal(jmap.created, 2);

  // Notifications are turned off while the test message is on its way.
  await advanceClock(next, 0);
  await next.getByLabel(SETTING).click();
  await until(() => jmap.created === 3, TIMEOUT_MS);
  await next.getByLabel("Show notifications for new mail").click();
  await push(verification, "New mail notifications are on: ");
  await until(() => jmap.subscriptions.length === 0, TIMEOUT_MS);
});

test("the real server takes a subscription, and pushes to sockets until the sign-out", { skip }, async (t) => {
  const cluster = await Cluster.start(program ?? "", { backs: 1, fronts: 1 }, 1);
  t.after(() => cluster.stop());
  const [anna] = cluster.accounts as [Account];
  // A resolver that answers nothing, so the verification goes nowhere.
  const resolver = createSocket("udp4").bind(0, "127.0.0.1");
  t.after(() => resolver.close());
  await once(resolver, "listening");
  let queries = "";
  resolver.on("message", (query) => (queries += query.toString("latin1").toLowerCase()));
  await cluster.configureFronts(`\n[dns]\nservers = ["127.0.0.1:${resolver.address().port}"]\ndnssec = "off"\n`);
  const front = listenInFront(new URL(cluster.address), 0);
  t.after(() => front.close().closeAllConnections());
  await once(front, "listening");

  const [, page] = await turnOn(t, `http://localhost:${(front.address() as AddressInfo).port}/`, anna);
  await until(() => queries.includes("\x04push\x04test"), TIMEOUT_MS);
  await until(() => advanceClock(page, 10_000).then(() => page.getByText("did not arrive").isVisible()), TIMEOUT_MS);
  assert.equal(await page.getByLabel(SETTING).isChecked(), false);

  const direct = await browser.newPage({ locale: "en-GB", ignoreHTTPSErrors: true, bypassCSP: true });
  t.after(() => direct.close());
  direct.setDefaultTimeout(TIMEOUT_MS);
  await fillSignIn(direct, cluster.address, anna);
  await direct.keyboard.press("Enter");
  await direct.getByRole("heading", { name: "Inbox" }).waitFor();
  await direct.evaluate(async () => {
    const ask = async (url: string, method: string) =>
      (await fetch(url, { method, headers: { "X-Mailrook": "1" } })).json();
    const { capabilities } = await ask("/jmap/session", "GET");
    const { url } = capabilities["urn:ietf:params:jmap:websocket"];
    const ticket = await ask(capabilities["com:linagora:params:jmap:ws:ticket"].generationEndpoint, "POST");
    for (const [login, address] of Object.entries({ cookie: url, ticket: `${url}?ticket=${ticket.value}` })) {
      const socket = new WebSocket(address, "jmap");
      socket.onopen = () => {
        socket.send(JSON.stringify({ "@type": "WebSocketPushEnable", dataTypes: ["Email"] }));
        socket.send(JSON.stringify({ "@type": "Request", using: [], methodCalls: [["Core/echo", {}, "c"]] }));
      };
      socket.onmessage = ({ data }) => (document.body.dataset[login] = JSON.parse(data)["@type"]);
      socket.onclose = ({ code }) => (document.body.dataset[login] = `${code}`);
    }
  });
  const bothHave = (last: string) => direct.locator(`[data-cookie="${last}"][data-ticket="${last}"]`).waitFor();
  await bothHave("Response");
  await cluster.addMessage(anna, "inbox", { subject: "News" });
  await bothHave("StateChange");
  await direct.evaluate(() => fetch("/auth/logout", { method: "POST", headers: { "X-Mailrook": "1" } }).then(() => {}));
  await bothHave("1008");
});
