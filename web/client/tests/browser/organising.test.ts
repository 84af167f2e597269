/** Sorting, labels, folders, single messages, templates and suggested senders, against the real server. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import type { Email, Id, Identity, Mailbox, SetResponse } from "../../src/jmap/types.ts";
import type { LabelDefinition } from "../../src/mail/labels.ts";
import { generateScript, type Rule } from "../../src/mail/rule-script.ts";
import { launchChromium } from "../server/chromium.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { listenInFront } from "../server/front.ts";
import { expectAccessible } from "./accessibility.ts";
import { fillSignIn } from "./everyday-tasks.ts";
import { expectSoon, mailOf } from "./server-state.ts";

const program = process.env.MAILROOK_BIN;
const skip = !program && "MAILROOK_BIN names no program";

/** Whole pages, so that one more message begins a new page. */
const NOTES = 160;

let cluster: Cluster;
let anna: Account;
let ben: Account;
let mailboxes: Mailbox[];
let front: Server;
let browser: Browser;
let page: Page;

const inRole = (role: string) => ({ [mailboxes.find((mailbox) => mailbox.role === role)?.id ?? ""]: true });
const button = (name: string) => page.getByRole("button", { name, exact: true });
const link = (name: string) => page.locator(".folders").getByRole("link", { name });
const row = (position: number) => page.locator(`.row[aria-posinset="${position}"]`);
const expectRow = (position: number, text: string) => row(position).getByText(text).waitFor();
const scrollToEnd = () => page.locator(".list-scroller").evaluate((list) => list.scrollTo(0, list.scrollHeight));

/** Dates, subjects, senders and sizes each have another order. */
function note(number: number) {
  return {
    mailboxIds: inRole("inbox"),
    receivedAt: new Date(Date.UTC(2025, 0, 1 + number)).toISOString().replace(".000", ""),
    messageId: [`${number}@a.example`],
    subject: `Note ${100 + ((number + 50) % NOTES)}`,
    from: [{ name: `Writer${100 + ((number + 20) % NOTES)}`, email: `w${number}@a.example` }],
    textBody: [{ partId: "1" }],
    bodyValues: { 1: { value: "Text.\n".repeat(number === 7 ? 2_000 : 1) } },
  };
}

async function create(type: string, object: object, account = anna): Promise<Id> {
  const response = await cluster.call<SetResponse<{ id: Id }>>(account, `${type}/set`, { create: { object } });
  assert.ok(response.created?.object, JSON.stringify(response));
  return response.created.object.id;
}

async function sort(order: string): Promise<void> {
  await button("Sort").click();
  await button(order).click();
}

before(async () => {
  if (!program) return;
  cluster = await Cluster.start(program, { backs: 1, fronts: 0 }, 2);
  [anna, ben] = cluster.accounts as [Account, Account];
  mailboxes = (await cluster.call<{ list: Mailbox[] }>(anna, "Mailbox/get", { ids: null })).list;
  const notes = Array.from({ length: NOTES }, (_, number) => [`n${number}`, note(number)]);
  await cluster.call(anna, "Email/set", { create: Object.fromEntries(notes) });
  front = listenInFront(new URL(cluster.address), 0);
  await once(front, "listening");
  browser = await launchChromium();
  page = await browser.newPage({ locale: "en-GB", serviceWorkers: "block" });
  await fillSignIn(page, `http://localhost:${(front.address() as AddressInfo).port}/`, anna);
  await page.keyboard.press("Enter");
  await row(1).waitFor();
});

after(async () => {
  await browser?.close();
  front?.close();
  front?.closeAllConnections();
  await cluster?.stop();
});

