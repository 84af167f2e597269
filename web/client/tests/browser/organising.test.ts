/** Sorting, labels, moved folders and suggested senders, against the real server. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import type { Email, Id, Identity, Mailbox, SetResponse } from "../../src/jmap/types.ts";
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
