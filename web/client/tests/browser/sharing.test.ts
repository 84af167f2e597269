/** Team mailboxes and shared folders, in Chromium against the real server. The tests build on each other. */

import assert from "node:assert/strict";
import { once } from "node:events";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { after, before, test } from "node:test";
import type { Browser, Page, Route } from "playwright-core";
import type { Email, Identity, Mailbox, SetResponse } from "../../src/jmap/types.ts";
import { launchChromium } from "../server/chromium.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { listenInFront } from "../server/front.ts";
import { expectAccessible } from "./accessibility.ts";
import { fillSignIn } from "./everyday-tasks.ts";
import { expectSoon, type MailView, mailOf } from "./server-state.ts";
import { storedTexts } from "./stored-texts.ts";

const program = process.env.MAILROOK_BIN;
const skip = !program && "MAILROOK_BIN names no program";

const TIMEOUT_MS = 60_000;
const NOTICE_MS = 10_000;

let cluster: Cluster;
let anna: Account;
let ben: Account;
let team: string;
let front: Server;
let browser: Browser;
let annas: Page;
let bens: Page;

async function signIn(account: Account): Promise<Page> {
  const page = await browser.newPage({
    locale: "en-GB",
    viewport: { width: 1300, height: 900 },
    serviceWorkers: "block",
  });
  page.setDefaultTimeout(TIMEOUT_MS);
  // A notice stays until the next one, so that the time to read it or to undo cannot run out.
  await page.addInitScript((noticeMs) => {
    const original = window.setTimeout;
    Object.assign(window, { setTimeout: (run: () => void, ms = 0) => (ms === noticeMs ? 0 : original(run, ms)) });
  }, NOTICE_MS);
  await fillSignIn(page, `http://localhost:${(front.address() as AddressInfo).port}/`, account);
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: "Inbox" }).waitFor();
  return page;
}

before(async () => {
  if (!program) return;
  [cluster, browser] = await Promise.all([Cluster.start(program, { backs: 1, fronts: 0 }, 2), launchChromium()]);
  [anna, ben] = cluster.accounts as [Account, Account];
  team = anna.user.replace(/^[^@]+/, "info");
  front = listenInFront(new URL(cluster.address), 0);
  await once(front, "listening");
  await cluster.addMessage(anna, "inbox", { subject: "Private" });
  annas = await signIn(anna);
});

after(async () => {
  await browser?.close();
  front?.close();
  front?.closeAllConnections();
  await cluster?.stop();
});

const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });
const folder = (page: Page, owner: string, name: string) =>
  page.getByRole("list", { name: owner }).getByRole("link", { name });
const row = (page: Page, subject: string) => page.locator(".row a", { hasText: subject });
const notice = (page: Page, text: string) => page.locator(".notice", { hasText: text }).waitFor();
const toolbar = (page: Page) => page.getByRole("toolbar", { name: "Actions for this conversation" });

async function open(page: Page, subject: string): Promise<void> {
  await row(page, subject).click();
  await page.getByRole("article").getByRole("button", { name: "Actions for this message" }).waitFor();
  await page.getByRole("heading", { name: subject, exact: true }).waitFor();
}

async function pick(page: Page, command: string, target: string): Promise<void> {
  await toolbar(page).getByRole("button", { name: command }).click();
  await page.getByRole("option", { name: target }).click();
}

/** Waits until the messages with `subject` in their subject are exactly those described. */
function expectMail(account: Account, subject: string, expected: string[], view: MailView = {}): Promise<void> {
  return expectSoon(() => mailOf(cluster, account, { subject, details: () => [], ...view }), expected);
}

const WITH_KEYWORDS = { details: ({ keywords }: Email) => Object.keys(keywords).sort() };

async function folderCommand(page: Page, name: string): Promise<void> {
  await button(page, "More").click();
  await button(page, name).click();
}

/** Anna joins the team again. Returns the arguments that name its account. */
async function joinTeam(): Promise<{ accountId: string }> {
  cluster.command("account", "team", "add", team, anna.user);
  const { accounts } = await cluster.session(anna);
  await annas.reload();
  return { accountId: Object.keys(accounts).find((id) => accounts[id]?.name === team) ?? "" };
}

