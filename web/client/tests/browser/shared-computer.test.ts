/** However a session ends, the browser's profile holds no readable mail, and the owner gets unsaved text back. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, afterEach, before, beforeEach, test } from "node:test";
import type { BrowserContext, Page } from "playwright-core";
import { sleep } from "../../src/jmap/http.ts";
import { launchWithProfile } from "../server/chromium.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { pdf } from "../server/containers.ts";
import { FaultyLink } from "../server/faulty-link.ts";
import { listenInFront } from "../server/front.ts";
import { DOT } from "../server/mail.ts";
import { fillSignIn } from "./everyday-tasks.ts";
import { findMarkers, newMarker } from "./profile-search.ts";
import { expectSoon } from "./server-state.ts";
import { storedTexts } from "./stored-texts.ts";
import { emailsOf } from "./writer.ts";

const program = process.env.MAILROOK_BIN;
const skip = !program && "MAILROOK_BIN names no program";

const IDLE_MS = 15_000;

const markersFor = <Name extends string>(...names: Name[]) =>
  Object.fromEntries(names.map((name) => [name, newMarker()])) as Record<Name, string>;
const marks = {
  ...markersFor("sender", "subject", "text", "photo", "pdf", "fileName", "folder", "label"),
  ...markersFor("sent", "draft", "upload"),
};

let cluster: Cluster;
let front: Server;
let link: FaultyLink;
let profile: string;
let browser: BrowserContext;
let page: Page;
let anna: Account;

before(async () => {
  if (!program) return;
  cluster = await Cluster.start(program, { backs: 1, fronts: 0 }, 10);
  // Over plain HTTP, because Chromium caches nothing from a server whose certificate it does not trust.
  front = listenInFront(new URL(cluster.address), 0);
  await once(front, "listening");
  link = await FaultyLink.to(`http://localhost:${(front.address() as AddressInfo).port}/`);
});

beforeEach(() => link?.set("up"));

afterEach(async () => {
  await browser?.close();
  if (profile) await rm(profile, { recursive: true, force: true, maxRetries: 5 });
});

after(async () => {
  link?.close();
  front?.close();
  front?.closeAllConnections();
  await cluster?.stop();
});

const button = (name: string) => page.getByRole("button", { name, exact: true });
const form = (tab = page) => tab.getByLabel("Stay signed in").waitFor();

async function openBrowser(): Promise<void> {
  browser = await launchWithProfile(profile);
  browser.setDefaultTimeout(60_000);
  browser.on("dialog", (dialog) => void dialog.accept());
  page = browser.pages()[0] ?? (await browser.newPage());
}

async function signIn(account = anna, stays = false): Promise<void> {
  await fillSignIn(page, link.address, account, stays);
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: "Inbox" }).waitFor();
}

async function signOut(): Promise<void> {
  await page.locator("button.account").click();
  await page.locator(".side").getByRole("button", { name: "Sign out" }).click();
}

/** Signs a new user in, with a new profile. */
async function arrive(stays = false): Promise<void> {
  anna = cluster.accounts.pop() as Account;
  profile = await mkdtemp(join(tmpdir(), "mailrook-profile-"));
  const file = (type: string, content: Buffer) =>
    `Content-Type: ${type}\nContent-Disposition: attachment; filename=${marks.fileName}.${type.slice(-3)}\n` +
    `Content-Transfer-Encoding: base64\n\n${content.toString("base64").replace(/.{76}/g, "$&\n")}`;
  const parts = [
    `From: ${marks.sender}@example.org\nSubject: ${marks.subject}\nContent-Type: multipart/mixed; boundary=b\n`,
    `Content-Type: text/html\n\n<p>${marks.text}</p>`,
    file("image/png", Buffer.concat([DOT, Buffer.from(marks.photo)])),
    file("application/pdf", pdf([`% ${marks.pdf}\n0 0 9 9 re f`])),
  ];
  const { id } = await cluster.importMessage(anna, `${parts.join("\n--b\n")}\n--b--\n`);
  await cluster.call(anna, "Email/set", { update: { [id]: { keywords: { [marks.label]: true } } } });
  await cluster.call(anna, "Mailbox/set", { create: { folder: { name: marks.folder } } });
  await openBrowser();
  await signIn(anna, stays);
}

async function write(text: string): Promise<void> {
  await page.locator("button.compose").click();
  await page.locator(".composer .recipients input:focus").fill(anna.user);
  await page.getByLabel("Subject", { exact: true }).fill(text);
  await page.locator(".composer .editor").focus();
  await page.keyboard.insertText(text);
}

async function readMail(): Promise<void> {
  await page.getByRole("searchbox").fill(marks.subject);
  await page.keyboard.press("Enter");
  await page.locator(".row a", { hasText: marks.subject }).click();
  await page.frameLocator(".message-body iframe").getByText(marks.text).waitFor();
  await page.locator(".thumbnail img").waitFor();
}

