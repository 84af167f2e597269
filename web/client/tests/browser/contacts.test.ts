/** Contacts in Chromium, against the real server. The tests build on each other's cards. */

import assert from "node:assert/strict";
import { once } from "node:events";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { emailsOf, type StoredCard, valuesOf } from "../../src/contacts/card.ts";
import type { GetResponse, QueryResponse } from "../../src/jmap/types.ts";
import { launchChromium } from "../server/chromium.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { listenInFront } from "../server/front.ts";
import { expectAccessible } from "./accessibility.ts";
import { fillSignIn } from "./everyday-tasks.ts";
import { until } from "./until.ts";

const program = process.env.MAILROOK_BIN;
const skip = !program && "MAILROOK_BIN names no program";

const TIMEOUT_MS = 60_000;

let cluster: Cluster;
let anna: Account;
let colleague: Account;
let front: Server;
let browser: Browser;
let page: Page;

before(async () => {
  if (!program) return;
  [cluster, browser] = await Promise.all([Cluster.start(program, { backs: 1, fronts: 0 }, 2), launchChromium()]);
  [anna, colleague] = cluster.accounts as [Account, Account];
  front = listenInFront(new URL(cluster.address), 0);
  await once(front, "listening");
  page = await browser.newPage({ locale: "en-GB", viewport: { width: 1300, height: 900 } });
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
const field = (name: string) => page.getByRole("textbox", { name, exact: true });
const option = (name: string) => page.getByRole("option", { name });
const heading = (name: string) => page.getByRole("heading", { name, exact: true });

async function command(name: string): Promise<void> {
  await button("More").click();
  await button(name).click();
}

async function storedCards(name: string): Promise<StoredCard[]> {
  const { ids } = await cluster.call<QueryResponse>(anna, "ContactCard/query", { filter: { name } });
  return (await cluster.call<GetResponse<StoredCard>>(anna, "ContactCard/get", { ids })).list;
}

/** Imports a file, and returns the lines of the report. */
async function importFile(name: string, content: string): Promise<string[]> {
  await page
    .locator("main input[type=file]")
    .setInputFiles({ name, mimeType: "text/plain", buffer: Buffer.from(content) });
  await button("Done").waitFor();
  await expectAccessible(page);
  const report = await page.locator(".script-status").innerText();
  await button("Done").click();
  return report.split("\n").filter(Boolean).slice(1);
}

test("a contact is added, and an edit keeps what another client has written", { skip }, async () => {
  await button("Contacts").click();
  await page.getByText("No contacts yet").waitFor();
  await button("New contact").click();
  await field("First name").fill("Zoë");
  await field("Last name").fill("Winter");
  await field("Email 1").fill("zoe");
  await button("Save").click();
  await page.getByText("zoe is not an email address.").waitFor();
  await field("Email 1").fill("zoe@example.net");
  await button("Add: Address").click();
  await field("City").fill("Köln");
  await expectAccessible(page);
  await button("Save").click();
  await heading("Zoë Winter").waitFor();

  await button("Edit").click();
  await field("Phone 1").fill("+49 171 555");
  await button("Back").click();
  await page.getByRole("dialog").getByRole("button", { name: "Cancel" }).click();
  const [{ id }] = (await storedCards("Winter")) as [StoredCard];
  const update = { [id]: { "emails/other": { address: "zw@example.com" }, "example.org:shoe": 38 } };
  await cluster.call(anna, "ContactCard/set", { update });
  await field("Email 1").fill("zoe@example.org");
  await button("Save").click();
  await page.getByRole("link", { name: "zw@example.com" }).waitFor();
  await expectAccessible(page);
  const [card] = (await storedCards("Winter")) as [StoredCard & Record<string, unknown>];
  assert.deepEqual(emailsOf(card).sort(), ["zoe@example.org", "zw@example.com"]);
  assert.deepEqual([card["example.org:shoe"], valuesOf(card.phones)[0]?.number], [38, "+49 171 555"]);
});

test("a contact's photo is chosen and removed", { skip }, async () => {
  const choose = (buffer: Buffer) =>
    page.locator("form input[type=file]").setInputFiles({ name: "a.png", mimeType: "image/png", buffer });
  const savedPhotos = async () => {
    await button("Save").click();
    await heading("Zoë Winter").waitFor();
    return valuesOf((await storedCards("Winter"))[0]?.media).length;
  };
  await button("Edit").click();
  await choose(Buffer.from("text"));
  await page.getByText("Choose a JPEG").waitFor();
  await choose(await button("Save").screenshot());
  await page.getByAltText("Photo").waitFor();
  assert.equal(await savedPhotos(), 1);
  await button("Edit").click();
  await button("Remove Photo").click();
  assert.equal(await savedPhotos(), 0);
});

test("an import accounts for each entry, scales photos down, and adds nothing twice", { skip }, async () => {
  const photo = await page.evaluate(() => {
    const canvas = Object.assign(document.createElement("canvas"), { width: 600, height: 600 });
    let seed = 1;
    const noise = Uint8ClampedArray.from({ length: 600 * 600 * 4 }, () => {
      seed = (seed * 48_271) % 2_147_483_647;
      return seed % 256;
    });
    canvas.getContext("2d")?.putImageData(new ImageData(noise, 600), 0, 0);
    return canvas.toDataURL().split(",")[1];
  });
  const file = [
    `FN:Ada Lund\nEMAIL:ada@example.net\nCATEGORIES:Choir\nX-PET:Cat\nPHOTO;ENCODING=b:${photo}`,
    "N:;;;;",
    "FN:=Bo Lund\nEMAIL:bo@example.net\nCATEGORIES:Choir\nURL:javascript:alert(1)\nPHOTO:http://localhost/bo.png",
  ].map((lines) => `BEGIN:VCARD\n${lines}\nEND:VCARD\n`);
  const skipped = ["Skipped: 1", "Line 8: It has no name, email address or phone number."];
  assert.deepEqual(await importFile("a.vcf", file.join("")), ["Added: 3", ...skipped]);
  assert.deepEqual(await importFile("a.vcf", file.join("")), ["Added: 0", "Already in contacts: 3", ...skipped]);
  await option("Ada Lund").click();
  await page.locator(".contact img[src^='data:image/jpeg']").waitFor();
  await option("Bo Lund").click();
  // Links are loaded together with the photo.
  await page.getByText("javascript:alert(1)").waitFor();
  assert.equal(await page.locator(".contact :is(img, a[href^=javascript])").count(), 0);

  for (const [format, expected] of [
    ["vCard", "X-PET:Cat"],
    ["CSV", "'=Bo Lund"],
  ] as const) {
    const [download] = await Promise.all([page.waitForEvent("download"), command(`Export all as ${format}`)]);
    const exported = await text(await download.createReadStream());
    assert.ok(exported.includes(expected), exported);
    assert.deepEqual(await importFile("export", exported), ["Added: 0", "Already in contacts: 4"]);
  }
});

test("a group is made and written to, and completion finds contacts, groups and colleagues", { skip }, async () => {
  await command("New group");
  await field("Name").fill("Board");
  await page.getByRole("checkbox", { name: "Ada Lund" }).check();
  await expectAccessible(page);
  await button("Save").click();
  await heading("Board").waitFor();
  await expectAccessible(page);
  await button("Send email").click();
  const to = page.getByRole("combobox", { name: "To" });
  for (const [typed, offer] of [
    ["cho", "Choir"],
    ["winter zoe@", "zoe@example.org"],
    [colleague.user.slice(0, -3), colleague.user],
  ] as const) {
    await to.fill(typed);
    await page.locator(".offers").getByRole("option", { name: offer }).waitFor();
    await to.press("Enter");
  }
  await page.locator(`.composer .chip[title="${colleague.user}"]`).waitFor();
  const chips = await page
    .locator(".composer .chip")
    .evaluateAll((all) => all.map((chip) => chip.getAttribute("title")));
  assert.deepEqual(chips, ["ada@example.net", "bo@example.net", "zoe@example.org", colleague.user]);
  await button("Discard").click();
});

test("a deletion can be undone, and otherwise outlasts a reload", { skip }, async () => {
  await option("Ada Lund").click();
  await heading("Ada Lund").waitFor();
  // Long timers never fire, so that the time to undo cannot run out.
  await page.evaluate(() => {
    const original = window.setTimeout;
    Object.assign(window, { setTimeout: (run: () => void, ms = 0) => (ms > 5_000 ? 0 : original(run, ms)) });
  });
  await page.keyboard.press("Delete");
  await option("Ada Lund").waitFor({ state: "detached" });
  await button("Undo").click();
  await option("Ada Lund").waitFor();
  await option("Bo Lund").click();
  await heading("=Bo Lund").waitFor();
  await button("Delete").click();
  await page.reload();
  await until(async () => (await storedCards("Lund")).length <= 1, TIMEOUT_MS);
  assert.deepEqual((await storedCards("Lund")).flatMap(emailsOf), ["ada@example.net"]);
});

test("a sender is added from a message, once", { skip }, async () => {
  await cluster.addMessage(anna, "inbox", {
    subject: "Hello",
    from: [{ name: "Okafor, Chidi", email: "chidi@example.net" }],
  });
  await button("Back").click();
  await page.getByText("Hello", { exact: true }).click();
  await button("Actions for this message").click();
  await button("Add sender to contacts").click();
  await page.getByText("Added to contacts: Okafor, Chidi").waitFor();
  await page.getByTitle("Details").click();
  await button("Add Okafor, Chidi to contacts").click();
  await page.getByText("Already in contacts: Chidi Okafor").waitFor();
  await expectAccessible(page, ".details");
});

test("a long list keeps few rows in the page, is searched, and follows other clients", { skip }, async () => {
  await button("Contacts").click();
  await option("Chidi Okafor").waitFor();
  const rows = Array.from({ length: 1_100 }, (_, number) => `Person ${number};p${number}@example.net`);
  assert.deepEqual(await importFile("many.csv", ["Name;E-Mail", ...rows].join("\n")), ["Added: 1,100"]);
  await page.reload();
  await page.getByText("Entries: 1,105").waitFor();
  assert.ok((await page.getByRole("option").count()) < 100);
  await page.getByRole("listbox").press("End");
  await heading("Zoë Winter").waitFor();
  await option("Person 1099").waitFor();
  await page.getByRole("searchbox").fill("1099 person");
  await page.getByText("Entries: 1", { exact: true }).waitFor();
  await cluster.call(anna, "ContactCard/set", { create: { card: { name: { full: "Other person 1099" } } } });
  await option("Other person 1099").waitFor();
});

test("a table that is not UTF-8 is imported once its encoding is chosen", { skip }, async () => {
  const buffer = Buffer.from("Name;E-Mail\n\xc8\xe2\xe0\xed;ivan@example.net", "latin1");
  await page.locator("main input[type=file]").setInputFiles({ name: "excel.csv", mimeType: "text/csv", buffer });
  await page.getByText("The file is not in UTF-8").waitFor();
  await page.getByRole("combobox", { name: "Encoding (excel.csv)" }).selectOption("windows-1251");
  await expectAccessible(page);
  await button("Try again").click();
  await page.getByText("Added: 1").waitFor();
  assert.deepEqual((await storedCards("Иван")).flatMap(emailsOf), ["ivan@example.net"]);
});
