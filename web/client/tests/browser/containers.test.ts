/** `winmail.dat`, S/MIME, PGP and PDFs, in messages that the real server has parsed. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import type { Email, Id, Mailbox } from "../../src/jmap/types.ts";
import { launchChromium } from "../server/chromium.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { pdf, property, rtfProperty, smime, tnef, tnefFile, tnefMessage } from "../server/containers.ts";
import { listenInFront } from "../server/front.ts";
import { WebServer } from "../server/http.ts";
import { JmapServer } from "../server/jmap.ts";
import { DOT } from "../server/mail.ts";
import { expectAccessible } from "./accessibility.ts";
import { fillSignIn } from "./everyday-tasks.ts";
import { allTricks } from "./hostile-html.ts";
import { until } from "./until.ts";

const program = process.env.MAILROOK_BIN;
const skip = !program && "MAILROOK_BIN names no program";

const TIMEOUT_MS = 60_000;

let cluster: Cluster;
let account: Account;
let front: Server;
let browser: Browser;
let page: Page;

/** Records the requests that hostile content causes. */
const strangerServer = new WebServer(new JmapServer(0));
let stranger: string;

before(async () => {
  if (!program) return;
  cluster = await Cluster.start(program, { backs: 1, fronts: 0 }, 1);
  account = cluster.accounts[0] as Account;
  front = listenInFront(new URL(cluster.address), 0);
  await once(front, "listening");
  stranger = (await strangerServer.listen(0)).replace("localhost", "127.0.0.1");
  browser = await launchChromium();
  page = await browser.newPage({ locale: "en-GB", viewport: { width: 1300, height: 900 } });
  page.setDefaultTimeout(TIMEOUT_MS);
  await fillSignIn(page, `http://localhost:${(front.address() as AddressInfo).port}/`, account);
  await page.keyboard.press("Enter");
  await page.getByText("Your inbox is empty").waitFor();
});

after(async () => {
  await browser?.close();
  front?.close();
  front?.closeAllConnections();
  strangerServer.close();
  await cluster?.stop();
});

function file(type: string, name: string, content: Uint8Array): string {
  const body = Buffer.from(content).toString("base64").replace(/.{76}/g, "$&\r\n");
  return `Content-Type: ${type}; name=${name}\r\nContent-Transfer-Encoding: base64\r\n\r\n${body}`;
}

const winmail = (content: Buffer) => file("application/ms-tnef", "winmail.dat", content);
const p7m = (content: Buffer) => file("application/pkcs7-mime", "smime.p7m", content);

function mixed(...parts: string[]): string {
  return `Content-Type: multipart/mixed; boundary=b\r\n\r\n${parts.map((part) => `--b\r\n${part}\r\n`).join("")}--b--\r\n`;
}

async function open(subject: string, entity: string): Promise<void> {
  const { list } = await cluster.call<{ list: Mailbox[] }>(account, "Mailbox/get", { ids: null });
  const mailboxIds = { [list.find(({ role }) => role === "inbox")?.id ?? ""]: true };
  const { blobId } = await cluster.upload(account, `From: Ben <ben@a.example>\r\nSubject: ${subject}\r\n${entity}`);
  const emails = { new: { blobId, mailboxIds } };
  const { created } = await cluster.call<{ created: { new: Email } }>(account, "Email/import", { emails });
  await page.evaluate((id) => location.assign(`#/inbox/${id}`), created.new.threadId);
  await page.getByRole("heading", { name: subject, exact: true }).waitFor();
}

const listedNames = () => page.locator(".message .attachments span[dir]").allTextContents();

/** Answers the open message, and returns the text of the saved draft, and the contents of its files by name. */
async function answer(kind: "Reply" | "Forward"): Promise<{ text: string; files: Record<string, Buffer> }> {
  const subject = crypto.randomUUID();
  await page.locator(".answers").getByText(kind, { exact: true }).click();
  await page.locator(".editor").waitFor();
  if (kind === "Reply") await page.getByRole("button", { name: "Subject", exact: true }).click();
  await page.getByLabel("Subject").fill(subject);
  await page.keyboard.press("Escape");
  const query = async () => (await cluster.call<{ ids: Id[] }>(account, "Email/query", { filter: { subject } })).ids;
  await until(async () => (await query()).length > 0, TIMEOUT_MS);
  const args = { ids: await query(), fetchTextBodyValues: true };
  const { list, accountId } = await cluster.call<{ list: [Email]; accountId: Id }>(account, "Email/get", args);
  const files: Record<string, Buffer> = {};
  for (const { name, blobId } of list[0].attachments) {
    const bytes = await page.evaluate(async (url) => {
      const response = await fetch(url, { headers: { "X-Mailrook": "1" } });
      return [...new Uint8Array(await response.arrayBuffer())];
    }, `/jmap/download/${accountId}/${blobId}/part`);
    files[name ?? ""] = Buffer.from(bytes);
  }
  return { text: Object.values(list[0].bodyValues)[0]?.value ?? "", files };
}