/** Ben writes to the team, with a file, and keeps no copy. */
async function writeToTeam(subject: string): Promise<void> {
  const { list } = await cluster.call<{ list: Identity[] }>(ben, "Identity/get", { ids: null });
  const { blobId } = await cluster.upload(ben, "Twelve chairs\n");
  await cluster.addMessage(ben, "drafts", {
    subject,
    from: [{ email: ben.user }],
    // A message reaches a team also without its address in the header.
    to: [{ email: "everybody@example.net" }],
    textBody: [{ partId: "text", type: "text/plain" }],
    bodyValues: { text: { value: "When can you deliver?" } },
    attachments: [{ blobId, type: "text/plain", name: "order.txt", disposition: "attachment" }],
  });
  const { ids } = await cluster.call<{ ids: string[] }>(ben, "Email/query", { filter: { subject } });
  const envelope = { mailFrom: { email: ben.user }, rcptTo: [{ email: team }] };
  const create = { sent: { identityId: list[0]?.id, emailId: ids[0], envelope } };
  const args = { create, onSuccessDestroyEmail: ["#sent"] };
  assert.ok((await cluster.call<SetResponse<object>>(ben, "EmailSubmission/set", args)).created);
}

test("sharing: a team mailbox appears without a reload, and links into it work", { skip }, async () => {
  cluster.command("account", "team", "add", team, anna.user);
  await folder(annas, team, "Inbox").waitFor();
  await writeToTeam("Order");
  await folder(annas, team, "Inbox").getByTitle("1 unread").waitFor();
  await folder(annas, team, "Inbox").click();
  await open(annas, "Order");
  await folder(annas, team, "Inbox").getByTitle("1 unread").waitFor({ state: "detached" });
  assert.equal(await row(annas, "Private").count(), 0);
  await expectAccessible(annas);

  await annas.reload();
  await annas.locator(".message-body").getByText("When can you deliver?").waitFor();
  await annas.goBack();
  await annas.goBack();
  await row(annas, "Private").waitFor();
  await annas.goForward();
  await row(annas, "Order").waitFor();

  await annas.getByRole("searchbox").fill("deliver");
  await annas.keyboard.press("Enter");
  await annas.locator(".row mark", { hasText: "deliver" }).waitFor();
  await expectMail(anna, "Private", ["Inbox: Private"], WITH_KEYWORDS);
});

test("sharing: a reply is from the team, and marks the team's message", { skip }, async () => {
  await folder(annas, team, "Inbox").click();
  await open(annas, "Order");
  await annas.locator(".answers").getByRole("button", { name: "Reply", exact: true }).click();
  await button(annas, "Send").click();
  await annas.getByRole("img", { name: "Replied" }).waitFor();
  await expectMail(anna, "Re: Order", [`Sent: Re: Order ${team}`], { details: ({ from }) => [`${from?.[0]?.email}`] });
  // The team's copy joins the conversation. It is removed, because the next test forwards the latest message.
  await annas.locator("article:not(:has(.draft))").nth(1).waitFor();
  const { accounts } = await cluster.session(anna);
  const accountId = Object.keys(accounts).find((id) => accounts[id]?.name === team);
  const { ids } = await cluster.call<{ ids: string[] }>(anna, "Email/query", { accountId, filter: { from: team } });
  await cluster.call(anna, "Email/set", { accountId, destroy: ids });
  await annas.getByRole("article").nth(1).waitFor({ state: "detached" });
  await toolbar(annas).getByRole("button", { name: "Archive" }).click();
  await folder(annas, team, "Archive").click();
  await open(annas, "Order");
});

