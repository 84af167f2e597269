/** Fixture that gives each test a new mock server, and a page that shows its inbox. */
import assert from "node:assert/strict";
import { after, afterEach, before, beforeEach } from "node:test";
import type { Browser, BrowserContextOptions, Page } from "playwright-core";
import { launchChromium } from "../server/chromium.ts";
import { WebServer } from "../server/http.ts";
import { JmapServer } from "../server/jmap.ts";

export let browser: Browser;
export let server: WebServer;
export let page: Page;
export let address: string;

interface Options {
  messageCount?: number;
  timeoutMs?: number;
  context?: BrowserContextOptions;
  /** Changes the server's data before the page loads. */
  prepare?: () => void;
}

/** Registers the hooks. A test fails on an uncaught error in the page, or a request for another host. */
export function signInBeforeEach(options: Options): void {
  before(async () => {
    browser = await launchChromium();
  });

  after(() => browser.close());

  beforeEach(async () => {
    server = new WebServer(new JmapServer(options.messageCount ?? 0));
    options.prepare?.();
    address = await server.listen(0);
    const viewport = { width: 1300, height: 800 };
    const context = await browser.newContext({
      locale: "en-GB",
      viewport,
      serviceWorkers: "block",
      ...options.context,
    });
    context.setDefaultTimeout(options.timeoutMs ?? 30_000);
    page = await context.newPage();
    page.on("pageerror", (error) => server.leaks.push(String(error)));
    await page.goto(address);
    await page.getByLabel("Email address").fill("anna@example.org");
    await page.getByLabel("Password").fill("right");
    await page.keyboard.press("Enter");
    await page.locator(".row time").first().waitFor();
  });

  afterEach(async () => {
    await page.context().close();
    server.close();
    assert.deepEqual(server.leaks, []);
  });
}

export const button = (name: string) => page.getByRole("button", { name, exact: true });
