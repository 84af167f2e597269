/** The real program, as a cluster, and Chromium: nobody notices when a node dies. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { Browser } from "playwright-core";
import { sleep } from "../../src/jmap/http.ts";
import type { Email, Identity, Mailbox, SetResponse } from "../../src/jmap/types.ts";
import { launchChromium } from "../server/chromium.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { listenInFront } from "../server/front.ts";
import { annasMail, bensMail, fillSignIn, type Place, prepare, TASKS } from "./everyday-tasks.ts";

const program = process.env.MAILROOK_BIN;
const skip = !program && "MAILROOK_BIN names no program";

/** Time in which sending can be taken back, and for the last node to return. */
const SENT_MS_MAX = 60_000;

let cluster: Cluster;
let browser: Browser;
let address: string;

before(async () => {
  if (!program) return;
  cluster = await Cluster.start(program, { backs: 3, fronts: 2 }, 5);
  address = cluster.address;
  // A program that was built before has an older client in it.
  if (process.env.MAILROOK_CLIENT_PORT) {
    listenInFront(new URL(address), Number(process.env.MAILROOK_CLIENT_PORT)).unref();
    address = `http://localhost:${process.env.MAILROOK_CLIENT_PORT}/`;
  }
  // Service workers refuse a certificate that only a context was told to accept.
  browser = await launchChromium("--ignore-certificate-errors");
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

/** All messages of an account, as another client sees them. */
async function mailOf(account: Account): Promise<string[]> {
  const { list: mailboxes } = await cluster.call<{ list: Mailbox[] }>(account, "Mailbox/get", { ids: null });
  const names = new Map(mailboxes.map(({ id, name, role }) => [id, role === "inbox" ? "Inbox" : name]));
  const { ids } = await cluster.call<{ ids: string[] }>(account, "Email/query", {});
  const properties = ["subject", "mailboxIds", "keywords"];
  const { list } = await cluster.call<{ list: Email[] }>(account, "Email/get", { ids, properties });
  const lines = list.map(({ subject, mailboxIds, keywords }) => {
    const places = Object.keys(mailboxIds).map((id) => names.get(id));
    return [`${places.join("+")}: ${subject}`, ...Object.keys(keywords).sort()].join(" ");
  });
  return lines.sort();
}

/** Asserts what an account holds, once the last message has left. */
async function expectMail(account: Account, expected: string[]): Promise<void> {
  const until = Date.now() + SENT_MS_MAX;
  let mail = await mailOf(account);
  while (`${mail}` !== `${expected}` && Date.now() < until) {
    await sleep(500);
    mail = await mailOf(account);
  }
  assert.deepEqual(mail, expected);
}

async function spendDay(rounds: string[], killNodes: () => Promise<unknown>): Promise<void> {
  const [anna, ben] = cluster.accounts as [Account, Account];
  const round = rounds.at(-1) ?? "";
  const context = await browser.newContext({ locale: "en-GB" });
  context.setDefaultTimeout(30_000);
  const page = await context.newPage();
  const complaints: string[] = [];
  page.on("pageerror", (error) => complaints.push(String(error)));
  page.on("dialog", (dialog) => {
    complaints.push(dialog.message());
    void dialog.dismiss();
  });
  let restarted: Promise<unknown> = Promise.resolve();
  const strike = async () => {
    restarted = killNodes();
  };
  const place: Place = { page, address, cluster, anna, ben, round, strike };
  await prepare(place);
  for (const [name, carryOut] of Object.entries(TASKS)) {
    await carryOut(place);
    complaints.push(...(await page.getByText(/has refused|could not be|Not sent/).allTextContents()));
    assert.deepEqual(complaints, [], name);
    // Between tasks: within one, a notice and its Undo would expire during a slow restart.
    await restarted;
  }
  await page.goto("about:blank");
  await expectMail(anna, rounds.flatMap(annasMail).sort());
  await expectMail(ben, rounds.flatMap(bensMail).sort());
  await context.close();
}

test("ten everyday tasks, on three nodes", { skip }, async () => {
  await spendDay(["1"], async () => {});
});

test("the same while a front end and a back end die during each", { skip }, async () => {
  await spendDay(["1", "2"], () => Promise.all([cluster.killFront(), cluster.killBack()]));
  assert.equal(cluster.kills, 2 * Object.keys(TASKS).length);
});

test("mail that is taken back stays, and other mail leaves though the browser is gone", { skip }, async () => {
  const [writer, reader] = cluster.accounts.slice(3) as [Account, Account];
  const page = await browser.newPage({ locale: "en-GB" });
  const button = (name: string) => page.getByRole("button", { name, exact: true });
  const send = async (subject: string) => {
    if (!(await page.locator(".composer").isVisible())) {
      await button("Write").first().click();
      await page.getByLabel("To", { exact: true }).fill(reader.user);
    }
    await page.getByLabel("Subject").fill(subject);
    await button("Send").click();
    await page.locator(".notice").getByText("Sent", { exact: true }).waitFor();
  };
  await fillSignIn(page, address, writer);
  await page.keyboard.press("Enter");
  await page.getByText("All done").waitFor();
  await send("In anger");
  await button("Undo").click();
  await page.getByRole("heading", { name: "In anger" }).waitFor();
  await send("In haste");
  await button("Undo").click();
  const killed = Promise.all([cluster.killFront(), cluster.killBack()]);
  // On a slow machine the nodes may take longer than the mail waits. Either way, what the page says must be true.
  const outcome = await page.getByText(/^(Undone|Too late)/).textContent();
  await killed;
  await send("On reflection");
  await page.context().setOffline(true);
  await page.close();
  const subjects = [...(outcome === "Undone" ? [] : ["In haste"]), "On reflection"];
  await expectMail(
    reader,
    subjects.map((subject) => `Inbox: ${subject}`),
  );
  await expectMail(
    writer,
    subjects.map((subject) => `Sent: ${subject} $seen`),
  );
});

test("mail shows that came while the front end had lost its back end", { skip }, async () => {
  const reader = cluster.accounts[2] as Account;
  const page = await browser.newPage({ locale: "en-GB" });
  await fillSignIn(page, address, reader);
  await page.keyboard.press("Enter");
  await cluster.addMessage(reader, "inbox", { subject: "Before" });
  await page.getByText("Before").waitFor();
  // Whichever of them leads the account's shard is among them.
  for (const subject of ["First death", "Second death", "Third death"]) {
    const resume = cluster.pauseFront();
    const deliver = () => cluster.addMessage(reader, "inbox", { subject }, cluster.otherAddress);
    await cluster.killBack().then(deliver).finally(resume);
    await page.getByText(subject).waitFor();
  }
  await page.close();
});

/** Submits a message that waits for an hour, and returns the submission's id. */
async function submitForLater(account: Account): Promise<string> {
  await cluster.addMessage(account, "sent", { subject: "Later", from: [{ email: account.user }] });
  const { ids } = await cluster.call<{ ids: string[] }>(account, "Email/query", { filter: { subject: "Later" } });
  const { list } = await cluster.call<{ list: Identity[] }>(account, "Identity/get", { ids: null });
  const mailFrom = { email: account.user, parameters: { HOLDFOR: "3600" } };
  const envelope = { mailFrom, rcptTo: [{ email: account.user }, { email: "far@example.org" }] };
  const create = { later: { emailId: ids[0], identityId: list[0]?.id, envelope } };
  const made = await cluster.call<SetResponse<{ id: string }>>(account, "EmailSubmission/set", { create });
  return made.created?.later?.id ?? assert.fail(JSON.stringify(made));
}

test("with all disks full, one signs in, hears what finds no room, deletes mail, and takes mail back", {
  skip,
}, async () => {
  const reader = cluster.accounts[2] as Account;
  await cluster.addMessage(reader, "inbox", { subject: "Ballast" });
  const later = await submitForLater(reader);
  await cluster.fillDisks();
  const page = await browser.newPage({ locale: "en-GB" });
  const button = (name: string) => page.getByRole("button", { name, exact: true }).last();
  await fillSignIn(page, address, reader);
  await page.keyboard.press("Enter");
  await page.locator(".row-subject", { hasText: "Ballast" }).waitFor();
  await page.keyboard.press("c");
  await page.getByRole("textbox", { name: "Subject" }).fill("No room");
  await page.locator("input[type=file]").setInputFiles({ name: "a.txt", mimeType: "", buffer: Buffer.from("text") });
  await page.locator(".composer .warning", { hasText: "a.txt" }).waitFor();
  await page.keyboard.press("Escape");
  await page.getByText("The server has refused that").waitFor();
  await button("Discard").click();
  await page.locator(".row-subject", { hasText: "Ballast" }).click();
  await page.keyboard.press("#");
  await page.getByRole("link", { name: "Trash" }).click();
  await page.locator(".row-subject", { hasText: "Ballast" }).click();
  await page.keyboard.press("#");
  await page.getByText("Deleted for good").waitFor();
  await button("Settings").click();
  await button("Sign out").click();
  await page.getByLabel("Password", { exact: true }).waitFor();
  assert.ok(!(await mailOf(reader)).some((line) => /Ballast|No room/.test(line)));
  const update = { [later]: { undoStatus: "canceled" } };
  const { updated, notUpdated } = await cluster.call<SetResponse<null>>(reader, "EmailSubmission/set", { update });
  assert.deepEqual([updated, notUpdated], [{ [later]: null }, null]);
  await page.close();
});
