/**
 * A user types known words while tabs, the network and nodes fail in an order that a seed decides. Afterwards each
 * message is one draft, or was delivered once: with all its words, and the sender and recipient that the user saw.
 */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { after, before, test } from "node:test";
import type { Browser } from "playwright-core";
import { sleep } from "../../src/jmap/http.ts";
import { launchChromium } from "../server/chromium.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { listenInFront } from "../server/front.ts";
import { expectSoon } from "./server-state.ts";
import { emailsOf, type FiledEmail, Writer } from "./writer.ts";

const { MAILROOK_BIN: program, MAILROOK_CLIENT_PORT, MAILROOK_DRAFT_SEEDS, MAILROOK_LONG } = process.env;
const skip = !program && "MAILROOK_BIN names no program";
const [FIRST_SEED = 1, LAST_SEED = FIRST_SEED] = (MAILROOK_DRAFT_SEEDS ?? (MAILROOK_LONG ? "1-12" : "1"))
  .split("-")
  .map(Number);

let cluster: Cluster;
let browser: Browser;
let address: string;

before(async () => {
  if (!program) return;
  cluster = await Cluster.start(program, { backs: 3, fronts: 0 }, 2 * (LAST_SEED - FIRST_SEED + 1));
  browser = await launchChromium("--ignore-certificate-errors");
  address = MAILROOK_CLIENT_PORT ? `http://localhost:${MAILROOK_CLIENT_PORT}/` : cluster.address;
  if (MAILROOK_CLIENT_PORT) listenInFront(new URL(cluster.address), Number(MAILROOK_CLIENT_PORT)).unref();
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

interface Message {
  subject: string;
  isFromTeam: boolean;
  to: string;
  words: string[];
  isSent: boolean;
}

type Step = (writer: Writer, message: Message) => Promise<unknown>;

/** Types on the last line, below the signature. */
const typeWord: Step = async ({ page, composer }, { subject, words }) => {
  words.push(`${subject}w${words.length}`);
  await composer.locator(".editor").focus();
  await page.keyboard.press("Control+End");
  await page.keyboard.type(`\n${words.at(-1)}`);
};

/** Finds the message in a new page: in a window if the browser had stored it, or else in Drafts. */
const reopen: Step = async (writer, { subject }) => {
  await writer.openFolder("Drafts");
  const title = writer.page.locator(".composer").getByRole("heading", { name: subject });
  const isInDrafts = async () => (await writer.localDrafts()) === 0 && (await writer.row(subject).count()) === 1;
  await expectSoon(async () => (await title.isVisible()) || isInDrafts(), true);
  if (!(await title.isVisible())) await writer.row(subject).click();
  await title.click();
};

const saveNote = (writer: Writer, hasText: RegExp) => writer.composer.locator(".save-note", { hasText }).waitFor();

let restarted: Promise<void> = Promise.resolve();

const FAULTS: Record<string, Step> = {
  async "change the sender"(writer, message) {
    message.isFromTeam = !message.isFromTeam;
    await writer.chooseSender(message.isFromTeam);
  },
  "switch folders": (writer) => writer.openFolder("Archive"),
  "slow the network": async ({ link }) => link.set("slow"),
  async "kill a node"() {
    restarted = cluster.killBack();
  },
  async reload(writer, message) {
    writer.link.set("up");
    await sleep(1_000);
    await writer.page.reload();
    await reopen(writer, message);
  },
  async "crash behind an unanswered save"(writer, message) {
    writer.link.set("deaf");
    await typeWord(writer, message);
    await saveNote(writer, /Saving|device/);
    await typeWord(writer, message);
    await writer.crash();
    await reopen(writer, message);
  },
};

const ENDINGS: Record<string, Step> = {
  async "send without a network, and crash"(writer, message) {
    message.isSent = true;
    writer.link.set("cut");
    await writer.button("Send").click();
    await writer.crash();
  },
  async "send, lose the response, and crash"(writer, message) {
    message.isSent = true;
    writer.link.set("slow");
    const submitted = writer.page.waitForRequest((request) => request.postData()?.includes("HOLDFOR") ?? false);
    await writer.button("Send").click();
    await submitted;
    writer.link.set("deaf");
    await writer.crash();
  },
  async "be refused"(writer) {
    // The refusal arrives during the next message.
    writer.link.set("slow");
    await writer.button("Send").click();
  },
  close: (writer) => writer.button("Close").click(),
};

async function write(writer: Writer, seed: number, recipient: string, log: (step: string) => void): Promise<Message[]> {
  const draw = (name: string) => createHash("sha256").update(`${seed} ${name}`).digest().readUInt32BE();
  const shuffled = (steps: Record<string, Step>) => Object.entries(steps).sort(([a], [b]) => draw(a) - draw(b));
  const endings = shuffled(ENDINGS);
  const messages: Message[] = [];
  for (const [index, ending] of endings.entries()) {
    const to = ending[0] === "be refused" ? `nobody-${recipient}` : recipient;
    const message: Message = {
      subject: `m${index}`,
      isFromTeam: draw(`from ${index}`) % 2 === 0,
      to,
      words: [],
      isSent: false,
    };
    messages.push(message);
    await writer.compose(to, message.subject);
    await writer.chooseSender(message.isFromTeam);
    for (const [name, step] of [
      ...shuffled(FAULTS).filter(([name]) => draw(name) % endings.length === index),
      ending,
    ]) {
      log(`${message.subject}: ${name}`);
      await typeWord(writer, message);
      await step(writer, message);
    }
  }
  writer.link.set("up");
  return messages;
}

for (let seed = FIRST_SEED; seed <= LAST_SEED; seed += 1) {
  test(`no typed word is lost or sent twice, MAILROOK_DRAFT_SEEDS=${seed}`, { skip }, async (t) => {
    const [anna, ben] = cluster.accounts.slice(2 * (seed - FIRST_SEED)) as [Account, Account];
    const writer = await Writer.signIn(browser, cluster, address, anna);
    t.after(() => Promise.all([writer.leave(), restarted]));
    const messages = await write(writer, seed, ben.user, (step) => t.diagnostic(step));
    await restarted;
    await expectSoon(() => writer.localDrafts(), 0);

    const expectIn = (account: Account, roleOf: (message: Message) => string | false, shared = {}) => {
      const found = ({ role, subject, from, to, text }: FiledEmail) =>
        `${subject} ${role} ${from?.[0]?.email} ${to?.map(({ email }) => email)} ${text.trim().split(/\n+/)}`;
      const expected = messages.filter(roleOf).map((message) => {
        const [from, signature] = message.isFromTeam ? [writer.team, "The team"] : [anna.user, "Myself"];
        return `${message.subject} ${roleOf(message)} ${from} ${message.to} ${[signature, ...message.words]}`;
      });
      return expectSoon(async () => (await emailsOf(cluster, account, shared)).map(found).sort(), expected);
    };
    await expectIn(anna, ({ isSent }) => (isSent ? "sent" : "drafts"));
    await expectIn(anna, ({ isSent, isFromTeam }) => isSent && isFromTeam && "sent", writer.inTeam);
    // A second submission would still be held when the first is delivered.
    const held = () =>
      cluster.call<{ ids: string[] }>(anna, "EmailSubmission/query", { filter: { undoStatus: "pending" } });
    await expectSoon(async () => (await held()).ids, []);
    await expectIn(ben, ({ isSent }) => isSent && "inbox");
    assert.deepEqual(writer.errors, []);
  });
}