async function useMail(): Promise<void> {
  for (const name of [marks.folder, marks.label]) await page.locator(".side").getByRole("link", { name }).click();
  await readMail();
  await page.getByTitle(`Preview ${marks.fileName}.pdf`).click();
  await page.locator(".pdf-page canvas").waitFor();
  await page.keyboard.press("Escape");
  await write(marks.sent);
  await button("Save as template").click();
  await page.getByText("Saved to Templates").waitFor();
  await button("Send").click();
  await page.locator(".notice").getByText("Sent", { exact: true }).waitFor();
}

async function writeInOutage(): Promise<void> {
  link.set("cut");
  await write(marks.draft);
  const file = { name: `${marks.upload}.txt`, mimeType: "text/plain", buffer: Buffer.from(marks.upload) };
  await page.locator(".composer [type=file]").setInputFiles(file);
  await page.waitForFunction(() => Object.keys(localStorage).some((key) => key.includes(".outbox.")));
}

async function closeAndSearch(more = {}): Promise<void> {
  await browser.close();
  assert.deepEqual(await findMarkers(profile, { ...marks, ...more }), {});
  link.set("up");
}

async function expectDraftBack(): Promise<void> {
  await signIn();
  const drafts = async () => (await emailsOf(cluster, anna)).filter(({ role }) => role === "drafts");
  const shown = async () => (await drafts()).map(({ text, attachments }) => [text.trim(), attachments[0]?.name]);
  await expectSoon(shown, [[marks.draft, `${marks.upload}.txt`]]);
}

/** Moves on the clock of this tab, and the idle time that it learns from the server. */
async function skipMinute(): Promise<void> {
  const shift = () => {
    const [{ now }, { json }] = [Date, Response.prototype];
    Date.now = () => now() + 60_000;
    Response.prototype.json = async function () {
      const value = await json.call(this);
      if (value?.mailrookBrowser) value.mailrookBrowser.idleSeconds += 60;
      return value;
    };
  };
  await page.addInitScript(shift);
  await page.evaluate(shift);
}

const hasSession = async () => /Chrome/.test(cluster.command("session", "list", "--account", anna.user));

test("the search finds what a careless page leaves in a profile", { skip }, async () => {
  await arrive();
  const left = markersFor("local", "session", "deleted", "compressed", "gzip", "title", "url", "field", "cached");
  const { accountId, blobId } = await cluster.upload(anna, left.cached);
  const download = { url: `/jmap/download/${accountId}/${blobId}/a`, login: btoa(`${anna.user}:${anna.password}`) };
  await page.evaluate(
    async ({ left, download }) => {
      localStorage.setItem("a", `€${left.local}`);
      sessionStorage.setItem("a", left.session);
      history.pushState(null, "", `?${left.url}`);
      const gzip = new Blob([left.gzip.repeat(9)]).stream().pipeThrough(new CompressionStream("gzip"));
      await (await caches.open("a")).put("/a", new Response(gzip));
      await (await fetch(download.url, { headers: { Authorization: `Basic ${download.login}` } })).text();
      const opening = indexedDB.open("a");
      opening.onupgradeneeded = () => {
        const table = opening.result.createObjectStore("a");
        table.put(`${"padding ".repeat(20_000)}${left.compressed}`, 1);
        table.put(left.deleted, 2);
      };
      await new Promise((resolve) => (opening.onsuccess = resolve));
      opening.result.transaction("a", "readwrite").objectStore("a").delete(2);
      document.title = left.title;
      document.body.innerHTML = '<input name="a">';
    },
    { left, download },
  );
  await page.locator("input").fill(left.field);
  await page.goto("about:blank");
  await browser.close();
  assert.deepEqual(Object.keys(await findMarkers(profile, left)).sort(), Object.keys(left).sort());
});

test("offline reading stays signed in, and signing out leaves neither mail nor key", { skip }, async () => {
  await arrive();
  await button("Settings").click();
  await page.getByLabel("Keep recent mail").click();
  await page.getByRole("dialog").getByRole("button", { name: "Stay signed in" }).click();
  await page.waitForFunction(() => localStorage.getItem("mailrook.settings")?.includes('"keepsMail":true'));
  await browser.close();
  await openBrowser();
  await page.goto(link.address);
  await useMail();
  await expectSoon(async () => (await storedTexts(page, true)).join().includes(marks.text), true);
  const offlineKey = async () => (await browser.cookies()).find(({ name }) => name.endsWith("offline-key"))?.value;
  const key = await offlineKey();
  assert.ok(key);
  await signOut();
  await form();
  assert.equal(await offlineKey(), undefined);
  await expectSoon(hasSession, false);
  await closeAndSearch({ key });
});

test("signing out in an outage locks all tabs, and keeps the next person out", { skip }, async () => {
  await arrive(true);
  await readMail();
  const other = await browser.newPage();
  await other.goto(link.address);
  await other.getByText(marks.subject).waitFor();
  await writeInOutage();
  await signOut();
  assert.equal(await page.locator(".side, .composer").count(), 0);
  await other.locator(".side").waitFor({ state: "detached" });
  await closeAndSearch();
  assert.ok(await hasSession());
  await openBrowser();
  await page.goto(link.address);
  await form();
  await expectSoon(hasSession, false);
  await signIn(cluster.accounts[0]);
  await Promise.all([page.waitForEvent("load"), signOut()]);
  await expectDraftBack();
});