test("a sorted list keeps its order across pages, ranges, new mail and a reload", { skip }, async () => {
  await sort("Subject");
  await expectRow(1, "Note 100");
  await row(2).getByRole("checkbox").click();
  await scrollToEnd();
  await expectRow(NOTES, "Note 259");
  await row(NOTES - 1)
    .getByRole("checkbox")
    .click({ modifiers: ["Shift"] });
  await page.getByText(`${NOTES - 2} selected`).waitFor();
  await button("Mark as read").click();
  const unread = async () => (await mailOf(cluster, anna)).filter((line) => !line.includes("$seen"));
  await expectSoon(unread, ["Inbox: Note 100", "Inbox: Note 259"]);
  await page.reload();
  await expectRow(1, "Note 100");

  await sort("Oldest first");
  await expectRow(1, "Note 150");
  await scrollToEnd();
  await expectRow(NOTES, "Note 149");
  await create("Email", { ...note(NOTES), subject: "Latest" });
  await expectRow(NOTES + 1, "Latest");

  await sort("Largest first");
  await expectRow(1, "Note 157");
  await expectRow(1, " kB");
  await sort("Sender");
  await expectRow(1, "Writer100");
  const reply = { subject: "Re: Note 150", references: ["0@a.example"], from: [{ name: "Abe", email: "z@a.example" }] };
  await create("Email", { ...note(NOTES + 1), ...reply });
  await expectRow(1, "Abe, Writer120");

  for (const [number, name] of ["Ida", "Zoe"].entries()) {
    const to = [{ name, email: "to@a.example" }];
    await create("Email", {
      ...note(300 - number),
      receivedAt: note(number).receivedAt,
      mailboxIds: inRole("sent"),
      to,
    });
  }
  await link("Sent").click();
  await expectRow(1, "Ida");
  await button("Sort").click();
  assert.equal(await button("Recipient").getAttribute("aria-pressed"), "true");
  await expectAccessible(page, ".list-head");
  await button("Newest first").click();
  await expectRow(1, "Zoe");

  await page.getByRole("searchbox").fill("in:inbox");
  await page.keyboard.press("Enter");
  await sort("Largest first");
  await expectRow(1, "Note 157");
});

test("labels of mail that is not loaded come and go in the side bar and the menu", { skip }, async () => {
  await link("Inbox").click();
  const keywords = { "b=c3=bcro": true, $forwarded: true, NonJunk: true };
  const id = await create("Email", { subject: "Lease", mailboxIds: inRole("archive"), keywords });
  await create("Email", { subject: "Receipt", mailboxIds: inRole("trash"), keywords: { Tax: true } });
  const labels = () => page.getByRole("list", { name: "Labels" }).getByRole("link").allTextContents();
  await expectSoon(labels, ["büro", "tax"]);
  await expectAccessible(page, ".folders");
  await row(1).getByRole("checkbox").click();
  await button("Labels").click();
  await page.getByRole("checkbox", { name: "büro" }).waitFor();
  await button("Cancel").click();
  await link("büro").click();
  await expectRow(1, "Lease");
  await page.getByRole("heading", { name: "büro", exact: true }).waitFor();
  await link("tax").click();
  await expectRow(1, "Receipt");
  await cluster.call(anna, "Email/set", { update: { [id]: { keywords: {} } } });
  await expectSoon(labels, ["tax"]);
});

test("a folder is moved by keyboard, and rules and saved searches follow its subfolder", { skip }, async () => {
  const folder = (name: string, parentId: Id | null = null) => create("Mailbox", { name, parentId });
  const mailboxId = await folder("Spain", await folder("Travel", await folder("Home")));
  await folder("Travel", await folder("Work"));
  const actions: Rule["actions"] = [{ type: "move", mailboxId, path: "Home/Travel/Spain" }];
  const rule: Rule = { id: "r", name: "Trips", isEnabled: true, match: "all", conditions: [], actions, stop: false };
  const { blobId } = await cluster.upload(anna, generateScript({ include: null, rules: [rule] }));
  await cluster.call(anna, "SieveScript/set", {
    create: { s: { name: "rules", blobId } },
    onSuccessActivateScript: "#s",
  });
  await link("Work").waitFor();
  await page.getByRole("searchbox").fill("in:home/travel/spain");
  await page.keyboard.press("Enter");
  await button("Save search").click();
  await page.getByRole("dialog").getByLabel("Name").fill("Holiday");
  await page.keyboard.press("Enter");
  await link("Holiday").waitFor();

  await link("Travel").first().press("Enter");
  await button("More").press("Enter");
  await button("Move folder").press("Enter");
  await expectAccessible(page, "dialog[open]");
  assert.deepEqual((await page.getByRole("option").allTextContents()).slice(-3), ["Home", "Work", "Work / Travel"]);
  for (const key of ["ArrowDown", "Tab", "Enter"]) await page.keyboard.press(key);
  await page.getByRole("alert").getByText("There is already a folder “Travel” there.").waitFor();
  for (const key of ["Home", "Tab", "Enter"]) await page.keyboard.press(key);
  await expectSoon(() => link("Holiday").getAttribute("title"), 'in:"Travel/Spain"');

  const { list } = await cluster.call<{ list: Identity[] }>(ben, "Identity/get", { ids: null });
  const { id } = await cluster.importMessage(ben, `From: ${ben.user}\nTo: ${anna.user}\nSubject: Hotel\n\nBooked.\n`);
  await create("EmailSubmission", { identityId: list[0]?.id, emailId: id }, ben);
  await link("Holiday").click();
  await expectRow(1, "Hotel");
});