test("sharing: a revocation removes the mail, and leaves the draft with its file", { skip }, async () => {
  const downloading = annas.waitForResponse("**/jmap/download/**/order.txt*");
  await Promise.all([annas.waitForEvent("download"), annas.getByTitle("Download order.txt").click()]);
  const fileUrl = (await downloading).url();
  await annas.locator(".answers").getByRole("button", { name: "Forward" }).click();
  await annas.locator(".composer").getByText("order.txt").waitFor();
  const link = annas.url();
  const notices = await annas.locator(".notice-place").evaluateHandle((place) => {
    const texts: unknown[] = [];
    const record = () => texts.push(place.textContent);
    new MutationObserver(record).observe(place, { subtree: true, childList: true, characterData: true });
    return texts;
  });
  // The list fails to refresh before the new session explains why.
  await annas.route("**/jmap/session", (route) => setTimeout(() => route.continue(), 500), { times: 1 });
  cluster.command("account", "team", "remove", team, anna.user);
  await notice(annas, `You no longer have access to ${team}.`);
  assert.doesNotMatch(String(await notices.jsonValue()), /could not be loaded/);
  await row(annas, "Private").waitFor();
  assert.equal(await annas.locator(".shared, .conversation").count(), 0);
  await annas.getByLabel("Subject").fill("Fwd: Order of chairs");
  const details = ({ attachments }: Email) => [`${attachments[0]?.name}`];
  await expectMail(anna, "of chairs", ["Drafts: Fwd: Order of chairs order.txt"], { details });
  await annas.locator(".composer").getByRole("button", { name: "Close" }).click();
  const cached = await annas.evaluate(() => Object.keys(localStorage).filter((key) => key.includes("mailboxes")));
  assert.equal(cached.length, 1);
  const status = await annas.evaluate(
    async (url) => (await fetch(url, { headers: { "X-Mailrook": "1" } })).status,
    fileUrl,
  );
  assert.equal(status, 404, "the file is still in the browser's cache");

  await annas.goto(link);
  await notice(annas, "You no longer have access to that folder.");
  assert.equal(await annas.locator(".conversation").count(), 0);
});

test("sharing: a folder that is shared for reading offers only to copy", { skip }, async () => {
  await cluster.addMessage(anna, "archive", { subject: "Budget" });
  await annas.getByRole("link", { name: "Archive" }).click();
  await folderCommand(annas, "Share…");
  await annas.getByRole("textbox", { name: "Share with" }).fill("nobody-at-all");
  await annas.getByText("No matches.").waitFor();
  await annas.getByRole("textbox", { name: "Share with" }).fill(ben.user.split("@")[0] ?? "");
  await annas.getByRole("button", { name: "Share:" }).click();
  await annas.getByRole("list", { name: "Who has access" }).getByText(ben.user).waitFor();
  await expectAccessible(annas);
  await annas.locator(".folders a", { hasText: "Archive" }).getByTitle("Shared").waitFor();

  bens = await signIn(ben);
  await folder(bens, anna.user, "Archive").click();
  assert.equal(await bens.getByRole("list", { name: anna.user }).getByRole("link").count(), 1);
  await open(bens, "Budget");
  const labels = await toolbar(bens)
    .getByRole("button")
    .evaluateAll((all) => all.map((one) => one.ariaLabel));
  assert.deepEqual(labels, ["Copy to…", "Mark as unread"]);
  await bens.keyboard.press("#");
  await notice(bens, "You cannot do that in this shared folder.");
  await pick(bens, "Copy to…", "Inbox");
  await notice(bens, "Copied to Inbox");
  await expectMail(ben, "Budget", ["Inbox: Budget"]);
  await expectMail(anna, "Budget", ["Archive: Budget"]);
});

test("sharing: mail moves between accounts, and stays if its copy is refused", { skip }, async () => {
  await cluster.addMessage(anna, "archive", { subject: "Contract" });
  await annas.getByRole("list", { name: "Who has access" }).getByRole("combobox").selectOption("Read and write");
  await open(bens, "Contract");
  await toolbar(bens).getByRole("button", { name: "Move to…" }).click();
  await expectAccessible(bens);
  await bens.getByRole("option", { name: "Inbox" }).click();
  await notice(bens, "Moved to Inbox");
  await button(bens, "Undo").click();
  await notice(bens, "Undone");
  await expectMail(ben, "Contract", []);
  await expectMail(anna, "Contract", ["Archive: Contract"]);

  // The message has a new id now, which the list may not show yet.
  await bens.reload();
  await open(bens, "Contract");
  await toolbar(bens).getByRole("button", { name: "Delete" }).click();
  await notice(bens, "Moved to your own trash");
  await expectMail(ben, "Contract", ["Trash: Contract"]);
  await expectMail(anna, "Contract", []);

  await cluster.addMessage(anna, "archive", { subject: "Lease" });
  cluster.command("quota", "set", "--account", ben.user, "--messages", "1");
  await open(bens, "Lease");
  await pick(bens, "Move to…", "Inbox");
  await notice(bens, "That account is full. Messages not copied: 1");
  assert.equal(await button(bens, "Undo").count(), 0);
  await expectMail(anna, "Lease", ["Archive: Lease"]);
});

