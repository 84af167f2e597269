/**
 * Generated messages, through the real server and Chromium: every leaf is shown or listed, it survives a forward, and
 * a forward holds nothing that the writer cannot see. `MAILROOK_MIME_SEEDS=FIRST-LAST` chooses other messages.
 */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { after, before, test } from "node:test";
import { inspect } from "node:util";
import type { Browser, Page } from "playwright-core";
import type { BodyPart, Email, Id, Mailbox } from "../../src/jmap/types.ts";
import { launchChromium } from "../server/chromium.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { listenInFront } from "../server/front.ts";
import { DOT } from "../server/mail.ts";
import { fillSignIn } from "./everyday-tasks.ts";
import { MimeTree, markersIn } from "./mime-trees.ts";
import { until } from "./until.ts";

const program = process.env.MAILROOK_BIN;
const skip = !program && "MAILROOK_BIN names no program";
const SEEDS = process.env.MAILROOK_MIME_SEEDS ?? (process.env.MAILROOK_LONG ? "1-25" : "1-3");
const [FIRST_SEED = 1, LAST_SEED = FIRST_SEED] = SEEDS.split("-").map(Number);

const TIMEOUT_MS = 30_000;

let cluster: Cluster;
let account: Account;
let front: Server;
let browser: Browser;
let page: Page;

before(async () => {
  if (!program) return;
  cluster = await Cluster.start(program, { backs: 1, fronts: 0 }, 1);
  account = cluster.accounts[0] as Account;
  front = listenInFront(new URL(cluster.address), 0);
  await once(front, "listening");
  browser = await launchChromium();
  page = await browser.newPage({ locale: "en-GB", timezoneId: "Asia/Kolkata", viewport: { width: 1300, height: 900 } });
  page.setDefaultTimeout(TIMEOUT_MS);
  await fillSignIn(page, `http://localhost:${(front.address() as AddressInfo).port}/`, account);
  await page.keyboard.press("Enter");
  await page.getByText("Your inbox is empty").waitFor();
});

after(async () => {
  await browser?.close();
  front?.close();
  front?.closeAllConnections();
  await cluster?.stop();
});

/** Repeats a check until it no longer throws. */
async function expectPass<T>(check: () => Promise<T>): Promise<T> {
  let outcome: PromiseSettledResult<T> | undefined;
  const passes = async () => {
    [outcome] = await Promise.allSettled([check()]);
    return outcome.status === "fulfilled";
  };
  await until(passes, TIMEOUT_MS, () => inspect(outcome));
  return (outcome as PromiseFulfilledResult<T>).value;
}

async function open(source: string): Promise<void> {
  const { list } = await cluster.call<{ list: Mailbox[] }>(account, "Mailbox/get", { ids: null });
  const mailboxIds = { [list.find(({ role }) => role === "inbox")?.id ?? ""]: true };
  const { blobId } = await cluster.upload(account, source);
  const emails = { new: { blobId, mailboxIds } };
  const { created } = await cluster.call<{ created: { new: Email } }>(account, "Email/import", { emails });
  await page.evaluate((threadId) => location.assign(`#/inbox/${threadId}`), created.new.threadId);
  await page.getByRole("heading", { name: /Subject: (.*)/.exec(source)?.[1] ?? "", exact: true }).waitFor();
  await page.locator(".answers").waitFor();
}

/** Runs in the page. Visible text and the bytes of the visible images, in frames too. */
function visibleContent(selector: string): string {
  const root = document.querySelector(selector) as HTMLElement;
  const bodies = [root, ...[...root.querySelectorAll("iframe")].flatMap((frame) => frame.contentDocument?.body ?? [])];
  const images = bodies.flatMap((body) => [...body.querySelectorAll("img")]);
  const shown = images.filter((image) => image.naturalWidth > 0 && image.checkVisibility());
  // biome-ignore lint/performance/useDomNodeTextContent: only rendered text counts
  return [...bodies.map((body) => body.innerText), ...shown.map(({ src }) => atob(src.split(",")[1] ?? ""))].join();
}

/** Runs in the page. Clicks each listed file, and returns what the browser would have saved. */
async function listedContent(): Promise<string> {
  const texts: string[] = [];
  HTMLAnchorElement.prototype.click = () => {};
  for (const button of document.querySelectorAll<HTMLElement>(".message .attachments button[title^=Download]")) {
    const saved = new Promise<Blob>((resolve) => {
      URL.createObjectURL = (blob) => {
        resolve(blob as Blob);
        return "";
      };
    });
    button.click();
    texts.push(await (await saved).text());
  }
  return texts.join();
}