test("a folder is collapsed by keyboard, stays so, and still shows its unread mail", { skip }, async () => {
  const parentId = await create("Mailbox", { name: "Projects" });
  await create("Email", { mailboxIds: { [await create("Mailbox", { name: "10 Phase", parentId })]: true } });
  await create("Mailbox", { name: "2 Phase", parentId });
  const focused = () => page.locator(":focus").textContent();
  await link("2 Phase").waitFor();
  await button("Skip to messages").press("Enter");
  await page.locator(".row a:focus").waitFor();
  await button("Compose").press("Tab");
  await page.keyboard.press("Tab");
  assert.equal(await focused(), "New folder");
  await link("Projects").press("ArrowDown");
  assert.equal(await focused(), "2 Phase");
  for (const key of ["Enter", "ArrowLeft", "ArrowLeft"]) await page.keyboard.press(key);
  await page.reload();
  const texts = () => page.locator(".folders a", { hasText: /Projects|Phase/ }).allTextContents();
  await expectSoon(texts, ["Projects1", "2 Phase"]);
  await button("Subfolders of Projects").click();
  await expectSoon(texts, ["Projects", "2 Phase", "10 Phase1"]);
});

test("one message of a conversation is starred, marked unread, moved and deleted", { skip }, async () => {
  for (const [number, role] of ["inbox", "sent", "inbox"].entries()) {
    const thread = { subject: "Re: Offer", references: ["offer@a.example"], keywords: { $seen: true } };
    await create("Email", {
      ...note(400 + number),
      ...thread,
      mailboxIds: inRole(role),
      to: [{ email: `${number}@a.example` }],
    });
  }
  const details = ({ to, keywords }: Email) => [to?.[0]?.email[0] ?? "", ...Object.keys(keywords).sort()];
  const state = async () =>
    (await mailOf(cluster, anna, { subject: "Offer", details })).join().replaceAll(" Re: Offer", "");
  const run = async (position: number, command: string) => {
    const message = page.locator(".message").nth(position);
    if (await message.locator("[data-folds][aria-expanded=false]").count()) await message.click();
    await message.getByRole("button", { name: "Actions for this message" }).click();
    await message.getByRole("button", { name: command, exact: true }).click();
  };
  await link("Inbox").click();
  await page.locator(".row a", { hasText: "Offer" }).click();
  await page.locator(".answers").waitFor();
  await run(0, "Star");
  await run(1, "Move to…");
  await page.getByRole("option", { name: "Inbox" }).click();
  await run(1, "Mark as unread");
  await run(2, "Delete this message");
  await expectSoon(state, "Inbox: 0 $flagged $seen,Inbox: 1,Trash: 2 $seen");
  assert.equal(await page.locator(".message").count(), 2);
  await button("Undo").click();
  await expectSoon(state, "Inbox: 0 $flagged $seen,Inbox: 1,Inbox: 2 $seen");
});