test("sharing: the owner ends a share", { skip }, async () => {
  const told = notice(bens, `You no longer have access to ${anna.user}.`);
  await annas.getByRole("list", { name: "Who has access" }).getByRole("button", { name: "Remove" }).click();
  await annas.getByText("You have not shared this folder.").waitFor();
  assert.equal(await annas.locator(".shared-mark").count(), 0);
  await told;
  assert.equal((await bens.locator(".shared").count()) + (await row(bens, "Lease").count()), 0);
});

test("sharing: one folder is revoked, and another stays", { skip }, async () => {
  for (const name of ["Archive", "INBOX"]) {
    cluster.command("share", "add", anna.user, ben.user, "read", "--mailbox", name);
  }
  await bens.reload();
  await folder(bens, anna.user, "Archive").click();
  await open(bens, "Lease");
  cluster.command("share", "remove", anna.user, ben.user, "--mailbox", "Archive");
  await notice(bens, "You no longer have access to that folder.");
  await folder(bens, anna.user, "Archive").waitFor({ state: "detached" });
  assert.equal(await bens.getByText("Lease").count(), 0);
  await folder(bens, anna.user, "Inbox").click();
  await open(bens, "Private");
  await bens.close();
});

test("sharing: a team member creates, renames and deletes the team's folders", { skip }, async () => {
  const shared = await joinTeam();
  const names = async (args: object) =>
    (await cluster.call<{ list: Mailbox[] }>(anna, "Mailbox/get", { ids: null, ...args })).list.map(({ name }) => name);
  const [own, teams] = [await names({}), await names(shared)];
  await folder(annas, team, "Inbox").click();
  for (const [command, name] of [
    ["New subfolder", "Quotes"],
    ["Rename", "Offers"],
  ] as const) {
    await folderCommand(annas, command);
    await annas.getByLabel("Folder name").fill(name);
    await annas.keyboard.press("Enter");
    await folder(annas, team, name).click();
    assert.deepEqual([await names({}), (await names(shared)).sort()], [own, [...teams, name].sort()]);
  }
  await folderCommand(annas, "Delete folder");
  await notice(annas, "Permanently deleted");
  assert.deepEqual([await names({}), await names(shared)], [own, teams]);
});

