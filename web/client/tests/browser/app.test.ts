/** Download size, languages, installation as an app, and `mailto:` links from outside. */
import assert from "node:assert/strict";
import { after, afterEach, before, beforeEach, test } from "node:test";
import { gzipSync } from "node:zlib";
import type { Browser, Page } from "playwright-core";
import { launchFullChromium } from "../server/chromium.ts";
import { WebServer } from "../server/http.ts";
import { JmapServer } from "../server/jmap.ts";

let server: WebServer;
let browser: Browser;
let page: Page;
let address: string;

before(async () => {
  browser = await launchFullChromium();
});

after(() => browser.close());

beforeEach(async () => {
  server = new WebServer(new JmapServer(0));
  address = await server.listen(0);
});

afterEach(async () => {
  await page.close();
  server.close();
});

async function openPage(locale: string): Promise<void> {
  page = await browser.newPage({ locale, serviceWorkers: "block" });
  page.setDefaultTimeout(30_000);
}

async function signIn(addressLabel: string, passwordLabel: string): Promise<void> {
  await page.getByLabel(addressLabel).fill("anna@example.org");
  await page.getByLabel(passwordLabel).fill("right");
  await page.keyboard.press("Enter");
}

test("a French browser gets French after a failed download, and a chosen language outlasts a reload", async () => {
  await openPage("fr-CA");
  await page.route(/\/fr-\w+\.json$/, (route) => route.abort(), { times: 1 });
  await page.goto(address);
  await signIn("Adresse e-mail", "Mot de passe");
  await page.getByRole("button", { name: "Paramètres" }).click();
  await page.getByLabel("Langue").selectOption({ label: "Español" });
  await page.getByRole("heading", { name: "Ajustes" }).waitFor();
  await page.reload();
  await page.getByRole("heading", { name: "Ajustes" }).waitFor();
  assert.equal(await page.locator("html").getAttribute("lang"), "es");
});

test("the manifest is valid, and its mailto handler opens a message after the sign-in", async () => {
  await openPage("en-GB");
  await page.goto(address);
  const session = await page.context().newCDPSession(page);
  const { errors, data = "" } = await session.send("Page.getAppManifest");
  assert.deepEqual(errors, []);
  const { installabilityErrors } = await session.send("Page.getInstallabilityErrors");
  // Test contexts are private windows, which install nothing.
  assert.deepEqual(
    installabilityErrors.filter(({ errorId }) => errorId !== "in-incognito"),
    [],
  );

  const link = "mailto:a+b@example.org?subject=50%25%20%26%20more";
  const [handler] = JSON.parse(data).protocol_handlers;
  await page.goto(new URL(handler.url.replace("%s", encodeURIComponent(link)), address).href);
  await signIn("Email address", "Password");
  assert.equal(await page.getByRole("textbox", { name: "Subject" }).inputValue(), "50% & more");
  await page.getByRole("button", { name: "Remove a+b@example.org" }).waitFor();
  assert.doesNotMatch(page.url(), /mailto/);
});

test("the first download is under 78 KB", async () => {
  await openPage("en-GB");
  const download = async (path: string) => (await page.request.get(address + path)).text();
  const html = await download("");
  const scripts = await Promise.all((html.match(/(?<=type="module" src=")[^"]+/g) ?? []).map(download));
  assert.ok(scripts.length > 0);
  const bytes = [html, ...scripts].reduce((sum, text) => sum + gzipSync(text).length, 0);
  assert.ok(bytes < 78_000, `${bytes} bytes`);
});
