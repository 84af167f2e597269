/** Out of office, forwarding and rules: set up in Chromium, and checked on mail that the real server delivers. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { sleep } from "../../src/jmap/http.ts";
import type { Email, Identity, Mailbox, SetResponse } from "../../src/jmap/types.ts";
import { type Action, generateScript, type Rule } from "../../src/mail/rule-script.ts";
import { launchChromium } from "../server/chromium.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { listenInFront } from "../server/front.ts";
import { expectAccessible } from "./accessibility.ts";
import { fillSignIn } from "./everyday-tasks.ts";

const program = process.env.MAILROOK_BIN;
const skip = !program && "MAILROOK_BIN names no program";

const TIMEOUT_MS = 30_000;

let cluster: Cluster;
let anna: Account;
let ben: Account;
let clara: Account;
let front: Server;
let browser: Browser;
let page: Page;

before(async () => {
  if (!program) return;
  [cluster, browser] = await Promise.all([Cluster.start(program, { backs: 1, fronts: 0 }, 3), launchChromium()]);
  [anna, ben, clara] = cluster.accounts as [Account, Account, Account];
  front = listenInFront(new URL(cluster.address), 0);
  await once(front, "listening");
  page = await browser.newPage({ locale: "en-GB", timezoneId: "Asia/Kolkata", viewport: { width: 1300, height: 900 } });
  page.setDefaultTimeout(TIMEOUT_MS);
  await fillSignIn(page, `http://localhost:${(front.address() as AddressInfo).port}/`, anna);
  await page.keyboard.press("Enter");
  await page.getByText("Your inbox is empty").waitFor();
});

after(async () => {
  await browser?.close();
  front?.close();
  front?.closeAllConnections();
  await cluster?.stop();
});

const button = (name: string) => page.getByRole("button", { name, exact: true });
const openFolder = (name: string) => page.getByRole("link", { name }).click();

/** Saves the one form that is being edited. */
async function save(): Promise<void> {
  await button("Save").click();
  await button("Save").waitFor({ state: "detached" });
}

/** Ben sends Anna a message, and keeps no copy. */
async function send(subject: string): Promise<void> {
  const { list } = await cluster.call<{ list: Identity[] }>(ben, "Identity/get", { ids: null });
  await cluster.addMessage(ben, "drafts", { subject, from: [{ email: ben.user }], to: [{ email: anna.user }] });
  const { ids } = await cluster.call<{ ids: string[] }>(ben, "Email/query", { filter: { from: ben.user } });
  const args = { create: { sent: { identityId: list[0]?.id, emailId: ids[0] } }, onSuccessDestroyEmail: ["#sent"] };
  assert.ok((await cluster.call<SetResponse<object>>(ben, "EmailSubmission/set", args)).created);
}

/** Waits until the account's messages whose subject contains `word` are exactly these. */
async function expectMail(account: Account, word: string, expected: string[]): Promise<void> {
  let found: string[] = [];
  for (const deadline = Date.now() + TIMEOUT_MS; Date.now() < deadline; await sleep(100)) {
    const mailboxes = await cluster.call<{ list: Mailbox[] }>(account, "Mailbox/get", { ids: null });
    const { ids } = await cluster.call<{ ids: string[] }>(account, "Email/query", {});
    const { list } = await cluster.call<{ list: Email[] }>(account, "Email/get", { ids });
    const describe = ({ subject, mailboxIds, keywords }: Email) =>
      mailboxes.list.flatMap(({ id, name }) =>
        id in mailboxIds ? `${name}: ${subject}${keywords.$flagged ? " ★" : ""}` : [],
      );
    found = list
      .filter(({ subject }) => subject?.includes(word))
      .flatMap(describe)
      .sort();
    if (`${found}` === `${expected}`) break;
  }
  assert.deepEqual(found, expected);
}