test("deleting the note of a sign-out in an outage does not bring the session back", { skip }, async () => {
  await arrive(true);
  const hasGuard = async () => (await browser.cookies()).some(({ name }) => name === "__Host-mailrook-guard");
  assert.ok(await hasGuard());
  link.set("cut");
  await signOut();
  await page.goto("about:blank");
  await expectSoon(hasGuard, false);
  await browser.clearCookies({ name: "__Host-mailrook-signing-out" });
  link.set("up");
  await page.goto(link.address);
  await form();
  assert.ok(await hasSession());
});

test("a session survives a reload, but not the browser, even one that restores its cookies", { skip }, async () => {
  await arrive();
  await useMail();
  await skipMinute();
  await page.reload();
  await page.frameLocator(".message-body iframe").getByText(marks.text).waitFor();
  assert.equal(await page.getByRole("searchbox").inputValue(), marks.subject);
  await writeInOutage();
  const cookies = await browser.cookies();
  await closeAndSearch();
  await openBrowser();
  // The first minute passed before the reload.
  await skipMinute();
  await skipMinute();
  assert.deepEqual(await browser.cookies(), []);
  await browser.addCookies(cookies);
  await page.goto(link.address);
  await form();
  await expectSoon(hasSession, false);
  page = await browser.newPage();
  await expectDraftBack();
});

test("a session survives reloads in an outage and a discarded tab, and any tab completes its sign-out", {
  skip,
}, async () => {
  await arrive();
  const expectInbox = async (after: string) => {
    await page.locator(".side, .sign-in").waitFor();
    assert.equal(await page.locator(".side").count(), 1, `signed out after ${after}`);
  };
  await page.route("**/jmap/session", (route) => route.abort());
  await Promise.all([
    page.waitForEvent("requestfailed", (request) => request.url().endsWith("/session")),
    page.reload(),
  ]);
  await skipMinute();
  await page.reload();
  await page.unrouteAll();
  await expectInbox("two reloads");

  await page.goto("about:blank");
  await skipMinute();
  await page.addInitScript(() => Object.defineProperty(document, "wasDiscarded", { value: true }));
  await page.goto(link.address);
  await expectInbox("a discard");

  const other = await browser.newPage();
  await other.goto(link.address);
  await other.getByText(marks.subject).waitFor();
  await other.clock.install();
  await page.route("**/auth/logout", (route) => route.abort());
  await signOut();
  await form(other);
  await page.goto("about:blank");
  assert.ok(await hasSession());
  await other.clock.fastForward(15_000);
  await expectSoon(hasSession, false);
});

test("a revoked session's draft returns after a rename", { skip }, async () => {
  await arrive(true);
  await readMail();
  await writeInOutage();
  cluster.command("session", "kill", "--account", anna.user);
  await expectSoon(hasSession, false);
  // A node trusts a session for a second.
  await sleep(1_000);
  link.set("up");
  await form();
  await closeAndSearch();
  cluster.command("account", "rename", anna.user, `new-${anna.user}`);
  anna = { ...anna, user: `new-${anna.user}` };
  await openBrowser();
  await expectDraftBack();
});

test("plain drafts, files and requests of version 0.3.0 are taken over", { skip }, async () => {
  await arrive(true);
  // Without a key, the client writes that version's format.
  await page.addInitScript(() => {
    const { json } = Response.prototype;
    Response.prototype.json = async function () {
      return { ...(await json.call(this)), mailrookBrowser: undefined };
    };
  });
  await page.reload();
  await readMail();
  await writeInOutage();
  await browser.clearCookies();
  await browser.close();
  assert.ok((await findMarkers(profile, marks)).draft);
  link.set("up");
  await openBrowser();
  await expectDraftBack();
  const stored = await page.evaluate(() => JSON.stringify({ ...localStorage }));
  assert.ok(!stored.includes(marks.draft) && !stored.includes(marks.folder));
});

test("typing keeps a session, and arriving mail does not", { skip }, async () => {
  for (const node of cluster.nodes) {
    const config = await readFile(node.config, "utf8");
    await writeFile(node.config, config.replace("[login]", `[login]\nwebmail_idle_timeout = "${IDLE_MS}ms"`));
    await cluster.kill(node);
  }
  await arrive();
  await readMail();
  await write(marks.draft);
  await page.keyboard.type("slow typing.", { delay: IDLE_MS / 10 });
  assert.ok(await hasSession());
  // The server must end the session without the page's help.
  await browser.route("**/auth/logout", (route) => route.abort());
  for (const end = Date.now() + 2 * IDLE_MS; await page.locator(".side").count(); await sleep(2_000)) {
    assert.ok(Date.now() < end, "the page does not lock");
    await cluster.addMessage(anna, "inbox", { subject: "News" });
  }
  await sleep(3_000);
  const status = await page.evaluate(
    async () => (await fetch("/jmap/session", { headers: { "X-Mailrook": "1" } })).status,
  );
  assert.equal(status, 401);
  await closeAndSearch();
  assert.ok((await emailsOf(cluster, anna)).some(({ text }) => text.includes(`${marks.draft}slow typing.`)));
});
