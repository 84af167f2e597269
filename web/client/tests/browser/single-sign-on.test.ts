/**
 * Single sign-on in Chromium, with the real server and Glewlwyd. The two are different sites to the browser (`localhost`
 * and `127.0.0.1`), so it applies its rules for cookies as it does in production.
 */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { sleep } from "../../src/jmap/http.ts";
import { launchChromium } from "../server/chromium.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { Glewlwyd } from "../server/glewlwyd.ts";
import { expectAccessible } from "./accessibility.ts";
import { fillSignIn } from "./everyday-tasks.ts";

const program = process.env.MAILROOK_BIN;
const skip = !program && "MAILROOK_BIN names no program";

const TIMEOUT_MS = 30_000;
const PROVIDER_PASSWORD = "known only to the provider";
/** Account without a password. */
const ANNA = "anna@example.test";

let cluster: Cluster;
let provider: Glewlwyd;
let browser: Browser;
let ben: Account;
const violations: string[] = [];

before(async () => {
  if (!program) return;
  cluster = await Cluster.start(program, { backs: 1, fronts: 2 }, 1);
  provider = await Glewlwyd.start();
  browser = await launchChromium("--ignore-certificate-errors");
  ben = cluster.accounts[0] as Account;
  for (const name of ["anna", "clara"]) {
    assert.match(cluster.command("account", "add", `${name}@example.test`, "--no-password"), /can receive mail/);
    await provider.addUser(name, PROVIDER_PASSWORD, `${name}@example.test`);
  }
  await provider.addUser("ben", PROVIDER_PASSWORD, ben.user);
  await provider.addClient("webmail", "client-secret", cluster.address);
  const secretFile = join(provider.folder, "secret");
  writeFileSync(secretFile, "client-secret\n");
  await cluster.configureFronts(`
    [oauth]
    issuer = "${provider.issuer}"
    trust_email = true

    [oauth.webmail]
    client_id = "webmail"
    client_secret_file = "${secretFile}"
    url = "${cluster.address}"
    name = "Example ID"
  `);
});

after(async () => {
  await browser?.close();
  await provider?.stop();
  await cluster?.stop();
});

async function newPage(locale = "en-GB"): Promise<Page> {
  const page = await (await browser.newContext({ locale })).newPage();
  page.setDefaultTimeout(TIMEOUT_MS);
  page.on("console", (line) => /Content Security Policy/.test(line.text()) && violations.push(line.text()));
  return page;
}

const button = (page: Page, name: string | RegExp) => page.getByRole("button", { name });

/**
 * Runs in the provider's page. True after several polls without a request, since jQuery starts the next one in a timer.
 * Playwright's `networkidle` would not do: it fires once, at any pause of half a second.
 */
function isProviderIdle(): boolean {
  const scope = window as unknown as { jQuery: { active: number }; idlePolls?: number };
  scope.idlePolls = scope.jQuery.active > 0 ? 0 : (scope.idlePolls ?? 0) + 1;
  return scope.idlePolls > 3;
}

async function enterPassword(page: Page, user: string): Promise<void> {
  // The provider shows its form while it still loads, and each response resets the form.
  await page.locator("#username").waitFor();
  await page.waitForFunction(isProviderIdle, undefined, { polling: 10 });
  await page.locator("#username").fill(user);
  await page.locator("#password").fill(PROVIDER_PASSWORD);
  await page.keyboard.press("Enter");
}

/** Goes through the provider's pages for a user's first sign-in, up to its last button. */
async function signInAtProvider(page: Page, user: string): Promise<void> {
  await button(page, "Sign in with Example ID").click();
  await enterPassword(page, user);
  await page.getByRole("checkbox", { name: "Address" }).check();
  await button(page, "Grant access").click();
  await page.getByText("Connection to Webmail").waitFor();
}

async function expectOutput(args: string[], expected: RegExp): Promise<void> {
  const until = Date.now() + TIMEOUT_MS;
  while (!expected.test(cluster.command(...args)) && Date.now() < until) await sleep(200);
  assert.match(cluster.command(...args), expected);
}