async function download({ blobId }: Pick<BodyPart, "blobId">): Promise<Buffer> {
  const { accountId } = await cluster.call<{ accountId: Id }>(account, "Email/query", { limit: 1 });
  const bytes = await page.evaluate(async (url) => {
    const response = await fetch(url, { headers: { "X-Mailrook": "1" } });
    return new Uint8Array(await response.arrayBuffer());
  }, `/jmap/download/${accountId}/${blobId}/part`);
  return Buffer.from(bytes);
}

/** Closes the composer, and returns the draft, which is what would be sent. */
async function saveAs(subject: string): Promise<Email> {
  await page.getByLabel("Subject").fill(subject);
  await page.keyboard.press("Escape");
  return expectPass(async () => {
    const { ids } = await cluster.call<{ ids: Id[] }>(account, "Email/query", { filter: { hasKeyword: "$draft" } });
    const { list } = await cluster.call<{ list: Email[] }>(account, "Email/get", { ids, fetchAllBodyValues: true });
    const draft = list.find((email) => email.subject === subject);
    assert.ok(draft, `no draft "${subject}"`);
    return draft;
  });
}

async function checkTree(seed: number): Promise<void> {
  const tree = new MimeTree(seed);
  const required = tree.leaves.filter(({ isRequired }) => isRequired).map(({ marker }) => marker);
  const missingIn = (content: string) => required.filter((marker) => !content.includes(marker));
  await open(tree.source);
  await expectPass(async () => {
    const content = (await page.evaluate(visibleContent, ".message-body")) + (await page.evaluate(listedContent));
    assert.deepEqual(missingIn(content), [], "neither shown nor listed");
  });

  await page.locator(".answers").getByText("Forward").click();
  await page.locator(".editor [data-quote]").waitFor();
  await page.waitForFunction(() => [...document.images].every((image) => image.complete));
  const complete = await page.evaluate(visibleContent, ".editor");
  const pictures = page.locator(".editor img");
  const count = await pictures.count();
  if (count > 0 && tree.below(2) === 0) await pictures.nth(tree.below(count)).evaluate((image) => image.remove());
  const visible = await page.evaluate(visibleContent, ".editor");
  const deleted = markersIn(complete).filter((marker) => !visible.includes(marker));
  const listed = await page.locator(".composer .file > span[dir]").allTextContents();

  const draft = await saveAs(`Forward ${seed}`);
  const html = draft.bodyValues[draft.htmlBody[0]?.partId ?? ""]?.value ?? "";
  const text = draft.bodyValues[draft.textBody[0]?.partId ?? ""]?.value ?? "";
  const parts = await Promise.all(draft.attachments.map(async (part) => ({ ...part, content: await download(part) })));
  const [embedded, files] = [parts.filter(({ cid }) => cid), parts.filter(({ cid }) => !cid)];
  const sorted = (items: (string | null)[]) => [...new Set(items)].sort();
  const sent = html + parts.map(({ content }) => content).join();
  assert.deepEqual(sorted(missingIn(sent)), sorted(deleted), "lost in the forward");
  for (const { content } of parts) {
    assert.ok(
      tree.leaves.some((leaf) => leaf.content.equals(content)),
      `altered: ${content}`,
    );
  }
  const inText = markersIn(html + embedded.map(({ content }) => content).join());
  assert.deepEqual(sorted(inText), sorted(markersIn(visible)), "sent unseen");
  assert.deepEqual(
    files.map(({ name }) => name),
    listed,
    "sent unlisted",
  );
  const named = [...html.matchAll(/src="cid:([^"]+)"/g)].map(([, cid = ""]) => decodeURIComponent(cid));
  assert.deepEqual(sorted(named), sorted(embedded.map(({ cid }) => cid)), "Content-IDs");
  assert.deepEqual(markersIn(text), markersIn(html), "text part");
}

test("every MIME leaf is shown or listed, survives a forward, and nothing is sent unseen", { skip }, async () => {
  for (let seed = FIRST_SEED; seed <= LAST_SEED; seed += 1) {
    await checkTree(seed).catch((cause) => {
      throw new Error(`MAILROOK_MIME_SEEDS=${seed}: ${cause.message}`, { cause });
    });
  }
});

