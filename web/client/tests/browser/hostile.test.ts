/** Each of the two walls against hostile HTML is enough alone. */
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { after, afterEach, before, beforeEach, test } from "node:test";
import { build } from "esbuild";
import type { Browser, Page } from "playwright-core";
import type * as Sanitizer from "../../src/mail/sanitized-html.ts";
import { launchChromium } from "../server/chromium.ts";
import { WebServer } from "../server/http.ts";
import { JmapServer } from "../server/jmap.ts";
import { allTricks, hostileHtml } from "./hostile-html.ts";

declare const sanitizer: typeof Sanitizer;

const MESSAGES = Number(process.env.MAILROOK_HOSTILE_MESSAGES ?? 100);

/** Messages that are in the page together. */
const AT_ONCE = 50;

let server: WebServer;
let browser: Browser;
let page: Page;
let address: string;
let stranger: string;

before(async () => {
  browser = await launchChromium();
});

after(() => browser.close());

afterEach(async () => {
  await page.close();
  server.close();
});

// Requests of a closed page may still be on their way: each test has a server of its own.
beforeEach(async () => {
  server = new WebServer(new JmapServer(0));
  address = await server.listen(0);
  stranger = address.replace("localhost", "127.0.0.1");
  page = await browser.newPage();
  await page.goto(`${address}unguarded`);
});

/** Has the page show all messages, and asserts that nothing came of it. */
async function expectHarmless(show: (messages: string[]) => Promise<number>): Promise<void> {
  let shown = 0;
  for (let first = 0; first < MESSAGES; first += AT_ONCE) {
    const seeds = Array.from({ length: Math.min(AT_ONCE, MESSAGES - first) }, (_, next) => first + next + 1);
    shown += await show(seeds.map((seed) => hostileHtml(seed, stranger)));
    // Styles ask for their images when they are drawn.
    await page.evaluate(() => new Promise((drawn) => requestAnimationFrame(() => setTimeout(drawn, 20))));
  }
  await page.waitForTimeout(500);
  assert.equal(shown, MESSAGES);
  assert.deepEqual(server.leaks, []);
  assert.ok(!(await page.evaluate(() => "hacked" in window)));
}

test("without any wall, hostile messages are noticed", async () => {
  const told = page.waitForResponse((response) => response.url().startsWith(stranger));
  await page.evaluate((html) => document.body.insertAdjacentHTML("beforeend", html), allTricks(stranger));
  await told;
  assert.notDeepEqual(server.leaks, []);
});

test("sanitized, hostile messages do nothing in a page that allows everything", async () => {
  // This file is bundled into a folder below node_modules, which may be a link.
  const entry = `${process.env.MAILROOK_CLIENT_SOURCE}/mail/sanitized-html.ts`;
  const { outputFiles } = await build({ entryPoints: [entry], bundle: true, write: false, globalName: "sanitizer" });
  await page.addScriptTag({ content: outputFiles[0]?.text ?? "" });
  await expectHarmless((messages) =>
    page.evaluate((all) => {
      document.body.replaceChildren(...all.map((html) => sanitizer.sanitizeHtml(html).body));
      return [...document.body.children].filter((body) => body.textContent?.includes("Hello")).length;
    }, messages),
  );
});

test("as they are, hostile messages do nothing in the frame", async () => {
  const frame = readdirSync(process.env.MAILROOK_WEBMAIL ?? "").find((name) => /^message-\w+\.html$/.test(name));
  await expectHarmless(async (messages) => {
    // A page keeps all frames that it ever had.
    await page.goto(`${address}unguarded`);
    await page.setContent(`<iframe src="${address}${frame}" width="1000" height="700"></iframe>`);
    return page.evaluate((all) => {
      const body = document.querySelector("iframe")?.contentDocument?.body;
      if (!body) return 0;
      body.innerHTML = "<div></div>".repeat(all.length);
      const places = [...body.children];
      for (const [at, place] of places.entries()) place.innerHTML = all[at] ?? "";
      return places.filter((place) => place.textContent?.includes("Hello")).length;
    }, messages);
  });
});
