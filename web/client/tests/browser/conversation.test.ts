/** Mail that arrives in the open conversation. */
import assert from "node:assert/strict";
import { after, before, type TestContext, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { launchChromium } from "../server/chromium.ts";
import { WebServer } from "../server/http.ts";
import { JmapServer } from "../server/jmap.ts";
import { fillSignIn } from "./everyday-tasks.ts";

let server: WebServer;
let browser: Browser;
let page: Page;

before(async () => {
  browser = await launchChromium();
  server = new WebServer(new JmapServer(20));
  page = await browser.newPage({ locale: "en-GB", viewport: { width: 1400, height: 800 }, serviceWorkers: "block" });
  await fillSignIn(page, await server.listen(0), { user: "anna@example.org", password: "right" });
  await page.keyboard.press("Enter");
  await page.locator(".row time").first().waitFor();
});

after(async () => {
  await browser.close();
  server.close();
});

const body = (text: string) => page.locator(".message-body", { hasText: text });

/** Delivers a message that has been read, so that opening it changes nothing, and opens it. */
async function openRead(subject: string, text: string): Promise<void> {
  const update = { [server.jmap.deliver(subject, text)]: { "keywords/$seen": true } };
  server.jmap.execute(JSON.stringify({ methodCalls: [["Email/set", { update }, "c"]] }));
  await page.locator(".row:not(.unread) a", { hasText: subject }).click();
  await body(text).waitFor();
}

/** Holds API requests that contain `text`. `reached` resolves at the first one. */
async function hold(t: TestContext, text: string): Promise<{ reached: Promise<void>; release: () => void }> {
  let [reach, release] = [() => {}, () => {}];
  const reached = new Promise<void>((resolve) => (reach = resolve));
  const released = new Promise<void>((resolve) => (release = resolve));
  await page.route("**/jmap/api", async (route) => {
    if (route.request().postData()?.includes(text)) {
      reach();
      await released;
    }
    await route.continue();
  });
  t.after(() => release());
  return { reached, release };
}

test("new messages open below the one that is being read, and the reply buttons stay", async (t) => {
  await openRead("Picnic", "First");
  const { release } = await hold(t, "fetchTextBodyValues");
  server.jmap.deliver("Picnic", "Second");
  await page.locator(".message").nth(1).waitFor();
  assert.deepEqual([await body("First").count(), await page.locator(".answers").count()], [1, 1]);
  server.jmap.deliver("Picnic", "Third");
  release();
  await body("Third").waitFor();
  assert.equal(await page.locator(".message:not(.folded)").count(), 3);
  await page.locator(".answers").getByText("Reply", { exact: true }).click();
  await page.locator(".composer").getByRole("button", { name: "Show quoted text" }).click();
  await page.locator(".editor", { hasText: "Third" }).waitFor();
  await page.getByRole("button", { name: "Discard", exact: true }).click();
});

test("a message opens that arrives just before its conversation is opened", async (t) => {
  await openRead("Concert", "First");
  await page.keyboard.press("u");
  await page.locator(".conversation").waitFor({ state: "detached" });
  // This refresh began with no conversation open, so it loads no bodies.
  const { reached, release } = await hold(t, "Email/query");
  server.jmap.deliver("Concert", "Second");
  await reached;
  await page.locator(".row a", { hasText: "Concert" }).click();
  await body("First").waitFor();
  release();
  await body("Second").waitFor();
  await page.locator(".answers").waitFor();
});
