/** What people do every day, in Chromium. */

import assert from "node:assert/strict";
import { after, afterEach, before, beforeEach, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import type { Mailbox } from "../../src/jmap/types.ts";
import { launchChromium } from "../server/chromium.ts";
import { WebServer } from "../server/http.ts";
import { JmapServer } from "../server/jmap.ts";
import { expectAccessibleInBothThemes } from "./accessibility.ts";
import { allTricks, hostileHtml } from "./hostile-html.ts";
import { typeSequence } from "./key-sequence.ts";
import { storedTexts } from "./stored-texts.ts";
import { until } from "./until.ts";

const TIMEOUT_MS = 15_000;

/** Those that are read one by one; `hostile.test.ts` has many more. */
const HOSTILE_MESSAGES = process.env.MAILROOK_LONG ? 25 : 8;

const server = new WebServer(new JmapServer(400));
const { jmap } = server;
let browser: Browser;
let page: Page;
let address: string;

before(async () => {
  address = await server.listen(0);
  browser = await launchChromium();
});

after(async () => {
  await browser.close();
  server.close();
});

beforeEach(async () => {
  server.isMute = false;
  server.isDown = false;
  server.isSilent = false;
  const context = await browser.newContext({ locale: "en-GB", viewport: { width: 1300, height: 800 } });
  context.setDefaultTimeout(15_000);
  page = await context.newPage();
  page.on("pageerror", (error) => server.leaks.push(String(error)));
  await page.goto(address);
  await page.getByLabel("Email address").fill("anna@example.org");
  await page.getByLabel("Password").fill("right");
  await page.keyboard.press("Enter");
  await page.locator(".row time").first().waitFor();
});

// A page that stays open would go on sending requests to the server that all tests share.
afterEach(() => page.context().close());

const subjects = () => page.locator(".row-subject").allTextContents();
const button = (name: string) => page.getByRole("button", { name, exact: true });
const outboxEmptied = () =>
  page.waitForFunction(() => !Object.keys(localStorage).some((key) => key.includes("outbox")));

test("reading marks as read; archiving goes on to the next message, and can be undone", async () => {
  const [first = "", second = ""] = await subjects();
  await page.keyboard.press("j");
  await page.getByRole("heading", { name: first.replace("Re: ", "") }).waitFor();
  await page.frameLocator("iframe").getByText("Ghent it is").waitFor();
  assert.equal(await page.locator(".row.open.unread").count(), 0);
  await page.keyboard.down("e");
  // Held too long.
  await page.keyboard.down("e");
  await page.keyboard.up("e");
  await page.getByRole("heading", { name: second }).waitFor();
  assert.ok(!(await subjects()).includes(first));
  await page.keyboard.press("z");
  await page.getByRole("heading", { name: first.replace("Re: ", "") }).waitFor();
  assert.equal((await subjects())[0], first);
  // The next test needs this conversation in the server's inbox.
  await outboxEmptied();
});

test("keys lead through a conversation, and select all rows", async () => {
  const focused = page.locator(".message:focus-within");
  const folded = page.locator(".message.folded");
  await page.keyboard.press("o");
  await page.locator(".answers").waitFor();
  await page.keyboard.type("pp");
  assert.equal(await focused.textContent(), await folded.first().textContent());
  const count = await folded.count();
  await page.keyboard.press("o");
  await focused.locator(".message-body").waitFor();
  assert.equal(await folded.count(), count - 1);
  await page.keyboard.press("n");
  assert.equal(await focused.textContent(), await page.locator(".message").nth(1).textContent());
  await typeSequence(page, "u*a");
  const selected = page.getByText(`${await page.locator(".row").first().getAttribute("aria-setsize")} selected`);
  await selected.waitFor();
  await typeSequence(page, "*n");
  await selected.waitFor({ state: "detached" });
});

test("new mail shows by itself, and in the count of the tab", async () => {
  await page.waitForFunction(() => /^\(\d+\) Inbox – Mailrook$/.test(document.title));
  const unread = Number(/\d+/.exec(await page.title()));
  jmap.deliver("Fresh from the press", "Hello");
  await page.getByText("Fresh from the press").waitFor();
  await until(async () => (await page.title()) === `(${unread + 1}) Inbox – Mailrook`, TIMEOUT_MS);
});

test("a page out of sight announces new mail, if the user has allowed it", async () => {
  await page.addInitScript(() => {
    localStorage.setItem("mailrook.settings", '{"hasNotifications":true}');
    Object.defineProperty(document, "hidden", { value: true });
    // Without a screen, Chromium shows none.
    ServiceWorkerRegistration.prototype.showNotification = async (title, options) => {
      document.body.dataset.announced = `${title}: ${options?.body}`;
    };
  });
  await page.reload();
  await page.locator(".row time").first().waitFor();
  jmap.deliver("Lunch?", "Hello");
  await page.locator('[data-announced="Ben Okafor: Lunch?"]').waitFor();
});

test("mail that comes between the first rows and the stream of news shows, too", async () => {
  await page.goto("about:blank");
  const before = jmap.requests.length;
  await page.route("**/jmap/events*", async (route) => {
    // The page's own look for news has been answered by then.
    await until(() => jmap.requests.slice(before).some((request) => request.includes('"ids":[]')), TIMEOUT_MS);
    jmap.deliver("In between", "Hello");
    await route.continue();
  });
  await page.goto(address);
  await page.getByText("In between").waitFor();
});

test("selected mail that was taken out of the trash elsewhere is not permanently deleted", async () => {
  const [rescued = "", doomed = ""] = ["Rescued", "Doomed"].map((subject) => jmap.deliver(subject, "Hello"));
  const call = (name: string, args: object) =>
    jmap.execute(JSON.stringify({ methodCalls: [[name, args, "c"]] })).methodResponses[0]?.[1];
  const mailboxes = call("Mailbox/get", { ids: null })?.list as Mailbox[];
  const into = (role: string) => ({ mailboxIds: { [mailboxes.find((one) => one.role === role)?.id ?? ""]: true } });
  call("Email/set", { update: { [rescued]: into("trash"), [doomed]: into("trash") } });
  // Without news, rows are as stale as those out of view.
  await page.route("**/jmap/events*", () => {});
  await page.goto(`${address}#/trash`);
  await page.reload();
  await page.getByText("Rescued").waitFor();
  await typeSequence(page, "*a");
  call("Email/set", { update: { [rescued]: into("archive") } });
  await page.keyboard.press("#");
  await page.getByText("Permanently deleted").waitFor();
  const stored = async () => (await storedTexts(page)).find((value) => value.includes("destroy"));
  await until(async () => (await stored()) !== undefined, TIMEOUT_MS);
  const waiting = await stored();
  assert.ok(waiting?.includes(`"${doomed}\\"`) && !waiting.includes(`"${rescued}\\"`), waiting);
  await page.keyboard.press("z");
});

test("an answer is kept as a draft, taken back once, and then sent once", async () => {
  await page.getByRole("searchbox").fill("from:hilde");
  await page.keyboard.press("Enter");
  await page.locator(".row a", { hasText: "Plätzchen" }).click();
  await page.locator(".answers").getByText("Reply").click();
  await page.locator(".editor").waitFor();
  await page.keyboard.type("Danke, Oma! Das Bild ist im Anhang.");
  await button("Send").click();
  await page.getByText("forget to attach").waitFor();
  const file = { name: "sterne.txt", mimeType: "text/plain", buffer: Buffer.from("★★★") };
  await page.locator("input[type=file]").setInputFiles(file);
  await page.locator(".composer").getByText("sterne.txt").waitFor();
  await button("Send").click();
  await button("Undo").click();
  await page.locator(".composer").getByText("Danke, Oma!").waitFor();
  const [notice, send] = [await page.locator(".notice").boundingBox(), await button("Send").boundingBox()];
  assert.ok(notice && send && notice.y + notice.height < send.y, "the notice leaves the button free");
  assert.equal(jmap.sent.length, 0);
  await button("Send").click();
  await page.locator(".notice").getByText("Sent", { exact: true }).waitFor();
  // From that word on it needs the browser no more.
  assert.equal(jmap.sent.length, 1);
  await page.goto("about:blank");
  await page.goto(address);
  await page.locator(".row time").first().waitFor();
  assert.equal(jmap.sent.length, 1);
  const email = jmap.email(jmap.sent[0] ?? "");
  assert.equal(email?.subject, "Re: Plätzchen");
  assert.deepEqual(email?.to, [{ name: "Oma Hilde", email: "hilde@example.net" }]);
  assert.equal(email?.attachments[0]?.name, "sterne.txt");
  assert.match(email?.bodyValues.text?.value ?? "", /^Danke, Oma![\s\S]*\n> Liebe Anna,/);
  assert.ok(!email?.keywords.$draft);
});

test("the window to write in has the focus as soon as it is there, so that no letter acts as a key", async () => {
  await page.keyboard.press("j");
  await page.locator(".answers").waitFor();
  for (const key of ["r", "c"]) {
    const first = await page.evaluateHandle(() => ({
      hasFocus: new Promise((resolve) => {
        new MutationObserver(() => {
          const composer = document.querySelector(".composer");
          if (composer) resolve(composer.contains(document.activeElement));
        }).observe(document.body, { childList: true, subtree: true });
      }),
    }));
    await page.keyboard.press(key);
    assert.equal(await first.evaluate(({ hasFocus }) => hasFocus), true, key);
    await page.keyboard.press("Escape");
    await page.locator(".composer").waitFor({ state: "detached" });
  }
});

test("a composer that is opened before the identities are known has a sender", async () => {
  let isHeld = false;
  // The first request for the identities gets no response.
  await page.route("**/jmap/api", async (route) => {
    if (isHeld || !route.request().postData()?.includes("Identity/get")) await route.continue();
    else isHeld = true;
  });
  await page.reload();
  await page.locator(".row").first().waitFor();
  await page.keyboard.press("c");
  await page.locator(".editor").getByText("Anna Winter").waitFor();
  assert.ok(isHeld);
});

test("the signature follows the sender", async () => {
  const [own] = jmap.identities;
  assert.ok(own);
  jmap.identities = [own, { ...own, id: "i2", email: "board@example.org", textSignature: "For the board" }];
  await page.reload();
  await page.locator(".row time").first().waitFor();
  await page.keyboard.press("c");
  await page.locator(".editor").getByText("Anna Winter").waitFor();
  await page.locator(".composer select").selectOption("i2");
  await until(() => jmap.requests.some((request) => request.includes("For the board")), TIMEOUT_MS);
  assert.equal((await page.locator(".editor").innerText()).trim(), "For the board");
  jmap.identities = [own];
});

test("a folder is made within another", async () => {
  await page.getByRole("link", { name: "Travel" }).click();
  await page.locator(".list-title").getByRole("button", { name: "More" }).click();
  await button("New subfolder").click();
  await page.getByLabel("Folder name").fill("Ghent");
  await button("Create").click();
  await page.getByRole("link", { name: "Ghent", exact: true }).waitFor();
  assert.match(jmap.requests.findLast((request) => request.includes('"Ghent"')) ?? "", /"parentId":"/);
});

test("an invitation is answered once, though the page is closed at once and the store is away", async () => {
  await page.evaluate(() => navigator.serviceWorker.ready.then(() => {}));
  await page.waitForFunction(() => navigator.serviceWorker.controller);
  await page.locator(".row a", { hasText: "first planning" }).first().click();
  const sent = jmap.sent.length;
  server.storeMisses = Number.POSITIVE_INFINITY;
  await page.locator(".invitation").getByRole("button", { name: "Accept" }).click();
  await until(async () => (await storedTexts(page)).some((value) => value.includes("EmailSubmission")), TIMEOUT_MS);
  await page.getByText("Sending…").waitFor();
  await page.goto("about:blank");
  server.storeMisses = 2;
  await until(() => jmap.sent.length === sent + 1, TIMEOUT_MS);
  jmap.forgetAnswers();
  await page.goto(address);
  await page.locator(".row time").first().waitFor();
  await outboxEmptied();
  assert.equal(jmap.sent.length, sent + 1);
});

test("a draft that finds no room comes back when its window is closed", async () => {
  await page.keyboard.press("c");
  await page.getByRole("textbox", { name: "Subject" }).fill("Long and thoughtful");
  jmap.isFull = true;
  await page.keyboard.press("Escape");
  await page.locator(".composer").getByText("Draft not saved").waitFor();
  await page.getByRole("heading", { name: "Long and thoughtful" }).waitFor();
  assert.equal(await page.getByText("Saved to Drafts").count(), 0);
  jmap.isFull = false;
  await page.locator(".composer").getByRole("button", { name: "Close" }).click();
  await page.getByRole("link", { name: "Drafts" }).click();
  await page.locator(".row-subject", { hasText: "Long and thoughtful" }).waitFor();
});

test("while the server is silent, work goes on, and a line tells of the wait", async () => {
  const [first = ""] = await subjects();
  server.isMute = true;
  await page.locator(".row").first().hover();
  await page.locator(".row").first().getByRole("button", { name: "Delete" }).click();
  await page.getByText("Moved to trash").waitFor();
  assert.ok(!(await subjects()).includes(first));
  await page.getByText("No answer from the server").waitFor();
  server.isMute = false;
  await page.getByText("No answer from the server").waitFor({ state: "detached" });
  await page.reload();
  await page.locator(".row time").first().waitFor();
  assert.ok(!(await subjects()).includes(first));
});

test("the line also tells of a server that has fallen silent, long before a request is given up", async () => {
  server.isSilent = true;
  await page.getByRole("link", { name: "Drafts" }).click();
  await page.getByText("No answer from the server").waitFor();
});

test("rows are loaded before they are scrolled into view", async () => {
  const hasAskedForMore = () => jmap.requests.some((request) => request.includes('"position":40'));
  jmap.requests.length = 0;
  await page.locator(".list-scroller").evaluate((list) => list.scrollBy(0, 500));
  await until(hasAskedForMore, TIMEOUT_MS);
});

test("images of other sites come through the server, and only when they are asked for", async () => {
  const stranger = address.replace("localhost", "127.0.0.1");
  const html = `<style>.hero { background: url("${stranger}sheet.png") } @font-face { src: url(${stranger}font) }</style>
    <p class=hero>Hello</p><img alt=logo src="${stranger}logo.png?a=1&amp;b=2"><img src="${stranger}gone.png">
    <img src="cid:100%"><table><td background="${stranger}cell.png">Cell</table>`;
  server.images.length = 0;
  jmap.deliver("Pictures", html, "text/html");
  await page.locator(".row a", { hasText: "Pictures" }).click();
  const frame = page.frameLocator("iframe");
  await frame.getByText("Hello").waitFor();
  assert.equal(server.images.length, 0);
  await button("Show images").click();
  await page.getByText("could not be loaded: 1 of 4").waitFor();
  const asked = server.images.map((image) => image.replace(stranger, ""));
  assert.deepEqual(asked.sort(), ["cell.png", "gone.png", "logo.png?a=1&b=2", "sheet.png"]);
  assert.ok(await frame.getByAltText("logo").evaluate((image: HTMLImageElement) => image.naturalWidth > 0));
  for (const text of ["Hello", "Cell"]) {
    const background = await frame.getByText(text).evaluate((part) => getComputedStyle(part).backgroundImage);
    assert.match(background, /^url\("data:image\/png/, text);
  }
  assert.deepEqual(server.leaks, []);
});

test("no message's HTML runs a script or tells anybody that it is read", async () => {
  const stranger = address.replace("localhost", "127.0.0.1");
  for (let seed = 1; seed <= HOSTILE_MESSAGES; seed += 1) {
    jmap.deliver(`Hostile ${seed}`, hostileHtml(seed, stranger), "text/html");
  }
  await page.reload();
  await page.locator(".row time").first().waitFor();
  for (let seed = HOSTILE_MESSAGES; seed >= 1; seed -= 1) {
    await page.keyboard.press("j");
    await page.getByRole("heading", { name: `Hostile ${seed}`, exact: true }).waitFor();
    await page.frameLocator("iframe").getByText("Hello").first().waitFor();
  }
  assert.deepEqual(server.leaks, []);
  // The frame's policy is enough without the sanitizer.
  const images = await page.evaluate((html) => {
    const body = document.querySelector("iframe")?.contentDocument?.body;
    if (body) body.innerHTML = html;
    return body?.querySelectorAll("img").length ?? 0;
  }, allTricks(stranger));
  assert.ok(images > 5, "the frame holds the tricks");
  await page.waitForTimeout(500);
  assert.deepEqual(server.leaks, []);
  assert.ok(!(await page.evaluate(() => "hacked" in window)));
});

test("a message shows though the first requests for its frame get no answer", async () => {
  jmap.deliver("Late frame", "<p>Here at last</p>", "text/html");
  const storageState = await page.context().storageState();
  const context = await browser.newContext({ storageState, serviceWorkers: "block" });
  let misses = 2;
  await context.route("**/message-*.html", (route) => (misses-- > 0 ? route.abort() : route.continue()));
  const other = await context.newPage();
  await other.goto(address);
  await other.locator(".row a", { hasText: "Late frame" }).click();
  await other.frameLocator("iframe").getByText("Here at last").waitFor();
  assert.ok(misses < 0);
  await context.close();
});

test("a quoted message covers nothing beside the text that is written", async () => {
  jmap.deliver(
    "Cover",
    '<div style="position:fixed;inset:0;z-index:99;background:red">Sign in again</div>',
    "text/html",
  );
  await page.locator(".row a", { hasText: "Cover" }).click();
  await page.locator(".answers").getByText("Reply").click();
  await page.locator(".composer").getByText("Show quoted text").click();
  await page.locator(".editor").getByText("Sign in again").waitFor();
  await button("Send").click({ trial: true });
  await page.getByRole("link", { name: "Inbox" }).click({ trial: true });
});

/** Checks that a long text in these elements would not be cut short. */
async function expectWrapping(selector: string): Promise<void> {
  const overflows = await page.locator(selector).evaluateAll((elements) =>
    elements.map((element) => {
      const added = element.appendChild(document.createTextNode(" Donaudampfschifffahrt".repeat(4)));
      const overflow = element.scrollWidth > element.clientWidth + 1;
      added.remove();
      return overflow;
    }),
  );
  assert.deepEqual([...new Set(overflows)], [false], selector);
}

test("screen readers and keyboards find their way in every view, light and dark", async () => {
  await expectAccessibleInBothThemes(page);
  await page.keyboard.press("j");
  await page.locator(".answers").waitFor();
  await expectAccessibleInBothThemes(page);
  await page.keyboard.press("c");
  await page.locator(".editor").waitFor();
  await expectAccessibleInBothThemes(page);
  await page.keyboard.press("Escape");
  await button("Settings").click();
  await page.getByRole("heading", { name: "Active sessions" }).waitFor();
  await expectAccessibleInBothThemes(page);
  await page.getByRole("link", { name: "Inbox" }).click();
  await page.locator(".row time").first().waitFor();
  await page.keyboard.press("?");
  await page.locator(".help").waitFor();
  await expectAccessibleInBothThemes(page);
  await page.keyboard.press("Escape");
  await page.locator(".help").waitFor({ state: "detached" });
  await page.setViewportSize({ width: 360, height: 700 });
  await expectAccessibleInBothThemes(page);
  await expectWrapping(".list-title h1");
  await page.locator(".row-subject").first().click();
  await page.locator(".answers").waitFor();
  await expectAccessibleInBothThemes(page);
  await expectWrapping(".message-head > strong, .conversation > .toolbar .action > span");
  await page.context().clearCookies();
  await page.reload();
  await page.getByLabel("Password").waitFor();
  await expectAccessibleInBothThemes(page);
});

test("an app password and a second factor are requested with the current password", async () => {
  await button("Settings").click();
  await button("Set up").click();
  for (const [path, submit, field] of [
    ["app-passwords", "Add", "name"],
    ["second-factor", "Turn on", "code"],
  ] as const) {
    const form = page.locator("form", { has: button(submit) });
    await form.locator(`[name=${field}]`).fill("123456");
    await form.getByLabel("Current password").fill("right");
    const sent = page.waitForRequest((request) => request.method() === "POST" && request.url().endsWith(path));
    await button(submit).click();
    assert.equal((await sent).postDataJSON().password, "right");
  }
  await page.getByText("nebel-quarz-tulpe-anker").waitFor();
  await page.getByText("4f7k-92ma").waitFor();
});

test("a German browser gets German texts, and Arabic mail runs from right to left", async () => {
  jmap.deliver("مرحبا", "صباح الخير");
  const context = await browser.newContext({ locale: "de-DE", storageState: await page.context().storageState() });
  const german = await context.newPage();
  await german.goto(address);
  await german.getByRole("link", { name: "Posteingang" }).waitFor();
  await german.locator(".row-subject", { hasText: "مرحبا" }).click();
  const text = german.locator(".message-body").getByText("صباح الخير");
  assert.equal(await text.evaluate((element) => getComputedStyle(element).direction), "rtl");
  await context.close();
});

/** Runs in the page. */
function hasKeptMail(): Promise<boolean> {
  return new Promise((resolve) => {
    const opening = indexedDB.open("mailrook", 1);
    opening.onsuccess = () => {
      const database = opening.result;
      const count = database.transaction("snapshots").objectStore("snapshots").count();
      count.onsuccess = () => {
        database.close();
        resolve(count.result > 0);
      };
    };
  });
}

async function keepMail(): Promise<void> {
  await page.evaluate(() => localStorage.setItem("mailrook.settings", '{"keepsMail":true}'));
  await page.reload();
  await page.locator(".row time").first().waitFor();
  await page.evaluate(() => navigator.serviceWorker.ready.then(() => {}));
  await until(() => page.evaluate(hasKeptMail), TIMEOUT_MS);
}

test("a browser that was signed out from elsewhere keeps no mail", async () => {
  await keepMail();
  await page.context().clearCookies();
  await page.reload();
  await page.getByLabel("Password").waitFor();
  await until(async () => !(await page.evaluate(hasKeptMail)), TIMEOUT_MS);
});

test("without any server, the page opens with the latest mail, and changes wait", async () => {
  await keepMail();
  const [first = ""] = await subjects();
  server.isDown = true;
  await page.reload();
  await page.locator(".row a", { hasText: first }).first().click();
  await page.locator(".answers").waitFor();
  await page.keyboard.press("e");
  await page.locator(".notice").getByText("Archived").waitFor();
  jmap.requests.length = 0;
  server.isDown = false;
  await until(() => /Email\/set.*Email\/query/.test(jmap.requests.join()), TIMEOUT_MS);
  assert.ok(!(await subjects()).includes(first));
});
