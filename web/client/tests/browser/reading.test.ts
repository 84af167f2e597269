/** The reading pane, with messages that the real server has parsed. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import type { Email, Mailbox } from "../../src/jmap/types.ts";
import { launchChromium } from "../server/chromium.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { listenInFront } from "../server/front.ts";
import { DOT } from "../server/mail.ts";
import { expectAccessible } from "./accessibility.ts";
import { fillSignIn } from "./everyday-tasks.ts";

const program = process.env.MAILROOK_BIN;
const skip = !program && "MAILROOK_BIN names no program";

let cluster: Cluster;
let account: Account;
let front: Server;
let browser: Browser;
let page: Page;

/** Addresses that the page asked the image proxy for. The test answers in the proxy's place. */
const proxied: string[] = [];

before(async () => {
  if (!program) return;
  cluster = await Cluster.start(program, { backs: 1, fronts: 0 }, 1);
  account = cluster.accounts[0] as Account;
  front = listenInFront(new URL(cluster.address), 0);
  await once(front, "listening");
  browser = await launchChromium();
  page = await browser.newPage({ locale: "en-GB", viewport: { width: 1300, height: 900 }, serviceWorkers: "block" });
  page.setDefaultTimeout(30_000);
  await page.route(/\/image\?url=/, (route) => {
    proxied.push(new URL(route.request().url()).searchParams.get("url") ?? "");
    return route.fulfill({ contentType: "image/png", body: Buffer.from(DOT) });
  });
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

const button = (name: string | RegExp) => page.getByRole("button", { name, exact: true });

/** `rest` is the message after its From and Subject. Returns the id of its thread. */
async function add(subject: string, rest: string, trace = ""): Promise<string> {
  const { list } = await cluster.call<{ list: Mailbox[] }>(account, "Mailbox/get", { ids: null });
  const mailboxIds = { [list.find(({ role }) => role === "inbox")?.id ?? ""]: true };
  const source = `${trace}From: Ben <ben@a.example>\nSubject: ${subject}\n${rest}`.replaceAll("\n", "\r\n");
  const emails = { new: { blobId: (await cluster.upload(account, source)).blobId, mailboxIds } };
  const { created } = await cluster.call<{ created: { new: Email } }>(account, "Email/import", { emails });
  return created.new.threadId;
}

async function open(subject: string, rest: string, trace = ""): Promise<void> {
  await show(subject, await add(subject, rest, trace));
}

async function show(subject: string, threadId: string): Promise<void> {
  await page.evaluate((id) => location.assign(`#/inbox/${id}`), threadId);
  await page.getByRole("heading", { name: subject, exact: true }).waitFor();
  await page.locator(".answers").waitFor();
}

function multipart(subtype: string, parts: string[]): string {
  const body = parts.map((part) => `--${subtype}\n${part}\n`).join("");
  return `Content-Type: multipart/${subtype}; boundary=${subtype}\n\n${body}--${subtype}--\n`;
}

test("a bounce opens in place, and its HTML stays behind both walls", { skip }, async () => {
  const html = '<p>Returned text</p><script>parent.hacked = 1</script><img src="https://a.example/bounce.png">';
  await open(
    "Bounce",
    multipart("report", [
      "\nNot delivered.",
      "Content-Type: message/delivery-status\n\nAction: failed\nStatus: 5.1.1",
      `Content-Type: message/rfc822\n\nFrom: clara@b.example\nSubject: Original\nContent-Type: text/html\n\n${html}`,
    ]),
  );
  await page.getByText("Status: 5.1.1").waitFor();
  const frame = page.frameLocator(".attached iframe");
  await frame.getByText("Returned text").waitFor();
  assert.equal(await frame.locator("script, img[src]").count(), 0);
  await button("Show images").waitFor();
  assert.equal(await button("Always from this sender").count(), 0);
  await expectAccessible(page);
});

test("Cc and the toolbar are labelled, and thumbnails line up below files", { skip }, async () => {
  const file = (type: string) => `Content-Type: ${type}\nContent-Disposition: attachment\n\nx`;
  const body = multipart("mixed", ["\nHello", file("image/png"), file("application/zip")]);
  await open("Layout", `To: Anna <anna@a.example>\nCc: Clara <clara@a.example>\n${body}`);
  assert.equal(await page.locator(".message-to").innerText(), "To: Anna · Cc: Clara");
  const captions = await page.locator(".conversation > .toolbar button:visible").allInnerTexts();
  assert.deepEqual(captions, ["Archive", "Delete", "Junk", "Move", "Labels", "Star", "Unread"]);
  const zip = await page.locator(".attachments > :not(.picture) > button").boundingBox();
  const picture = await page.locator(".picture").boundingBox();
  assert.ok(zip && picture && zip.x === picture.x && zip.width === picture.width && zip.y < picture.y);
});

test("a digest names all its messages, and nesting ends", { skip }, async () => {
  const posts = Array.from({ length: 20 }, (_, post) => `\nSubject: Post ${post}\n\nText of post ${post}`);
  await open("Digest", multipart("digest", posts));
  await button(/^Post 19\.eml/).click();
  await page.getByText("Text of post 19").waitFor();
  assert.equal(await page.locator(".attached-content").count(), 1);

  await open("Nested", `${"Content-Type: message/rfc822\n\nSubject: Inner\n".repeat(6)}\nCore`);
  await page.locator(".attached button[title^=Download] span").waitFor();
  assert.equal(await page.locator(".attached").count(), 4);
});

test("pictures have thumbnails and a preview; SVG and a damaged winmail.dat are files", { skip }, async () => {
  const picture = (name: string, content: Uint8Array | string, type = "image/png") =>
    `Content-Type: ${type}\nContent-Disposition: attachment; filename=${name}\nContent-Transfer-Encoding: base64\n\n${Buffer.from(content).toString("base64")}`;
  const svg = '<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9"/>';
  const files = [picture("a.png", svg), picture("b.png", DOT), picture("c.svg", svg, "image/svg+xml")];
  await open("Pictures", multipart("mixed", ["\nSee", ...files, picture("winmail.dat", "x", "application/ms-tnef")]));
  await page.getByText("of this message is damaged").waitFor();
  await button("Preview b.png").locator("img").click();
  await page.getByRole("dialog").getByRole("img", { name: "b.png" }).waitFor();
  assert.deepEqual([await page.locator(".thumbnail").count(), await page.locator(".thumbnail img").count()], [2, 1]);
  await expectAccessible(page);
  await page.keyboard.press("ArrowRight");
  await page.getByRole("dialog", { name: "a.png" }).getByText("No preview is available").waitFor();
  await page.keyboard.press("Escape");
  await page.locator(".thumbnail:focus").waitFor();
});

test("images load for an allowed sender only if the message is authenticated", { skip }, async () => {
  const openChecked = (name: string, dmarc: string) =>
    open(
      name,
      `Content-Type: text/html\n\nHello <img src="https://a.example/${name}">`,
      `Received: from a.example ([192.0.2.1])\n\tby mx.example.org with ESMTP id 1\nAuthentication-Results: mx.example.org; dmarc=${dmarc} header.from=a.example\n`,
    );
  const image = page.frameLocator(".message iframe").locator("img[src]");
  await openChecked("first", "pass");
  await button("Always from this sender").click();
  await image.waitFor();
  await openChecked("forged", "fail");
  await page.getByText("may be forged").waitFor();
  await button("Show images").waitFor();
  await open("unchecked", 'Content-Type: text/html\n\nHello <img src="https://a.example/unchecked">');
  await button("Show images").waitFor();
  assert.equal(await button("Always from this sender").count(), 0);
  await openChecked("second", "pass");
  await image.waitFor();
  assert.equal(await page.locator(".sender-warning").count(), 0);
  await button("Stop showing").click();
  await openChecked("third", "pass");
  await button("Show images").waitFor();
  assert.deepEqual(proxied, ["https://a.example/first", "https://a.example/second"]);
});

test("a stranger with a colleague's name gets a warning, and the details explain the verdict", { skip }, async () => {
  const trace = [
    "Received: from a.example ([192.0.2.1])\n\tby mx.example.org with ESMTP id 1",
    "Authentication-Results: mx.example.org; dmarc=pass header.from=a.example",
    "X-Spam-Status: No, score=1.5 required=5.0 tests=FROM_NAME_COLLEAGUE=1.5\n",
  ];
  await open("Favour", "\nAre you at your desk?", trace.join("\n"));
  await page.getByText("colleague’s name, but writes from the outside address ben@a.example").waitFor();
  assert.equal(await page.locator(".spam-reason").count(), 0);
  await page.locator(".message-to").click();
  await page.getByText("passed the spam filter because few or no signs").waitFor();
});

test("a style sheet with escapes applies, and black text follows the dark theme", { skip }, async () => {
  await page.emulateMedia({ colorScheme: "dark" });
  const frame = page.frameLocator(".message iframe");
  const colour = () => frame.getByText("Note").evaluate((note) => getComputedStyle(note).color);
  const sheet = "<style>p{font-family:\\5B8B\\4F53} .a\\:b{display:none}</style>";
  await open("Black", `Content-Type: text/html\n\n${sheet}<p style="color:#000">Note</p><p class="a:b">Unseen</p>`);
  assert.equal(await colour(), "rgb(228, 231, 234)");
  assert.ok(await frame.getByText("Unseen").isHidden());
  await open("Red", 'Content-Type: text/html\n\n<p style="color:#c00">Note</p>');
  assert.equal(await colour(), "rgb(204, 0, 0)");
});

test("the menu prints its own message alone", { skip }, async () => {
  await open("Thread", "Message-ID: <1@a.example>\n\nEarlier");
  await page.keyboard.press("u");
  const threadId = await add("Thread", "References: <1@a.example>\n\nLater");
  await page.locator(`.row a[href$="/${threadId}"] [title="2 messages"]`).waitFor();
  await show("Thread", threadId);
  const later = page.locator(".message:not(.folded)", { hasText: "Later" });
  await page.evaluate(() => {
    window.print = () => {};
  });
  await later.getByRole("button", { name: "Actions for this message" }).click();
  await button("Print").click();
  await page.emulateMedia({ media: "print" });
  assert.ok(await later.isVisible());
  assert.equal(await page.locator(".message:visible").count(), 1);
  await page.evaluate(() => dispatchEvent(new Event("afterprint")));
  assert.equal(await page.locator(".message:visible").count(), 2);
  await page.emulateMedia({ media: null });
});

test("one click unsubscribes, and the link takes over if the server refuses", { skip }, async () => {
  const trace =
    "Received: from a.example ([192.0.2.1])\n\tby mx.example.org with ESMTP id 1\nAuthentication-Results: mx.example.org; dkim=pass header.d=a.example\n";
  const rest = "List-Unsubscribe: <https://a.example/u>\nList-Unsubscribe-Post: List-Unsubscribe=One-Click\n\nNews";
  const route = /\/unsubscribe\/a\d+\/e\d+$/;
  const unsubscribe = async (subject: string) => {
    await open(subject, rest, trace);
    await button("Unsubscribe").click();
    const response = page.waitForResponse(route);
    await page.getByRole("dialog").getByRole("button", { name: "Unsubscribe" }).click();
    return (await response).status();
  };
  // The server finds the message, but no signature in it.
  assert.equal(await unsubscribe("Unsigned news"), 422);
  await page.locator('.unsubscribe a[href="https://a.example/u"]:focus').waitFor();

  await page.route(route, (request) => request.fulfill({ status: 204 }), { times: 1 });
  await unsubscribe("Signed news");
  await button("Unsubscribed").waitFor();
  await expectAccessible(page);
});

test("flowed text, Reply-To, the source, the font and unsubscribing", { skip }, async () => {
  const fields = "Reply-To: list@b.example\nList-Unsubscribe: <mailto:leave@b.example?subject=Bye>\n";
  const text = `See https://a.exa \nmple/b\n> <b>quoted</b>\n${"A line of the long rest.\n".repeat(12_000)}`;
  await open("Flowed", `${fields}Content-Type: text/plain; format=flowed; delsp=yes\n\n${text}`);
  await page.locator('.plain-text a[href="https://a.example/b"]').waitFor();
  assert.equal(await page.locator(".text-quote").textContent(), "<b>quoted</b>");
  await page.getByText("Replies go to: list@b.example").waitFor();
  await button("Actions for this message").click();
  await button("View source").click();
  await page.getByRole("dialog").getByText("Only the first 256 kB").waitFor();
  assert.match((await page.locator(".blob-text").textContent()) ?? "", /^From: Ben <ben@a.example>\r\n/);
  await page.keyboard.press("Escape");

  await open("Short", `${fields}\nHello`);
  await button("Actions for this message").click();
  await expectAccessible(page);
  await page.keyboard.press("Escape");
  await page.locator(".message .menu").waitFor({ state: "detached" });
  await page.keyboard.press("Enter");
  await button("Fixed-width font").click();
  await page.locator(".fixed-width").waitFor();
  await page.getByRole("link", { name: "Unsubscribe" }).click();
  assert.equal(await page.getByLabel("Subject", { exact: true }).inputValue(), "Bye");
});