test("winmail.dat shows its text once and its files, which a reply and a forward keep", { skip }, async () => {
  const rtf = String.raw`{\rtf1\fromhtml1{\*\htmltag <p><b>}The plan{\*\htmltag </b><img src="cid:logo"></p>}}`;
  const files = [
    tnefFile("logo.png", DOT, property(0x3712, "logo")),
    tnefFile("PLAN~1.TXT", "Step one", property(0x3707, "План на 2027 год.txt")),
    tnefMessage(tnef([property(0x37, "Earlier"), property(0x1000, "Embedded text")])),
  ];
  await open("Outlook", mixed("\r\nThe plan [cid:logo]", winmail(tnef([rtfProperty(rtf)], files)), "\r\nList footer"));
  await page.frameLocator(".message iframe").locator("b + img[src]").waitFor();
  await page.locator(".attached-content").getByText("Embedded text").waitFor();
  assert.deepEqual(await page.locator(".plain-text").allTextContents(), ["List footer", "Embedded text"]);
  assert.deepEqual(await listedNames(), ["План на 2027 год.txt", "Earlier.eml"]);
  await expectAccessible(page);
  const saving = page.waitForEvent("download");
  await page.getByTitle("Download План").click();
  assert.equal(readFileSync(await (await saving).path(), "utf8"), "Step one");

  const forward = await answer("Forward");
  assert.match(forward.text, /The plan.*List footer/s);
  assert.deepEqual(Object.keys(forward.files).sort(), ["Earlier.eml", "logo.png", "План на 2027 год.txt"]);
  assert.equal(String(forward.files["План на 2027 год.txt"]), "Step one");
  const reply = await answer("Reply");
  assert.match(reply.text, /^> The plan/m);
  assert.deepEqual(reply.files, { "logo.png": Buffer.from(DOT) });
});

test("signed S/MIME shows its content, also a winmail.dat, and other text beside it", { skip }, async () => {
  const inner = winmail(tnef([property(0x1000, "Signed text, but a longer one")], [tnefFile("a.txt", "A")]));
  await open("Signed", p7m(smime(mixed("\r\nSigned text", inner), "-sign", "-stream")));
  await page.getByText("signature, which the webmail does not check").waitFor();
  assert.match(
    (await page.locator(".plain-text").allTextContents()).join(),
    /^Signed text\s*,Signed text, but a longer one$/,
  );
  assert.deepEqual(await listedNames(), ["a.txt"]);
  const { text, files } = await answer("Forward");
  assert.match(text, /Signed text.*Signed text, but/s);
  assert.deepEqual(files, { "a.txt": Buffer.from("A") });
});

test("encrypted and damaged content says why it is not shown, and is forwarded as it is", { skip }, async () => {
  const encrypted = smime("\r\nSecret", "-encrypt", "-aes-128-cbc");
  const cut = tnef([], [tnefFile("a.txt", "A"), tnefFile("b.txt", "B".repeat(500))]).subarray(0, -300);
  await open("Unreadable", mixed(p7m(encrypted), winmail(cut)));
  await page.getByText("encrypted with S/MIME").waitFor();
  await page.getByText("is damaged").waitFor();
  assert.deepEqual(await listedNames(), ["smime.p7m", "winmail.dat", "a.txt"]);
  await expectAccessible(page);
  const { files } = await answer("Forward");
  assert.deepEqual(files, { "smime.p7m": encrypted, "winmail.dat": cut, "a.txt": Buffer.from("A") });

  await open("PGP/MIME", mixed("Content-Type: application/pgp-encrypted\r\n\r\nVersion: 1"));
  await page.getByText("encrypted with PGP").waitFor();
  await open("Inline PGP", "\r\n-----BEGIN PGP MESSAGE-----\r\n\r\nhQEM\r\n-----END PGP MESSAGE-----\r\n");
  await page.locator(".message-body", { hasText: "hQEM" }).getByText("encrypted with PGP").waitFor();
});

test("hostile HTML in a container stays behind both walls", { skip }, async () => {
  const html = `<p>Visible</p>${allTricks(stranger)}`;
  const containers = [
    winmail(tnef([property(0x1013, html)])),
    p7m(smime(`Content-Type: text/html\r\n\r\n${html}`, "-sign")),
  ];
  for (const [at, container] of containers.entries()) {
    await open(`Hostile ${at}`, container);
    const frame = page.frameLocator(".message iframe");
    await frame.getByText("Visible").waitFor({ state: "attached" });
    assert.equal(await frame.locator("script, [onerror], [onload], img[src^=http]").count(), 0);
    assert.doesNotMatch((await page.locator(".message iframe").getAttribute("sandbox")) ?? "scripts", /scripts/);
    await answer("Reply");
  }
  assert.deepEqual([strangerServer.leaks, await page.evaluate(() => "hacked" in window)], [[], false]);
});