test("single sign-on: a user without a password signs in across nodes, adds a device and signs out", {
  skip,
}, async () => {
  const page = await newPage();
  await page.goto(`${cluster.address}#/settings`);
  await signInAtProvider(page, "anna");
  await cluster.killFront();
  await button(page, "Continue").click();
  await page.getByText("App passwords").waitFor();
  assert.equal(page.url(), `${cluster.address}#/settings`);
  await page.getByText("Change password").waitFor({ state: "detached" });

  await page.getByLabel("Device name").fill("Phone");
  await button(page, /^Add$/).click();
  const password = await page.locator(".secrets pre").innerText();
  await cluster.addMessage({ user: ANNA, password }, "inbox", { subject: "From the phone" });
  await page.getByRole("link", { name: "Inbox" }).click();
  await page.getByText("From the phone").waitFor();
  await expectOutput(["account", "show", ANNA], /single sign-on/);
  assert.match(cluster.command("session", "list", "--account", ANNA), /Chrome/);

  await page.goto(`${cluster.address}#/settings`);
  await button(page, /^Sign out$/).click();
  await page.getByText("Then you will be redirected to").waitFor();
  assert.doesNotMatch(cluster.command("session", "list", "--account", ANNA), /Chrome/);
  await button(page, "Logout").first().click();
  await page.getByText("Session closed").waitFor();
  await page.goto(cluster.address);
  await button(page, "Sign in with Example ID").waitFor();
  assert.deepEqual(violations, []);
});

test("single sign-on: the provider confirms a change, and ends the session by the back channel", { skip }, async () => {
  const page = await newPage();
  await page.goto(`${cluster.address}#/settings`);
  await signInAtProvider(page, "clara");
  // Spares the test the five minutes after which a sign-in is no longer recent.
  const json = { hasPassword: false, isSynced: false, isSingleSignOn: true, isRecent: false };
  await page.route("**/auth/login", (route) => route.fulfill({ json }), { times: 1 });
  await button(page, "Continue").click();
  await button(page, "Confirm with Example ID").click();
  await enterPassword(page, "clara");
  await button(page, "Continue").click();
  await page.getByText("(this browser)").waitFor();
  await page.getByLabel("Device name").waitFor();
  assert.equal(await page.locator(".sessions li").count(), 1);

  // Another application of the same provider would lead the user to this page.
  const idToken = (await page.context().cookies()).find(({ name }) => name === "__Secure-mailrook-id")?.value;
  const other = await page.context().newPage();
  await other.goto(`${provider.issuer}/end_session?id_token_hint=${idToken}`);
  await button(other, "Logout").first().click();
  await page.getByText("Your session has expired").waitFor();
});

test("single sign-on: a disabled account is told so, and the failure is recorded", { skip }, async () => {
  const page = await newPage();
  cluster.command("account", "disable", ben.user);
  await page.goto(cluster.address);
  await signInAtProvider(page, "ben");
  await button(page, "Continue").click();
  await page.getByRole("alert").getByText("You have no active mail account here").waitFor();
  assert.equal(page.url(), cluster.address);
  await button(page, "Sign in with Example ID").waitFor();
  await expectAccessible(page);
  await expectOutput(["account", "show", ben.user], /account disabled/);
  cluster.command("account", "enable", ben.user);
});

test("single sign-on: while the provider is down, passwords work and status says so", { skip }, async () => {
  await provider.kill();
  // A new process has not seen the provider working a moment ago.
  await cluster.configureFronts("");
  const german = await newPage("de-DE");
  await german.goto(cluster.address);
  await button(german, "Mit Example ID anmelden").click();
  await german.getByText("Single Sign-on ist gerade nicht verfügbar").waitFor();
  await expectOutput(["status"], /Single sign-on for the webmail is failing/);
  const page = await newPage();
  await fillSignIn(page, cluster.address, ben);
  await page.keyboard.press("Enter");
  await page.getByText("Your inbox is empty").waitFor();
});
