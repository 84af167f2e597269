/** Team mailboxes and shared folders, in Chromium against the real server. The tests build on each other. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { sleep } from "../../src/jmap/http.ts";
import type { Email, Identity, Mailbox, SetResponse } from "../../src/jmap/types.ts";
import { launchChromium } from "../server/chromium.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { listenInFront } from "../server/front.ts";
import { expectAccessible } from "./accessibility.ts";
import { fillSignIn } from "./everyday-tasks.ts";

const program = process.env.MAILROOK_BIN;
const skip = !program && "MAILROOK_BIN names no program";

const TIMEOUT_MS = 60_000;

let cluster: Cluster;
let anna: Account;
let ben: Account;
let team: string;
let front: Server;
let browser: Browser;
let annas: Page;
let bens: Page;

async function signIn(account: Account): Promise<Page> {
  const page = await browser.newPage({ locale: "en-GB", viewport: { width: 1300, height: 900 } });
  page.setDefaultTimeout(TIMEOUT_MS);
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

/** Waits until the account's messages with `word` in the subject are exactly those described. */
async function expectMail(account: Account, word: string, expected: string[], more = (_: Email) => ""): Promise<void> {
  let found: string[] = [];
  for (const deadline = Date.now() + TIMEOUT_MS; Date.now() < deadline; await sleep(100)) {
    const mailboxes = await cluster.call<{ list: Mailbox[] }>(account, "Mailbox/get", { ids: null });
    const { ids } = await cluster.call<{ ids: string[] }>(account, "Email/query", {});
    const { list } = await cluster.call<{ list: Email[] }>(account, "Email/get", { ids });
    const describe = (email: Email) =>
      mailboxes.list.flatMap(({ id, name }) => (id in email.mailboxIds ? name + more(email) : []));
    found = list
      .filter(({ subject }) => subject?.includes(word))
      .flatMap(describe)
      .sort();
    if (`${found}` === `${expected}`) break;
  }
  assert.deepEqual(found, expected);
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
  await expectMail(anna, "Private", ["Inbox unread"], ({ keywords }) => (keywords.$seen ? "" : " unread"));
});

test("sharing: a reply is from the team, and marks the team's message", { skip }, async () => {
  await folder(annas, team, "Inbox").click();
  await open(annas, "Order");
  await toolbar(annas).getByRole("button", { name: "Reply", exact: true }).click();
  await button(annas, "Send").click();
  await annas.getByRole("img", { name: "Answered" }).waitFor();
  await expectMail(anna, "Re: Order", [`Sent ${team}`], ({ from }) => ` ${from?.[0]?.email}`);
  await toolbar(annas).getByRole("button", { name: "Archive" }).click();
  await folder(annas, team, "Archive").click();
  await open(annas, "Order");
});

test("sharing: a revocation removes the mail, and leaves the draft with its file", { skip }, async () => {
  await toolbar(annas).getByRole("button", { name: "Forward" }).click();
  await annas.locator(".composer").getByText("order.txt").waitFor();
  const link = annas.url();
  cluster.command("account", "team", "remove", team, anna.user);
  await notice(annas, `You no longer have access to ${team}.`);
  await row(annas, "Private").waitFor();
  assert.equal(await annas.locator(".shared, .conversation").count(), 0);
  await annas.getByLabel("Subject").fill("Fwd: Order of chairs");
  await expectMail(anna, "of chairs", ["Drafts order.txt"], ({ attachments }) => ` ${attachments[0]?.name}`);
  await annas.locator(".composer").getByRole("button", { name: "Close" }).click();
  const cached = await annas.evaluate(() => Object.keys(localStorage).filter((key) => key.includes("mailboxes")));
  assert.equal(cached.length, 1);

  await annas.goto(link);
  await notice(annas, "You no longer have access to that folder.");
  assert.equal(await annas.locator(".conversation").count(), 0);
});

test("sharing: a folder that is shared for reading offers only to copy", { skip }, async () => {
  await cluster.addMessage(anna, "archive", { subject: "Budget" });
  await annas.getByRole("link", { name: "Archive" }).click();
  await button(annas, "More").click();
  await button(annas, "Share…").click();
  await annas.getByRole("textbox", { name: "Share with" }).fill("nobody-at-all");
  await annas.getByText("Nobody found.").waitFor();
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
  assert.deepEqual(labels, ["Copy to…", "Mark as unread", "Reply", "Forward"]);
  await bens.keyboard.press("#");
  await notice(bens, "You cannot do that in this shared folder.");
  await pick(bens, "Copy to…", "Inbox");
  await notice(bens, "Copied to Inbox");
  await expectMail(ben, "Budget", ["Inbox"]);
  await expectMail(anna, "Budget", ["Archive"]);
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
  await expectMail(anna, "Contract", ["Archive"]);

  // The message has a new id now, which the list may not show yet.
  await bens.reload();
  await open(bens, "Contract");
  await toolbar(bens).getByRole("button", { name: "Delete" }).click();
  await notice(bens, "Moved to your own trash");
  await expectMail(ben, "Contract", ["Trash"]);
  await expectMail(anna, "Contract", []);

  await cluster.addMessage(anna, "archive", { subject: "Lease" });
  cluster.command("account", "quota", ben.user, "--messages", "1");
  await open(bens, "Lease");
  await pick(bens, "Move to…", "Inbox");
  await notice(bens, "That account is full. Messages that stay where they are: 1");
  await expectMail(anna, "Lease", ["Archive"]);
});

test("sharing: the owner ends a share", { skip }, async () => {
  const told = notice(bens, `You no longer have access to ${anna.user}.`);
  await annas.getByRole("list", { name: "Who has access" }).getByRole("button", { name: "Remove" }).click();
  await annas.getByText("You have not shared this folder.").waitFor();
  assert.equal(await annas.locator(".shared-mark").count(), 0);
  await told;
  assert.equal((await bens.locator(".shared").count()) + (await row(bens, "Lease").count()), 0);
});