/** Calls a method in Anna's session, as another program would. */
function callAsOtherProgram(name: string, args: object): Promise<Record<string, unknown>> {
  const call = async ([name, args]: [string, object]) => {
    const headers = { "X-Mailrook": "1", "Content-Type": "application/json" };
    const { capabilities, accounts } = await (await fetch("/jmap/session", { headers })).json();
    const methodCalls = [[name, { accountId: Object.keys(accounts)[0], ...args }, "c"]];
    const body = JSON.stringify({ using: Object.keys(capabilities), methodCalls });
    return (await (await fetch("/jmap/api", { method: "POST", headers, body })).json()).methodResponses[0][1];
  };
  return page.evaluate(call, [name, args] as [string, object]);
}

test("filters: out of office replies and forwarding act on delivered mail", { skip }, async () => {
  await button("Rules & out of office").click();
  await page.getByLabel("Send automatic replies").check();
  await page.getByLabel("First day").fill("2020-01-02");
  await page.getByLabel("Last day").fill("2020-01-03");
  await page.getByLabel("Subject").fill("Away in Zürich");
  await page.getByRole("textbox", { name: "Text" }).fill("Back soon.");
  await button("Save").click();
  await page.getByText("The last day is in the past").waitFor();
  await page.getByLabel("Last day").fill("2099-01-03");
  await save();
  const { list } = await callAsOtherProgram("VacationResponse/get", { properties: ["fromDate", "toDate"] });
  assert.deepEqual(list, [{ id: "singleton", fromDate: "2020-01-01T18:30:00Z", toDate: "2099-01-03T18:30:00Z" }]);
  await page.getByLabel("Forward all incoming mail").check();
  await page.getByLabel("Addresses").fill(clara.user);
  await save();
  await page.getByLabel("Send automatic replies").uncheck();
  await page.getByText("Automatic replies stay on until you save.").waitFor();
  await expectAccessible(page, ".settings");
  for (const leave of [() => openFolder("Inbox"), () => page.evaluate(() => history.back())]) {
    await leave();
    await page.getByRole("dialog", { name: "Discard changes" }).getByRole("button", { name: "Cancel" }).click();
    await page.waitForFunction(() => location.hash === "#/filters");
  }
  await button("Cancel").click();

  await send("Lunch");
  await expectMail(ben, "Away", ["Inbox: Away in Zürich"]);
  await expectMail(clara, "Lunch", ["Inbox: Lunch"]);
  await expectMail(anna, "Lunch", ["Inbox: Lunch"]);

  await openFolder("Inbox");
  await page.getByText("Out-of-office replies are on until 3 Jan 2099.").waitFor();
  await button("Turn off").click();
  await button("Turn off").waitFor({ state: "detached" });
});

test("filters: a rule made from a message files old and new mail, and follows its folder", { skip }, async () => {
  const tricky = String.raw`Bill "5*\"`;
  await cluster.call(anna, "Mailbox/set", { create: { made: { name: 'Büro "A"', parentId: null } } });
  await cluster.addMessage(anna, "inbox", { subject: `${tricky} old`, from: [{ email: ben.user }] });
  await cluster.addMessage(anna, "inbox", { subject: 'Bill "55\\" other', from: [{ email: ben.user }] });
  await openFolder("Inbox");
  await page.getByText(`${tricky} old`).click();
  await button("Actions for this message").click();
  await button("Filter messages like this").click();
  assert.equal(await page.getByLabel("Value").inputValue(), ben.user);
  await button("Add condition").click();
  const second = page.getByRole("group", { name: "Condition 2" });
  await second.getByLabel("Field").selectOption("Subject");
  await second.getByLabel("Comparison").selectOption("starts with");
  await second.getByLabel("Value").fill(tricky);
  await page.getByLabel("Folder", { exact: true }).selectOption('Büro "A"');
  await expectAccessible(page, "dialog");
  await button("Save and apply…").click();
  await button("Apply now").click();
  await page.getByText("Moved or copied: 1. Marked: 0.").waitFor();
  await button("Done").click();

  await openFolder("Büro");
  await button("More").click();
  const rewritten = page.waitForResponse((response) => /SieveScript\/set/.test(response.request().postData() ?? ""));
  await button("Rename").click();
  await page.getByLabel("Folder name").fill("Office");
  await button("Save").click();
  await rewritten;
  await send(`${tricky} new`);
  await expectMail(anna, "Bill", ['Inbox: Bill "55\\" other', `Office: ${tricky} new`, `Office: ${tricky} old`]);
});