test("a template is inserted at the caret of a reply, with its files and without its signature", { skip }, async () => {
  const picture = "data:image/gif;base64,R0lGODlhAQABAIAAAAAAAP///yH5BAEAAAAALAAAAAABAAEAAAIBRAA7";
  const { blobId } = await cluster.upload(anna, "Prices");
  await create("Email", {
    mailboxIds: { [await create("Mailbox", { name: "Templates" })]: true },
    subject: "Price list",
    to: [{ email: "other@a.example" }],
    htmlBody: [{ partId: "1", type: "text/html" }],
    bodyValues: { 1: { value: `<div>our prices<img src="${picture}"></div><div data-signature>Old signature</div>` } },
    attachments: [{ blobId, name: "prices.txt", type: "text/plain", disposition: "attachment" }],
  });
  const insert = async () => {
    await button("Insert template").click();
    await page.getByRole("dialog").getByRole("button", { name: "Price list" }).click();
    await page.getByRole("dialog").waitFor({ state: "detached" });
  };
  await page.locator(".answers").getByText("Reply", { exact: true }).click();
  await button("Show quoted text").waitFor();
  await page.keyboard.type("[]");
  await page.keyboard.press("ArrowLeft");
  await insert();
  const details = ({ to, attachments, preview }: Email) => [
    `${to?.[0]?.email} ${attachments.map(({ name }) => name).sort()}`,
    preview.slice(0, 11),
  ];
  const drafts = async () =>
    (await mailOf(cluster, anna, { subject: "Offer", details })).filter((line) => line.startsWith("Drafts"));
  assert.match(await page.locator(".editor").innerText(), /^\[our prices\]\s*$/);
  await page.keyboard.press("Escape");
  await expectSoon(drafts, ["Drafts: Re: Offer w402@a.example image.gif,prices.txt [our prices"]);

  await button("Compose").click();
  await button("Plain text").click();
  await page.locator("textarea.editor").fill("[]");
  await page.keyboard.press("ArrowLeft");
  await insert();
  assert.match(await page.locator("textarea.editor").inputValue(), /^\[our prices[^\n]*\]$/);
  assert.equal(await page.locator(".composer .attachments .file").count(), 2);
  await button("Plain text").click();
  await button("Discard").click();
});

test("a rule's label is renamed without changing mail, and deleted with what uses it", { skip }, async () => {
  await button("Rules & out of office").click();
  await button("New rule").click();
  await page.getByLabel("Value").fill(ben.user);
  await page.getByLabel("Action", { exact: true }).selectOption("Add label");
  await button("New label").click();
  await page.getByLabel("Name", { exact: true }).fill("Old");
  await button("Create").click();
  await page.getByRole("dialog").getByRole("button", { name: "Save", exact: true }).click();
  await page.getByText("Add label Old").waitFor();
  const { list } = await cluster.call<{ list: Identity[] }>(ben, "Identity/get", { ids: null });
  const { id } = await cluster.importMessage(ben, `From: ${ben.user}\nTo: ${anna.user}\nSubject: Leave\n\nMonday.\n`);
  await create("EmailSubmission", { identityId: list[0]?.id, emailId: id }, ben);
  await create("SavedSearch", { name: "Only", query: "label:old" });
  await create("SavedSearch", { name: "Mixed", query: "label:old Monday" });
  await page.reload();
  await link("Mixed").waitFor();
  await link("Old").click();
  await expectRow(1, "Leave");

  await button("More").click();
  await button("Edit label").click();
  await page.getByLabel("Name").fill("HR");
  await page.getByRole("radio", { name: "Red" }).check();
  await expectAccessible(page, "dialog[open]");
  await button("Save").click();
  await row(1).locator("[data-colour=red]", { hasText: "HR" }).waitFor();
  await expectSoon(() => link("Mixed").getAttribute("title"), 'label:"HR" Monday');
  const leave = async () => (await mailOf(cluster, anna, { subject: "Leave" })).map((line) => line.split(": ")[1]);
  assert.deepEqual(await leave(), ["Leave =6fld"]);
  const names = async (type: string) =>
    (await cluster.call<{ list: { name: string }[] }>(anna, `${type}/get`, { ids: null })).list
      .map(({ name }) => name)
      .sort();
  assert.deepEqual(await names("Label"), ["HR"]);

  await button("More").click();
  await button("Delete label").click();
  await page.getByText(/rules will stop.*removed with it: Only\..*results change: Mixed\./).waitFor();
  await button("Delete label").click();
  await expectSoon(() => names("Label"), []);
  assert.deepEqual([await leave(), await names("SavedSearch")], [["Leave"], ["Holiday", "Mixed"]]);
  assert.deepEqual(await page.locator(".side-labels a").allTextContents(), ["tax"]);
  await button("Rules & out of office").click();
  await page.getByText(": Skip later rules if this one matches").waitFor();
  assert.equal(await page.getByLabel(`Enable ${ben.user}`).isChecked(), true);
});