test("nameless parts are named by subject or type, and pictures in the text part by their files", {
  skip,
}, async () => {
  const picture = (cid: string) =>
    `image/png; name=${cid}.png\r\nContent-ID: <${cid}>\r\nContent-Transfer-Encoding: base64\r\n\r\n${Buffer.from(DOT).toString("base64")}`;
  const parts = [
    'text/html\r\n\r\n<style>.h{display:none}</style>See <img src="cid:shown"><img class="h" src="cid:hidden">',
    picture("shown"),
    picture("hidden"),
    "message/rfc822\r\n\r\nSubject: =?utf-8?q?Gr=C3=BC=C3=9Fe?= 1/2\r\n\r\nx",
    "message/rfc822\r\n\r\nFrom: a@example.org\r\n\r\nx",
    "application/pdf\r\n\r\nx",
    "text/calendar\r\n\r\nx",
    "application/exe\r\n\r\nx",
  ];
  const body = parts.map((part) => `--b\r\nContent-Type: ${part}\r\n`).join("");
  await open(`Subject: Nameless\r\nContent-Type: multipart/related; boundary=b\r\n\r\n${body}--b--\r\n`);
  const names = ["Grüße 1 2.eml", "message.eml", "unnamed.pdf", "unnamed.ics", "unnamed.bin"];
  await expectPass(async () => {
    assert.deepEqual(await page.locator(".message .attachments span[dir]").allTextContents(), [...names, "hidden.png"]);
  });
  await page.locator(".answers").getByText("Forward").click();
  const draft = await saveAs("Forward of nameless parts");
  assert.deepEqual(
    draft.attachments.map(({ name }) => name),
    ["shown.png", "hidden.png", ...names],
  );
  assert.match(String(await download(draft.textBody[0] as BodyPart)), /See \[shown.png\]\r\n$/);
});

test("a forward has the whole of a long text, the charsets of files, CRLF and the local time", { skip }, async () => {
  const long = `${`${"Длинный текст ".repeat(30)}\r\n`.repeat(1_500)}The end`;
  const file = "Content-Type: text/csv; charset=iso-8859-2\r\n\r\na;b";
  const body = `--b\r\nContent-Type: text/plain; charset=utf-8\r\n\r\n${long}\r\n--b\r\n${file}\r\n--b--\r\n`;
  await open(`Subject: Long\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n${body}`);
  await page.getByText("Message clipped").waitFor();
  await page.locator(".answers").getByText("Forward").click();
  const draft = await saveAs("Forward of a long text");
  const text = String(await download(draft.textBody[0] as BodyPart));
  assert.ok(text.endsWith("The end\r\n"), text.slice(-50));
  assert.doesNotMatch(text, /(?<!\r)\n|\r\r/);
  assert.equal(draft.attachments[0]?.charset, "iso-8859-2");
  assert.match(draft.sentAt ?? "", /\+05:30$/);
  assert.ok(Math.abs(Date.parse(draft.sentAt ?? "") - Date.parse(draft.receivedAt)) < 600_000);
});

test("a message in base64 and a file with an invalid type keep their bytes", { skip }, async () => {
  const [inner, file] = ["From: clara@example.org\r\nSubject: Inner\r\n\r\nInner text\r\n", "%PDF\n\0\xff\r"];
  const part = (type: string, name: string, content: string) =>
    `--b\r\nContent-Type: ${type}\r\nContent-Disposition: attachment; filename=${name}\r\n` +
    `Content-Transfer-Encoding: base64\r\n\r\n${btoa(content)}\r\n`;
  const head = "From: ben@example.org\r\nSubject: Encoded\r\nContent-Type: multipart/mixed; boundary=b";
  await open(
    `${head}\r\n\r\n--b\r\n\r\nHi\r\n${part("message/rfc822", "a.eml", inner)}${part("PDF", "b.pdf", file)}--b--\r\n`,
  );
  await page.locator(".attached-content").getByText("Inner text").waitFor();
  assert.ok((await page.evaluate(listedContent)).includes(inner));
  await page.locator(".answers").getByText("Forward").click();
  const { attachments } = await saveAs("Decoded");
  const contents = await Promise.all(attachments.map(async (part) => (await download(part)).toString("latin1")));
  assert.deepEqual(contents, [inner, file]);
  assert.deepEqual(
    attachments.map(({ type }) => type),
    ["message/rfc822", "application/octet-stream"],
  );
});

test("a reply to all shows Bcc only on request", { skip }, async () => {
  await open("From: ben@example.org\r\nCc: dora@example.org\r\nSubject: Copied\r\n\r\nHi\r\n");
  await page.keyboard.press("a");
  await page.locator("[id^=recipients-cc]").waitFor();
  assert.equal(await page.locator("[id^=recipients-bcc]").count(), 0);
  await page.getByRole("button", { name: "Bcc", exact: true }).click();
  await page.locator("[id^=recipients-bcc]").waitFor();
  await page.getByRole("button", { name: "Subject", exact: true }).click();
  await saveAs("Copied back");
});