test("filters: another program's script is shown, and runs together with the rules", { skip }, async () => {
  const script = 'require ["fileinto", "copy"];\r\nif header :contains "subject" "Both" { fileinto :copy "Junk"; }\r\n';
  const { blobId } = await cluster.upload(anna, script);
  await callAsOtherProgram("SieveScript/set", {
    create: { s: { name: "other", blobId } },
    onSuccessActivateScript: "#s",
  });
  await button("Rules & out of office").click();
  await page.getByText("Show the script").click();
  assert.equal(await page.getByLabel("other", { exact: true }).inputValue(), script.replaceAll("\r", ""));
  await button("New rule").click();
  await page.getByLabel("Value").fill(ben.user);
  await page.getByLabel("Action", { exact: true }).selectOption("Star");
  await save();
  await page.getByText("your rules are not running").waitFor();
  await page.emulateMedia({ colorScheme: "dark" });
  await expectAccessible(page, ".settings-group:has(.rules)");
  await button("Run both").click();
  await page.getByText("runs first, and then your rules").waitFor();
  await send("Both");
  await expectMail(anna, "Both", ["Inbox: Both ★", "Junk: Both ★"]);
});

test("filters: the first matching rule moves a message, and later ones still mark it", { skip }, async () => {
  const subject = `Costs \${matched}`;
  const rule = (id: string, action: Action, stop = false): Rule => {
    const conditions: Rule["conditions"] = [{ field: "subject", header: "", operator: "is", value: subject }];
    return { id, name: id, isEnabled: true, match: "all", conditions, actions: [action], stop };
  };
  const rules = [
    rule("a", { type: "move", mailboxId: "", path: "Trash" }),
    rule("b", { type: "move", mailboxId: "", path: "Junk" }),
    rule("c", { type: "star" }, true),
    rule("d", { type: "copy", mailboxId: "", path: "Junk" }),
  ];
  const { blobId } = await cluster.upload(anna, generateScript({ include: null, rules }));
  await callAsOtherProgram("SieveScript/set", { create: { s: { name: "s", blobId } }, onSuccessActivateScript: "#s" });
  await send(subject);
  await expectMail(anna, "Costs", [`Trash: ${subject} ★`]);
});

test("filters: a blocked sender's mail goes to Junk, beside another program's script", { skip }, async () => {
  const { blobId } = await cluster.upload(anna, 'require "imap4flags";\r\naddflag "\\\\Flagged";\r\n');
  await callAsOtherProgram("SieveScript/set", {
    create: { s: { name: "mine", blobId } },
    onSuccessActivateScript: "#s",
  });
  await openFolder("Inbox");
  await page.getByText("Lunch").click();
  await button("Actions for this message").click();
  await button("Block sender").click();
  await page.getByRole("dialog").getByRole("button", { name: "Block sender" }).click();
  await page.getByText(`New mail from ${ben.user} goes to Junk`).waitFor();
  await send("Offer 1");
  await expectMail(anna, "Offer", ["Junk: Offer 1 ★"]);
  await openFolder("Junk");
  await page.getByText("Offer 1").click();
  await page.getByText("You have blocked this sender").waitFor();

  await button("Rules & out of office").click();
  await expectAccessible(page, ".settings-group:has(.blocked-senders)");
  await button(`Unblock: ${ben.user}`).click();
  await page.getByText("is no longer blocked").waitFor();
  await send("Offer 2");
  await expectMail(anna, "Offer", ["Inbox: Offer 2 ★", "Junk: Offer 1 ★"]);
  await button("Undo").click();
  await button(`Unblock: ${ben.user}`).waitFor();
});
