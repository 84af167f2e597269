/** The real program, as a cluster, and real browsers: nobody notices when a node dies. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { Browser } from "playwright-core";
import type { Identity, SetResponse } from "../../src/jmap/types.ts";
import { launchChromium } from "../server/chromium.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { type Firefox, launchFirefox } from "../server/firefox.ts";
import { listenInFront } from "../server/front.ts";
import { annasMail, bensMail, fillSignIn, type Place, prepare, TASKS } from "./everyday-tasks.ts";
import { Desk } from "./everyday-tasks-desk.ts";
import { TIDYING_TASKS, WRITING_TASKS } from "./everyday-tasks-mail.ts";
import { TEAM_TASKS } from "./everyday-tasks-team.ts";
import { expectSoon, mailOf } from "./server-state.ts";

const program = process.env.MAILROOK_BIN;
const skip = !program && "MAILROOK_BIN names no program";
const isLong = Boolean(process.env.MAILROOK_LONG);
const longOnly = { skip: skip || (!isLong && "needs --long") };

let cluster: Cluster;
let browser: Browser;
let address: string;

before(async () => {
  if (!program) return;
  // The last two accounts of a long run are for Firefox.
  cluster = await Cluster.start(program, { backs: 3, fronts: 2 }, isLong ? 10 : 8);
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

function expectMail(account: Account, expected: string[]): Promise<void> {
  return expectSoon(() => mailOf(cluster, account), expected);
}

/** A page, and a function that runs a task in it and fails on a script error, a dialog or an error message. */
async function openPage(visitor: Browser) {
  const context = await visitor.newContext({ locale: "en-GB", timezoneId: "UTC", ignoreHTTPSErrors: true });
  context.setDefaultTimeout(30_000);
  const page = await context.newPage();
  const complaints: string[] = [];
  page.on("pageerror", (error) => complaints.push(String(error)));
  page.on("dialog", (dialog) => {
    complaints.push(dialog.message());
    void dialog.dismiss();
  });
  const run = <T>(name: string, task: () => Promise<T>) =>
    named(name, async () => {
      const result = await task();
      complaints.push(
        ...(await page.getByText(/action failed|server rejected|could not be|Not sent/).allTextContents()),
      );
      assert.deepEqual(complaints, []);
      return result;
    });
  return { page, run };
}

async function named<T>(name: string, step: () => Promise<T>): Promise<T> {
  try {
    return await step();
  } catch (cause) {
    throw new Error(`${name}: ${cause}`, { cause });
  }
}

interface Day {
  /** The last is today's; the mail of the others is in the accounts already. */
  rounds: string[];
  killNodes: () => Promise<unknown>;
  firefox?: Firefox;
}

/** Carries out the ten tasks, and returns the check of the server's state. */
async function spendDay({ rounds, killNodes, firefox }: Day): Promise<() => Promise<void>> {
  const [anna, ben] = cluster.accounts.slice(firefox ? 8 : 0) as [Account, Account];
  const { page, run } = await openPage(firefox?.browser ?? browser);
  let restarted: Promise<unknown> = Promise.resolve();
  const place: Place = {
    page,
    address: firefox ? address.replace("localhost", "127.0.0.1") : address,
    cluster,
    anna,
    ben,
    round: rounds.at(-1) ?? "",
    async strike() {
      restarted = killNodes();
    },
    nextDownload: firefox?.nextDownload ?? (async () => (await page.waitForEvent("download")).path()),
  };
  await prepare(place);
  for (const [name, carryOut] of Object.entries(TASKS)) {
    await run(name, () => carryOut(place));
    // Between tasks: within one, a notice and its Undo would expire during a slow restart.
    await restarted;
  }
  await page.goto("about:blank");
  return async () => {
    await expectMail(anna, rounds.flatMap(annasMail).sort());
    await expectMail(ben, rounds.flatMap(bensMail).sort());
    await page.context().close();
  };
}

async function spendDayWithFailures(day: Omit<Day, "killNodes">): Promise<void> {
  const kills = cluster.kills;
  const check = await spendDay({ ...day, killNodes: () => Promise.all([cluster.killFront(), cluster.killBack()]) });
  await check();
  assert.equal(cluster.kills - kills, 2 * Object.keys(TASKS).length);
}

test("thirty everyday tasks, on three nodes", longOnly, async () => {
  const checkDay = await spendDay({ rounds: ["1"], killNodes: async () => {} });
  const { page, run } = await openPage(browser);
  const desk = new Desk(page, cluster, cluster.accounts.slice(5));
  cluster.command("account", "team", "add", desk.team, desk.anna.user);
  await fillSignIn(page, address, desk.anna);
  await page.keyboard.press("Enter");
  // The tasks that send come first, so that their mail leaves during the others.
  const tasks = Object.entries({ ...WRITING_TASKS, ...TEAM_TASKS, ...TIDYING_TASKS });
  const checks = new Map<string, () => Promise<unknown>>();
  for (const [name, carryOut] of tasks) {
    await desk.openFolder("Inbox");
    checks.set(name, await run(name, () => carryOut(desk)));
  }
  for (const [name, check] of checks) await run(name, check);
  await checkDay();
  assert.equal(Object.keys(TASKS).length + checks.size, 30);
  await page.context().close();
});

test("ten of them while a front end and a back end die during each", { skip }, async () => {
  await spendDayWithFailures({ rounds: isLong ? ["1", "2"] : ["1"] });
});

test("the same in Firefox", longOnly, async (t) => {
  const firefox = await launchFirefox();
  t.after(firefox.close);
  await spendDayWithFailures({ rounds: ["1"], firefox });
});

test("mail that is taken back stays, and other mail leaves though the browser is gone", { skip }, async () => {
  const [writer, reader] = cluster.accounts.slice(3) as [Account, Account];
  const page = await browser.newPage({ locale: "en-GB" });
  const button = (name: string) => page.getByRole("button", { name, exact: true });
  const send = async (subject: string) => {
    if (!(await page.locator(".composer").isVisible())) {
      await button("Compose").first().click();
      await page.getByLabel("To", { exact: true }).fill(reader.user);
    }
    await page.getByLabel("Subject").fill(subject);
    await button("Send").click();
    await page.locator(".notice").getByText("Sent", { exact: true }).waitFor();
  };
  await fillSignIn(page, address, writer);
  await page.keyboard.press("Enter");
  await page.getByText("Your inbox is empty").waitFor();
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
  await page.getByText("Draft not saved").waitFor();
  await button("Discard").click();
  await page.locator(".row-subject", { hasText: "Ballast" }).click();
  await page.keyboard.press("#");
  await page.getByRole("link", { name: "Trash" }).click();
  await page.locator(".row-subject", { hasText: "Ballast" }).click();
  await page.keyboard.press("#");
  await page.getByText("Permanently deleted").waitFor();
  await button("Settings").click();
  await button("Sign out").click();
  await page.getByLabel("Password", { exact: true }).waitFor();
  assert.ok(!(await mailOf(cluster, reader)).some((line) => /Ballast|No room/.test(line)));
  const update = { [later]: { undoStatus: "canceled" } };
  const { updated, notUpdated } = await cluster.call<SetResponse<null>>(reader, "EmailSubmission/set", { update });
  assert.deepEqual([updated, notUpdated], [{ [later]: null }, null]);
  await page.close();
});
