/** Ten things that people do every day with their mail. */
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import type { Page } from "playwright-core";
import type { Mailbox } from "../../src/jmap/types.ts";
import type { Account, Cluster } from "../server/cluster.ts";
import { typeSequence } from "./key-sequence.ts";

export interface Place {
  page: Page;
  /** The client's, which outlives nodes. */
  address: string;
  cluster: Cluster;
  anna: Account;
  ben: Account;
  /** Tells this round's messages from those of the round before. */
  round: string;
  /** Called at the worst moment of each task. */
  strike: () => Promise<void>;
  /** Resolves with the path of the next file that the browser saves. */
  nextDownload: () => Promise<string>;
}

export async function fillSignIn(
  page: Page,
  address: string,
  { user, password }: Account,
  stays = true,
): Promise<void> {
  await page.goto(address);
  await page.getByLabel("Stay signed in").setChecked(stays);
  await page.getByLabel("Email address").fill(user);
  await page.getByLabel("Password").fill(password);
}

const MINUTES = "1. Welcome\n2. Pläne\n";

/** Messages that are there before the day begins. */
const RECEIVED = ["Offer", "Invoice", "Plans", "Party", "Summer", "Question"];

async function receive({ cluster, ben, anna, round }: Place, subject: string, more: object = {}): Promise<void> {
  const { list } = await cluster.call<{ list: Mailbox[] }>(anna, "Mailbox/get", { ids: null });
  const inbox = list.find(({ role }) => role === "inbox")?.id ?? "";
  const email = {
    mailboxIds: { [inbox]: true },
    from: [{ name: "Ben", email: ben.user }],
    to: [{ name: null, email: anna.user }],
    subject: `${subject} ${round}`,
    textBody: [{ partId: "text", type: "text/plain" }],
    bodyValues: { text: { value: `All about it: ${subject}.` } },
    ...more,
  };
  await cluster.call(anna, "Email/set", { create: { [`${subject}${round}`]: email } });
}

export async function prepare(place: Place): Promise<void> {
  const { cluster, anna, round } = place;
  await cluster.call(anna, "Mailbox/set", { create: { made: { name: `Projects ${round}`, parentId: null } } });
  for (const subject of RECEIVED) await receive(place, subject);
  const { blobId } = await cluster.upload(anna, MINUTES);
  const attachment = { blobId, type: "text/plain", name: "minutes.txt", disposition: "attachment" };
  await receive(place, "Minutes", { attachments: [attachment] });
}

async function open({ page, round }: Place, subject: string): Promise<void> {
  await page.locator(".row a", { hasText: `${subject} ${round}` }).click();
  await page.getByRole("heading", { name: `${subject} ${round}`, exact: true }).waitFor();
  // Not its preview, which stands there until the text has come: only then it counts as read.
  await page.locator(".message-body").getByText(`All about it: ${subject}.`).waitFor();
}

async function send(page: Page): Promise<void> {
  await page.getByRole("button", { name: "Send", exact: true }).click();
  await page.locator(".composer").waitFor({ state: "detached" });
}

export const TASKS: Record<string, (place: Place) => Promise<void>> = {
  async "sign in"({ page, address, anna, strike }) {
    await fillSignIn(page, address, anna);
    await strike();
    await page.keyboard.press("Enter");
    await page.locator(".row time").first().waitFor();
  },

  async "write a message with a file"({ page, ben, round, strike }) {
    await page.keyboard.press("c");
    await page.getByLabel("To", { exact: true }).fill(ben.user);
    await page.getByLabel("Subject").fill(`Lunch ${round}`);
    await page.locator(".editor").click();
    await page.keyboard.type("At noon? ");
    await strike();
    await page.keyboard.type("I bring soup.");
    const file = { name: "menü.txt", mimeType: "text/plain", buffer: Buffer.from("soup") };
    await page.locator("input[type=file]").setInputFiles(file);
    await page.locator(".composer .file", { hasText: "menü.txt" }).locator("progress").waitFor({ state: "detached" });
    await page.locator(".composer").getByText("menü.txt").waitFor();
    await send(page);
  },

  async "answer one"(place) {
    const { page, strike } = place;
    await open(place, "Question");
    await page.locator(".answers").getByText("Reply").click();
    await page.locator(".editor").waitFor();
    await page.keyboard.type("Yes.");
    await send(page);
    await strike();
  },

  async "see and read new mail"(place) {
    await place.strike();
    await receive(place, "News");
    await open(place, "News");
  },

  async archive(place) {
    const { page, strike } = place;
    await open(place, "Offer");
    await page.keyboard.press("e");
    await strike();
    await page.locator(".notice").getByText("Archived").waitFor();
  },

  async "delete, and take it back"(place) {
    const { page, strike } = place;
    await open(place, "Invoice");
    await page.keyboard.press("#");
    await page.getByText("Moved to trash").waitFor();
    await strike();
    await page.keyboard.press("z");
    await page.getByText("Undone").waitFor();
  },

  async "move to a folder"(place) {
    const { page, round, strike } = place;
    await open(place, "Plans");
    await page.keyboard.press("v");
    await page.getByRole("combobox", { name: "Move to…" }).fill(`projects ${round}`);
    await strike();
    await page.keyboard.press("Enter");
    await page.getByText(`Moved to Projects ${round}`).waitFor();
  },

  async star(place) {
    await open(place, "Party");
    await place.page.keyboard.press("s");
    await place.strike();
    await place.page.getByRole("button", { name: "Remove star" }).first().waitFor();
  },

  async search(place) {
    const { page, round, strike } = place;
    await page.getByRole("searchbox").fill(`subject:"summer ${round}"`);
    await strike();
    await page.keyboard.press("Enter");
    await page.getByRole("heading", { name: /^Results/ }).waitFor();
    await open(place, "Summer");
    await typeSequence(page, "gi");
    await page.getByRole("heading", { name: "Inbox" }).waitFor();
  },

  async "save an attachment"(place) {
    const { page, strike } = place;
    await open(place, "Minutes");
    const saved = place.nextDownload();
    await strike();
    await page.locator(".attachments").getByText("minutes.txt").click();
    assert.equal(await readFile(await saved, "utf8"), MINUTES);
  },
};

/** Each message after the day: its folder, its subject, its keywords. */
export function annasMail(round: string): string[] {
  return [
    `Archive: Offer ${round} $seen`,
    `Inbox: Invoice ${round} $seen`,
    `Inbox: Minutes ${round} $seen`,
    `Inbox: News ${round} $seen`,
    `Inbox: Party ${round} $flagged $seen`,
    `Inbox: Question ${round} $answered $seen`,
    `Inbox: Summer ${round} $seen`,
    `Projects ${round}: Plans ${round} $seen`,
    `Sent: Lunch ${round} $seen`,
    `Sent: Re: Question ${round} $seen`,
  ];
}

export function bensMail(round: string): string[] {
  return [`Inbox: Lunch ${round}`, `Inbox: Re: Question ${round}`];
}