test("another program's encoded label is renamed, and its reply without a prefix is folded", { skip }, async () => {
  const value = "Gern.\n\nVon: Anna\nGesendet: Montag\nAn: Ben\nBetreff: Angebot\n\nEins\nZwei\nDrei\n";
  await create("Email", {
    mailboxIds: inRole("archive"),
    subject: "Angebot",
    inReplyTo: ["offer@a.example"],
    keywords: { "B&APw-ro": true },
    textBody: [{ partId: "1" }],
    bodyValues: { 1: { value } },
  });
  await page.goto(new URL(page.url()).origin);
  await link("büro").click();
  await expectRow(1, "Gern");
  await button("More").click();
  await button("Edit label").click();
  await page.getByLabel("Name").fill("Kontor");
  await button("Save").click();
  const stored = async () =>
    (await cluster.call<{ list: LabelDefinition[] }>(anna, "Label/get", { ids: null })).list.map(
      ({ keyword, name }) => `${keyword} ${name}`,
    );
  await expectSoon(stored, ["b&apw-ro Kontor"]);
  await page.reload();
  await link("Kontor").click();
  await row(1).getByText("Gern").click();
  await page.locator(".quote-fold").waitFor();
});

test("only authenticated people outside Junk are suggested, last and without their names", { skip }, async () => {
  const received = "Received: from out.b.example\n\tby mx.test with ESMTPS id 1; Mon, 1 Sep 2025 10:00:00 +0000\n";
  const results = (dmarc: string) => `Authentication-Results: mx.test; dmarc=${dmarc} header.from=b.example\n`;
  const receive = (from: string, fields = "", dmarc = "pass") =>
    cluster.importMessage(anna, `${received}${results(dmarc)}${fields}From: ${from}\nSubject: Hello\n\nText\n`);
  const junk = ({ id }: Email) => cluster.call(anna, "Email/set", { update: { [id]: { mailboxIds: inRole("junk") } } });
  await cluster.addMessage(anna, "sent", { to: [{ name: "Maria Lenz", email: "lenz@a.example" }] });
  await receive("Maria Ortiz <mo@b.example>");
  await receive("Maria Lenz <double@b.example>");
  await receive("Maria Forged <forged@b.example>", received + results("pass"), "none");
  await receive("Maria Shop <no-reply@b.example>");
  await receive("Maria News <offers@b.example>", "List-Unsubscribe: <mailto:leave@b.example>\n");
  await receive("Maria Robot <robot@b.example>", "Auto-Submitted: auto-generated\n");
  await junk(await receive("Maria Spam <spam@b.example>"));
  await page.reload();
  await link("Inbox").click();
  await button("Compose").click();
  const to = page.getByRole("combobox", { name: "To", exact: true });
  const offers = () => page.locator(".offers [role=option]").allTextContents();
  await to.fill("maria");
  await expectSoon(offers, ["Maria Lenzlenz@a.example", "mo@b.example"]);
  await to.fill("ortiz");
  await expectSoon(offers, ["mo@b.example"]);
  assert.equal(await page.locator(".offers [aria-selected=true]").count(), 0);
  for (const key of ["ArrowDown", "Enter"]) await to.press(key);
  await page.locator(".chip", { hasText: "mo@b.example" }).waitFor();
});