test("sharing: a whole folder is dragged to another account once, although the server dies", { skip }, async () => {
  const shared = await joinTeam();
  // More than the list loads at once, and three batches.
  const subjects = Array.from({ length: 45 }, (_, number) => `Ticket ${number + 10}`);
  const { list } = await cluster.call<{ list: Mailbox[] }>(anna, "Mailbox/get", { ids: null, ...shared });
  const mailboxIds = { [list.find(({ role }) => role === "inbox")?.id ?? ""]: true };
  const emails = subjects.map((subject, at) => [`e${at}`, { subject, mailboxIds, keywords: { $flagged: true } }]);
  await cluster.call(anna, "Email/set", { create: Object.fromEntries(emails), ...shared });
  let copies = 0;
  // The server executes the second batch, and dies before the browser has the response.
  await annas.route("**/jmap/api", async (route: Route) => {
    if (!route.request().postData()?.includes("Email/copy") || ++copies !== 2) return route.continue();
    assert.match(await (await route.fetch({ timeout: TIMEOUT_MS })).text(), /"created":\{/);
    await cluster.killBack(() => route.abort());
  });
  await folder(annas, team, "Inbox").click();
  await annas.getByText("45 conversations").waitFor();
  await annas.getByRole("checkbox", { name: "Select all" }).check();
  await row(annas, "Ticket")
    .first()
    .dragTo(annas.getByRole("link", { name: "Archive" }).first());
  await notice(annas, `Moved to Archive (${anna.user})`);
  await annas.unrouteAll({ behavior: "wait" });
  assert.equal(cluster.kills, 1);
  await expectMail(
    anna,
    "Ticket",
    subjects.map((subject) => `Archive: ${subject} $flagged`),
    WITH_KEYWORDS,
  );
  await expectMail(anna, "Ticket", [], shared);
});

test("sharing: mail is copied to another account, and a drag ends with its account", { skip }, async () => {
  const shared = await joinTeam();
  await annas.getByRole("link", { name: "Inbox" }).first().click();
  await open(annas, "Private");
  await toolbar(annas).getByRole("button", { name: "Move to…" }).click();
  await annas.getByLabel("Copy to another account").check();
  await annas.getByRole("option", { name: "Inbox" }).click();
  await notice(annas, `Copied to Inbox (${team})`);
  await expectMail(anna, "Private", ["Inbox: Private"], shared);
  await expectMail(anna, "Private", ["Inbox: Private"]);

  await folder(annas, team, "Inbox").click();
  const dataTransfer = await annas.evaluateHandle(() => new DataTransfer());
  await row(annas, "Private").dispatchEvent("dragstart", { dataTransfer });
  const isAccepted = () =>
    annas
      .getByRole("link", { name: "Trash" })
      .first()
      .evaluate(
        (link, dataTransfer) => !link.dispatchEvent(new DragEvent("dragover", { dataTransfer, cancelable: true })),
        dataTransfer,
      );
  assert.equal(await isAccepted(), true);
  await annas.goBack();
  await annas.locator(".list-account").waitFor({ state: "detached" });
  assert.equal(await isAccepted(), false);
});

test("sharing: missed changes are loaded, even if both accounts have the same state", { skip }, async () => {
  await annas.route(/\/jmap\/events/, () => {});
  await annas.route("**/jmap/api", async (route) => {
    const body = await (await route.fetch({ timeout: TIMEOUT_MS })).text();
    await route.fulfill({ body: body.replace(/"state":"[^"]*"/g, '"state":"1"') });
  });
  const shared = await joinTeam();
  await folder(annas, team, "Inbox").click();
  await row(annas, "Private").waitFor();
  await cluster.importMessage(anna, "Subject: Missed\n\n", shared);
  const goOnline = () => annas.evaluate(() => dispatchEvent(new Event("online")));
  await expectSoon(() => goOnline().then(() => row(annas, "Missed").count()), 1);
  await annas.unrouteAll({ behavior: "ignoreErrors" });
});

test("sharing: the offline cache holds no shared mail", { skip }, async () => {
  const header = `From: ${ben.user}\nTo: ${team}\nList-Unsubscribe: <mailto:leave@example.net>`;
  await cluster.importMessage(anna, `${header}\nSubject: Catalogue\n\nNew catalogue`, await joinTeam());
  await folder(annas, team, "Inbox").click();
  await open(annas, "Catalogue");
  await annas.evaluate(() => localStorage.setItem("mailrook.settings", '{"keepsMail":true}'));
  await annas.reload();
  await annas.locator(".message-body").getByText("New catalogue").waitFor();
  const stored = async () => (await storedTexts(annas, true)).join();
  await expectSoon(async () => (await stored()).includes("Private"), true);
  assert.doesNotMatch(await stored(), /catalogue/i);
});

test("sharing: mail goes out as the team until the user leaves it, and undo removes the mark", { skip }, async () => {
  const shared = { ...(await joinTeam()), ...WITH_KEYWORDS };
  await annas.getByRole("link", { name: "Unsubscribe" }).click();
  assert.ok((await annas.locator(".composer .field option:checked").innerText()).includes(team));
  await button(annas, "Discard").click();

  // The server holds the reply for an hour, so that undo is never too late.
  await annas.route("**/jmap/api", (route) =>
    route.continue({
      postData:
        route
          .request()
          .postData()
          ?.replace(/"HOLDFOR":"\d+"/, '"HOLDFOR":"3600"') ?? "",
    }),
  );
  await annas.locator(".answers").getByRole("button", { name: "Reply", exact: true }).click();
  await button(annas, "Send").click();
  await expectMail(anna, "Catalogue", ["Inbox: Catalogue $answered $seen", "Sent: Re: Catalogue $seen"], shared);
  await button(annas, "Undo").click();
  await notice(annas, "Undone");
  await expectMail(anna, "Catalogue", ["Inbox: Catalogue $seen"], shared);
  await expectMail(anna, "Catalogue", ["Drafts: Re: Catalogue"]);

  cluster.command("account", "team", "remove", team, anna.user);
  await notice(annas, `You no longer have access to ${team}.`);
  await button(annas, "Send").click();
  await annas.locator(".composer").getByText("Not sent: You may not send from this address.").waitFor();
  await expectMail(anna, "Catalogue", ["Drafts: Re: Catalogue"]);
});

test("sharing: one search pages through own and team mail, and acts on the right account", { skip }, async () => {
  const shared = await joinTeam();
  // Both accounts have more than a page. Every third message is the team's.
  const subjects = Array.from({ length: 130 }, (_, number) => `Reunión ${number + 100}`);
  for (const account of [{}, shared]) {
    const { list } = await cluster.call<{ list: Mailbox[] }>(anna, "Mailbox/get", { ids: null, ...account });
    const mailboxIds = { [list.find(({ role }) => role === "inbox")?.id ?? ""]: true };
    const emails = subjects.map((subject, at) => {
      const from = [{ name: "Mei", email: at === 2 ? anna.user : team }];
      return [
        `e${at}`,
        { subject, from, mailboxIds, receivedAt: `${2020 - Math.floor(at / 9)}-0${9 - (at % 9)}-01T00:00:00Z` },
      ];
    });
    const create = Object.fromEntries(emails.filter((_, at) => (at % 3 === 1) === (account === shared)));
    await cluster.call(anna, "Email/set", { create, ...account });
  }
  const page = await signIn(anna);
  await folder(page, team, "Inbox").waitFor();
  const search = async (text: string) => {
    await page.getByRole("searchbox").fill(text);
    await page.keyboard.press("Enter");
  };
  const listed = () => page.locator(".row-subject").allTextContents();
  await search("reunión");
  await expectSoon(async () => (await listed()).slice(0, 6), subjects.slice(0, 6));
  await row(page, "Reunión 101").getByText("info · Inbox").waitFor();
  for (const name of subjects.slice(0, 3)) {
    await page.keyboard.press("j");
    await page.getByRole("heading", { name, exact: true }).waitFor();
  }
  await row(page, "Reunión 104").hover();
  await page.getByLabel("Select: Reunión 104").check();
  await row(page, "Reunión 103").click();
  await notice(page, "one account at a time");
  await page.keyboard.press("e");
  await expectMail(anna, "104", ["Archive: Reunión 104"], shared);
  await expectMail(anna, "103", ["Inbox: Reunión 103"]);
  await expectSoon(async () => {
    await page.locator(".list-scroller").evaluate((list) => list.scrollTo(0, list.scrollHeight));
    return (await listed()).slice(-6);
  }, subjects.slice(-6));
  await page.getByText("130 conversations").waitFor();

  await search("reunion 102");
  await expectSoon(listed, ["Reunión 102"]);
  await search("reunir mañana");
  await page.getByText("No results").waitFor();
  await search("from:me reunión");
  await expectSoon(listed, ["Reunión 102"]);
  await cluster.addMessage(anna, "inbox", { subject: "Reunión today", from: [{ email: anna.user }] });
  await expectSoon(listed, ["Reunión today", "Reunión 102"]);

  await page.route("**/jmap/api", (route) => {
    const [[name, { accountId }, id]] = route.request().postDataJSON().methodCalls;
    if (name !== "Email/query" || accountId !== shared.accountId) return route.continue();
    return route.fulfill({ json: { methodResponses: [["error", { type: "unsupportedFilter" }, id]] } });
  });
  await search("today");
  await page.getByText(`Results from ${team} could not be loaded.`).waitFor();
  await expectSoon(listed, ["Reunión today"]);
  await button(page, "Clear search").click();
  await page.waitForURL("**/#/inbox");
  await page.close();
});
