/** "Download all", regional formats, shortcuts, and the size of controls. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, afterEach, before, beforeEach, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { sleep } from "../../src/jmap/http.ts";
import { BURST_MS } from "../../src/undo-burst.ts";
import { launchChromium } from "../server/chromium.ts";
import { WebServer } from "../server/http.ts";
import { JmapServer } from "../server/jmap.ts";
import { expectSoon } from "./server-state.ts";

const SUBJECTS = ["Five", "Four", "Three", "Two", "One"];

let server: WebServer;
let browser: Browser;
let page: Page;

before(async () => {
  browser = await launchChromium();
});

after(() => browser.close());

beforeEach(() => {
  server = new WebServer(new JmapServer(0));
  for (const subject of SUBJECTS.toReversed()) server.jmap.deliver(subject, "Hello");
});

afterEach(async () => {
  await page?.close();
  server.close();
});

const button = (name: string) => page.getByRole("button", { name, exact: true });
const heading = (name: string) => page.getByRole("heading", { name, exact: true });
const topRows = async (count: number) => (await page.locator(".row-subject").allTextContents()).slice(0, count);

async function openLatest(locale: string, width = 1400): Promise<void> {
  page = await browser.newPage({
    locale,
    viewport: { width, height: 800 },
    timezoneId: "UTC",
    serviceWorkers: "block",
  });
  await page.goto(await server.listen(0));
  await page.locator("input").first().fill("anna@example.org");
  await page.locator("input[type=password]").fill("right");
  await page.keyboard.press("Enter");
  await page.locator(".row a").first().click();
  await page.locator(".answers").waitFor();
}

/** Presses keys without pauses, also those that Playwright's US keyboard lacks. */
function press(...keys: KeyboardEventInit[]): Promise<void> {
  return page.evaluate(
    (keys) => {
      for (const key of keys) document.body.dispatchEvent(new KeyboardEvent("keydown", { ...key, bubbles: true }));
    },
    keys as { key: string }[],
  );
}

test("all attachments are saved in one archive, and a missing one is named", async () => {
  const attachments = ["План.txt", "lost.txt", "план.txt", "../up.txt"].map((name) => ({
    name,
    type: "text/plain",
    disposition: "attachment",
    blobId: server.jmap.addBlob(Buffer.from(name)),
  }));
  server.jmap.deliver("Files", "Hello", "text/plain", attachments);
  await openLatest("en-GB");
  await page.route(/lost\.txt/, (route) => route.fulfill({ status: 404 }));
  const [download] = await Promise.all([page.waitForEvent("download"), button("Download all").click()]);
  const unzip =
    "import json,sys,zipfile; z=zipfile.ZipFile(sys.argv[1]); print(json.dumps({n:z.read(n).decode() for n in z.namelist()}))";
  const files = JSON.parse(String(execFileSync("python3", ["-c", unzip, await download.path()])));
  assert.deepEqual(files, { "План.txt": "План.txt", "план (2).txt": "план.txt", "_up.txt": "../up.txt" });
  await page.getByText("Not downloaded: lost.txt").waitFor();
});

test("a Dutch browser gets Dutch formats, and a setting changes how dates are shown and read", async () => {
  await openLatest("nl-NL");
  const time = page.locator(".row time").first();
  const expectSearchedDay = async (day: string) => {
    await page.getByRole("searchbox").fill("before:04/05/2999");
    await Promise.all([
      page.waitForRequest((request) => Boolean(request.postData()?.includes(day))),
      page.keyboard.press("Enter"),
    ]);
  };
  assert.match(await time.innerText(), /^\d+(:\d\d| [a-z]+)$/);
  await expectSearchedDay("2999-05-04");
  await button("Settings").click();
  await page.getByText(/31-12-\d+,? 18:30 · 12\.345,6/).waitFor();
  await page.getByLabel("Dates and numbers").selectOption("en-US");
  await page.reload();
  await button("Back").click();
  assert.match(await time.innerText(), /[AP]M$|^[A-Z]/);
  await expectSearchedDay("2999-04-05");
  await button("Advanced search").click();
  await page.locator("input[type=date]").first().fill("2024-03-15");
  await page.getByText("Mar 15, 2024").waitFor();
});

test("Undo restores a whole burst of shortcuts, but not an earlier command", async () => {
  await openLatest("en-GB");
  await press({ key: "e" });
  await sleep(BURST_MS);
  await press({ key: "e" }, { key: "y" }, { key: "e" });
  await page.getByText("Archived (3 actions)").waitFor();
  server.isDown = true;
  await button("Undo").click();
  await heading("Four").waitFor();
  assert.deepEqual(await topRows(4), SUBJECTS.slice(1));
  server.isDown = false;
  await page.reload();
  await expectSoon(() => topRows(4), SUBJECTS.slice(1));
});

test("a click ends a burst", async () => {
  await openLatest("en-GB");
  await page.clock.setFixedTime(Date.now());
  await press({ key: "e" });
  await heading("Four").click();
  await press({ key: "e" }, { key: "z" });
  await page.getByText("Undone").waitFor();
  assert.deepEqual(await topRows(4), SUBJECTS.slice(1));
});

test("shortcuts work in French and Russian layouts, and can be turned off", async () => {
  await openLatest("en-GB");
  await press({ key: "#", code: "Digit3", ctrlKey: true, altKey: true, modifierAltGraph: true });
  await heading("Four").waitFor();
  await press({ key: "у", code: "KeyE" });
  await heading("Three").waitFor();
  await button("Settings").click();
  await page.getByRole("checkbox", { name: "Keyboard shortcuts" }).uncheck();
  await button("Back").click();
  await page.locator(".row a").first().click();
  await page.keyboard.type("eye#");
  await page.keyboard.press("Escape");
  await heading("Three").waitFor({ state: "detached" });
  assert.deepEqual(await topRows(3), SUBJECTS.slice(2));
});

test("the German toolbar is one row on a phone, and targets have 24 pixels", async () => {
  await openLatest("de-DE", 375);
  const boxes = (selector: string) =>
    page.locator(selector).evaluateAll((all) => all.map((each) => each.getBoundingClientRect().toJSON() as DOMRect));
  const buttons = await boxes(".conversation > .toolbar button");
  assert.equal(buttons.length, 8);
  const captions = page.locator(".action > span");
  assert.ok(await captions.evaluateAll((all) => all.every((each) => each.scrollWidth <= each.clientWidth)));
  for (const [index, { right }] of buttons.entries()) assert.ok(right <= (buttons[index + 1]?.left ?? 375) + 0.5);
  await page.setViewportSize({ width: 1400, height: 800 });
  await page.locator(".row > input").first().waitFor();
  for (const { width, height } of [...buttons, ...(await boxes(".row > input"))])
    assert.ok(Math.min(width, height) >= 24);
});