/** Red, green and blue in the middle of a drawn page. */
function colourOf(number: number): Promise<number[]> {
  return page.locator(`.pdf-page:nth-child(${number}) canvas`).evaluate((drawn: HTMLCanvasElement) => {
    const copy = new OffscreenCanvas(1, 1).getContext("2d");
    copy?.drawImage(drawn, -drawn.width / 2, -drawn.height / 2);
    return [...(copy?.getImageData(0, 0, 1, 1).data.slice(0, 3) ?? [])];
  });
}

test("a PDF is drawn as it is scrolled; its scripts and addresses have no effect", { skip }, async () => {
  const pages = Array.from(
    { length: 12 },
    (_, at) => `${at === 0 ? "1 0 0" : "0 0 1"} rg 200 300 200 200 re f BT /F 20 Tf 50 780 Td (Sheet ${at + 1}.) Tj ET`,
  );
  const script = `<< /S /JavaScript /JS (globalThis.hacked = 1; app.launchURL("${stranger}script")) >>`;
  const hostile = pdf(pages, {
    catalog: `/OpenAction ${script} /Names << /JavaScript << /Names [(a) ${script}] >> >>`,
    page: `/AA << /O << /S /URI /URI (${stranger}open) >> >>`,
  });
  await open("PDF", mixed("\r\nSee", file("application/octet-stream", "offer.pdf", hostile)));
  const starting = page.waitForEvent("worker", (worker) => worker.url().includes("pdf.worker"));
  await page.getByTitle("Preview offer.pdf").click();
  assert.deepEqual(await colourOf(1), [255, 0, 0]);
  await page.getByRole("dialog").getByText("Sheet 1.").waitFor({ state: "attached" });
  await expectAccessible(page);
  await page.keyboard.press("End");
  assert.deepEqual(await colourOf(12), [0, 0, 255]);
  await page.locator(".pdf-page:first-child canvas").waitFor({ state: "detached" });

  // The second wall: code in the worker can reach neither a stranger nor the server.
  const worker = await starting;
  const outcome = await worker.evaluate(async (address) => {
    const requests = await Promise.allSettled([fetch(address, { mode: "no-cors" }), fetch("/")]);
    return [...requests.map(({ status }) => status), "hacked" in globalThis];
  }, stranger);
  assert.deepEqual(outcome, ["rejected", "rejected", false]);
  assert.deepEqual([strangerServer.leaks, await page.evaluate(() => "hacked" in window)], [[], false]);

  const closing = new Promise((resolve) => worker.once("close", resolve));
  await page.keyboard.press("Escape");
  await page.locator(".pdf button:focus").waitFor();
  await closing;
});

test("a PDF that cannot be drawn in full says so", { skip }, async () => {
  const descendant = "/Subtype /CIDFontType0 /BaseFont /J /FontDescriptor << /FontName /J /Flags 4 >>";
  const fonts = `/J << /Subtype /Type0 /BaseFont /J /Encoding /90ms-RKSJ-H /DescendantFonts [<< ${descendant} >>] >>`;
  const japanese = pdf(["BT /J 20 Tf 50 780 Td <93fa> Tj ET"], { fonts });
  await open("PDFs", mixed(file("application/pdf", "a.pdf", DOT), file("application/pdf", "b.pdf", japanese)));
  for (const [name, note] of Object.entries({
    "a.pdf": "This PDF cannot be shown",
    "b.pdf": "preview is incomplete",
  })) {
    await page.getByTitle(`Preview ${name}`).click();
    await page.getByRole("dialog").getByText(note).waitFor();
    await page.keyboard.press("Escape");
  }
});

test("filename: finds file names, and not the text", { skip }, async () => {
  await open("Named file", mixed("\r\nSee", file("text/csv", "quarterly.csv", DOT)));
  await open("Named text", mixed("\r\nThe quarterly list", file("text/csv", "other.csv", DOT)));
  await page.locator(".row", { hasText: "Named text" }).waitFor();
  await page.locator("input[type=search]").fill("filename:quarterly");
  await page.keyboard.press("Enter");
  await page.locator(".row", { hasText: "Named text" }).waitFor({ state: "detached" });
  await page.locator(".row", { hasText: "Named file" }).waitFor();
  assert.equal(await page.locator(".row").count(), 1);
});
