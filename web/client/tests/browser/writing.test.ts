/** The composer, in Chromium. */
import assert from "node:assert/strict";
import { after, afterEach, before, beforeEach, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import type { Email } from "../../src/jmap/types.ts";
import { launchChromium } from "../server/chromium.ts";
import { WebServer } from "../server/http.ts";
import { JmapServer } from "../server/jmap.ts";
import { expectAccessible } from "./accessibility.ts";
import { until } from "./until.ts";

const TIMEOUT_MS = 20_000;

let server: WebServer;
let browser: Browser;
let page: Page;

before(async () => {
  browser = await launchChromium();
});

after(() => browser.close());

beforeEach(async () => {
  server = new WebServer(new JmapServer(20));
  const viewport = { width: 1440, height: 900 };
  const context = await browser.newContext({ locale: "en-GB", viewport, serviceWorkers: "block" });
  context.setDefaultTimeout(20_000);
  page = await context.newPage();
  page.on("pageerror", (error) => server.leaks.push(String(error)));
  await page.goto(await server.listen(0));
  await signIn();
});

afterEach(async () => {
  await page.context().close();
  server.close();
  assert.deepEqual(server.leaks, []);
});

const button = (name: string) => page.getByRole("button", { name, exact: true });
const editor = () => page.locator(".editor");
const recipients = () => page.getByLabel("To", { exact: true });

async function signIn(): Promise<void> {
  await page.getByLabel("Email address").fill("anna@example.org");
  await page.getByLabel("Password").fill("right");
  await page.keyboard.press("Enter");
  await page.locator(".row time").first().waitFor();
}

async function write(subject: string, to = "ben@example.org"): Promise<void> {
  await page.keyboard.press("c");
  await recipients().fill(to);
  await page.getByLabel("Subject", { exact: true }).fill(subject);
}

async function sentEmail(): Promise<Email> {
  await until(() => server.jmap.sent.length > 0, TIMEOUT_MS);
  return server.jmap.email(server.jmap.sent[0] ?? "") as Email;
}

test("a reply opens below its message, and keeps its text in every size and place", async () => {
  server.jmap.deliver("Time for tea", "Tea?");
  await page.locator(".row a", { hasText: "Time for tea" }).click();
  await page.locator(".answers").getByText("Reply", { exact: true }).click();
  await editor().waitFor();
  await page.keyboard.type("Yes.");
  const conversation = await page.locator(".conversation").boundingBox();
  const composer = await page.locator(".composer").boundingBox();
  assert.ok(conversation && composer && conversation.y + conversation.height <= composer.y + 1);
  assert.ok(composer.x >= conversation.x);
  await page.locator(".row a").nth(2).click();
  await page.locator(".composer.normal").waitFor();
  await button("Minimise").click();
  await editor().waitFor({ state: "hidden" });
  await button("Maximise").click();
  await expectAccessible(page, ".composer");
  await button("Send").click();
  assert.match((await sentEmail()).bodyValues.text?.value ?? "", /^Yes\./);
});

test("a complete address is taken as typed, and chips show addresses and mark outsiders", async () => {
  await page.keyboard.press("c");
  for (const keys of [["Tab"], ["ArrowDown", "Tab"]]) {
    await recipients().fill("ben@example.or");
    await page.getByRole("option", { name: "ben@example.org" }).waitFor();
    for (const key of keys) await page.keyboard.press(key);
  }
  const parts = await page.locator(".chip :is(span, small)").allInnerTexts();
  assert.deepEqual(parts, ["ben@example.or", "External", "Ben Okafor", "ben@example.org"]);
  await expectAccessible(page, ".composer");
});

test("Send stays in reach of many recipients, and waits for a dropped file", async () => {
  const many = Array.from({ length: 90 }, (_, index) => `colleague.${index}@example.org`);
  await write("Minutes", many.join(" "));
  let release = () => {};
  const released = new Promise<void>((resolve) => (release = resolve));
  await page.route("**/jmap/upload/**", (route) => released.then(() => route.continue()));
  const dataTransfer = await page.evaluateHandle(() => new DataTransfer());
  await dataTransfer.evaluate(({ items }) => items.add(new File(["a"], "a.txt")));
  await editor().dispatchEvent("dragover", { dataTransfer });
  await page.locator(".composer.dropping").waitFor();
  await editor().dispatchEvent("drop", { dataTransfer });
  await page.locator(".composer:not(.dropping) progress").waitFor();
  assert.ok(((await button("Send").boundingBox())?.y ?? 900) < 880);
  await button("Send").click();
  await page.getByText("when the upload has finished").waitFor();
  release();
  const { to, attachments } = await sentEmail();
  assert.deepEqual([to?.length, attachments[0]?.name], [90, "a.txt"]);
});

test("a refusal names the recipient without codes; Back closes the composer on a phone", async () => {
  await page.setViewportSize({ width: 390, height: 800 });
  await page.route("**/jmap/api", (route) => {
    const [[name, args, callId]] = route.request().postDataJSON().methodCalls;
    if (name !== "EmailSubmission/set") return route.continue();
    const description = "550 5.1.1 no such user here: bne@example.org";
    const refusal = { type: "invalidRecipients", description, invalidRecipients: ["bne@example.org"] };
    const notCreated = { [Object.keys(args.create)[0] ?? ""]: refusal };
    return route.fulfill({ json: { methodResponses: [[name, { notCreated }, callId]] } });
  });
  await write("Typo", "bne@example.org");
  await button("Send").click();
  await page.getByText("Not sent: There is no mailbox for bne@example.org. Check the spelling.").waitFor();
  await page.waitForFunction(() => history.state?.isCovered);
  await page.goBack();
  await page.locator(".composer").waitFor({ state: "detached" });
  await page.getByText("Saved to Drafts").waitFor();
});

test("plain text is sent alone, and is remembered", async () => {
  await write("Plain");
  await button("Plain text").click();
  await page.locator("textarea.editor").fill("word ".repeat(30).trim());
  await button("Send").click();
  const { bodyValues } = await sentEmail();
  assert.deepEqual(Object.keys(bodyValues), ["text"]);
  assert.match(bodyValues.text?.value ?? "", /^(word ){14}\r\n/);
  assert.ok(server.jmap.requests.some((request) => request.includes("format=flowed")));
  await page.keyboard.press("c");
  assert.equal(await page.locator("textarea.editor").inputValue(), "\n\nAnna Winter\n");
});

test("a scheduled message is found after a reload, and canceled into a draft", async () => {
  await write("Birthday");
  await button("Send later").click();
  await page.getByLabel("Date and time").fill("2020-01-01T08:00");
  await button("Schedule").click();
  await page.getByText("Choose a time between now and").waitFor();
  await expectAccessible(page, "dialog");
  await page.getByRole("button", { name: "Tomorrow morning" }).click();
  await page.getByText(/Will be sent on .* 0?8:00/).waitFor();
  const { id, sentAt } = await sentEmail();
  assert.equal(Date.parse(sentAt ?? ""), Date.parse([...server.jmap.submissions.values()][0]?.sendAt ?? ""));
  await page.reload();
  await page.getByRole("link", { name: "Scheduled" }).click();
  await page.locator(".row time", { hasText: /\d{4}.* 0?8:00/ }).waitFor();
  await button("Show").click();
  await expectAccessible(page, "dialog");
  await button("Cancel sending").click();
  await page.locator(".composer").getByRole("heading", { name: "Birthday" }).waitFor();
  assert.deepEqual([server.jmap.sent, server.jmap.email(id)?.keywords.$draft], [[], true]);
  await button("Show").waitFor({ state: "detached" });
});

test("deleting a message from Scheduled cancels it", async () => {
  await write("Regret");
  await button("Send later").click();
  await page.getByRole("button", { name: "Tomorrow morning" }).click();
  const { id } = await sentEmail();
  await page.getByRole("link", { name: "Scheduled" }).click();
  await page.locator(".row a", { hasText: "Regret" }).click();
  await page.locator(".conversation .scheduled-note").waitFor();
  await page.keyboard.press("#");
  await page.getByText("Sending cancelled").waitFor();
  assert.deepEqual([server.jmap.sent, server.jmap.email(id)?.keywords.$draft], [[], true]);
});

test("a template keeps its file and its picture when it is edited and used, and can be deleted", async () => {
  const row = (subject: string) => page.locator(".row a", { hasText: subject });
  await write("Welcome");
  await page
    .locator(".composer footer input[type=file]")
    .setInputFiles({ name: "a.txt", mimeType: "", buffer: Buffer.from("a") });
  await editor().click();
  await page.keyboard.type("Hello");
  await editor().evaluate(async (element) => {
    const canvas = new OffscreenCanvas(8, 8);
    canvas.getContext("2d");
    const clipboardData = new DataTransfer();
    clipboardData.items.add(new File([await canvas.convertToBlob()], "b.png", { type: "image/png" }));
    element.dispatchEvent(new ClipboardEvent("paste", { clipboardData, bubbles: true, cancelable: true }));
  });
  await editor().locator("img").waitFor();
  await button("Save as template").click();
  await page.getByText("Saved to Templates").waitFor();
  await page.locator(".composer").getByRole("button", { name: "Discard" }).click();
  await page.getByRole("link", { name: "Templates" }).click();
  await row("Welcome").click();
  await page.locator(".message-commands .menu-anchor > button").click();
  await button("Edit template").click();
  await page.getByLabel("Subject", { exact: true }).fill("Greeting");
  await button("Save as template").click();
  await editor().waitFor({ state: "detached" });
  await row("Welcome").waitFor({ state: "detached" });
  await row("Greeting").click();
  await button("Use template").click();
  await editor().locator("img").waitFor();
  await button("Send").click();
  const { subject, attachments, bodyValues } = await sentEmail();
  assert.deepEqual([subject, attachments.map(({ name }) => name).sort()], ["Greeting", ["a.txt", "b.png"]]);
  assert.match(bodyValues.html?.value ?? "", /Hello.*cid:/s);
  await page.reload();
  await row("Greeting").click();
  await page.locator(".action", { hasText: "Delete" }).click();
  await row("Greeting").waitFor({ state: "detached" });
});

test("a template is used with the current signature, and keeps what was typed below the old one", async () => {
  const earlier = "<div>Dear all</div><div><br></div><div data-signature><div>Tel 111</div><div>P.S. Soon</div></div>";
  await write("Welcome");
  await editor().press("Control+Home");
  await page.keyboard.type("Hello");
  await page.keyboard.press("Control+End");
  await page.keyboard.type("\nSee you");
  await button("Save as template").click();
  await page.getByText("Saved to Templates").waitFor();
  await page.locator(".composer").getByRole("button", { name: "Discard" }).click();
  const templates = server.jmap.mailboxes.find(({ name }) => name === "Templates")?.id ?? "";
  const old = server.jmap.email(server.jmap.deliver("Earlier", earlier, "text/html"));
  Object.assign(old ?? {}, { from: server.jmap.identities, mailboxIds: { [templates]: true } });
  Object.assign(server.jmap.identities[0] ?? {}, { textSignature: "Tel 222" });
  await page.getByRole("link", { name: "Templates" }).click();
  await page.reload();
  for (const [subject, text] of [
    ["Welcome", "Hello\n\nTel 222\nSee you\n"],
    ["Earlier", "Dear all\n\nTel 222\nP.S. Soon\n"],
  ] as const) {
    await page.locator(".row a", { hasText: subject }).click();
    await page.getByRole("heading", { name: subject }).waitFor();
    await button("Use template").click();
    await recipients().fill("clara@example.org");
    await button("Send").click();
    assert.equal((await sentEmail()).bodyValues.text?.value.replaceAll("\r", ""), text);
    server.jmap.sent.length = 0;
  }
});

test("a full account shows its usage until Trash is emptied, and a refused send says so", async () => {
  const banner = page.locator(".quota-warning");
  const trash = server.jmap.mailboxes.find(({ role }) => role === "trash")?.id ?? "";
  const kept = [...server.jmap.emails.values()].filter(({ mailboxIds }) => !mailboxIds[trash]).map(({ id }) => id);
  server.jmap.isFull = true;
  server.jmap.quota.used = server.jmap.quota.hardLimit;
  Object.assign(server.jmap.email(server.jmap.deliver("Large", "")) ?? {}, { mailboxIds: { [trash]: true } });
  await banner.getByText("Your mailbox is full: 10 GB of 10 GB used.").waitFor();
  await write("Urgent");
  await button("Send").click();
  await page.locator(".composer").getByText("then empty Trash").waitFor();
  await expectAccessible(page, ".reminders");
  await button("Empty Trash").click();
  server.jmap.quota.used = 0;
  await page.getByRole("dialog").getByText("all messages in Trash").waitFor();
  await page.getByRole("dialog").getByRole("button", { name: "Delete permanently" }).click();
  await banner.waitFor({ state: "detached" });
  assert.deepEqual([...server.jmap.emails.keys()], kept);
});

test("deleting a scheduled message that waits in Sent offers to cancel it", async () => {
  server.jmap.hasScheduledRole = false;
  await write("Regret");
  await button("Send later").click();
  await page.getByRole("button", { name: "Tomorrow morning" }).click();
  await page.getByText("Will be sent on").waitFor();
  await page.getByRole("link", { name: "Sent" }).click();
  await page.locator(".row a", { hasText: "Regret" }).click();
  await page.locator(".conversation .scheduled-note").waitFor();
  await page.keyboard.press("#");
  await button("Do not send").click();
  await page.getByText("Sending cancelled").waitFor();
  assert.deepEqual(server.jmap.sent, []);
});

test("a scheduled message that is being permanently deleted becomes a draft, and a deleted one is said to be gone", async () => {
  server.jmap.hasScheduledRole = false;
  for (const isGone of [false, true]) {
    await write("Twice");
    await button("Send later").click();
    await page.getByRole("button", { name: "Tomorrow morning" }).click();
    const { id } = await sentEmail();
    await page.getByRole("link", { name: "Sent" }).click();
    await page.locator(".row a", { hasText: "Twice" }).click();
    await page.locator(".conversation .scheduled-note").waitFor();
    await page.keyboard.press("#");
    await button("Cancel").click();
    await page.getByRole("link", { name: "Trash" }).click();
    await page.locator(".row a", { hasText: "Twice" }).click();
    // The time for undo does not run out, however slow the machine is.
    await page.clock.setFixedTime(Date.now());
    await page.locator(".action", { hasText: "Delete" }).click();
    await page.getByText("Permanently deleted").waitFor();
    if (isGone) server.jmap.execute(JSON.stringify({ methodCalls: [["Email/set", { destroy: [id] }, "c"]] }));
    await page.getByRole("link", { name: "Sent" }).click();
    await button("Show").click();
    await page.getByRole("dialog").getByRole("button", { name: "Cancel sending" }).click();
    await (isGone ? page.getByText("so there is no draft") : editor()).waitFor();
    // This sends the pending deletion.
    await page.clock.setSystemTime(Date.now() + 60_000);
    await page.reload();
    await page.waitForFunction(() => !Object.keys(localStorage).some((key) => key.includes(".outbox.")));
    assert.equal(server.jmap.email(id)?.keywords.$draft, isGone ? undefined : true);
    await button("Compose").first().waitFor();
  }
});

test("in a low window, a docked reply shows what it answers, and leaves room to write beside files", async () => {
  await page.setViewportSize({ width: 1200, height: 720 });
  await page.locator(".row a", { hasText: "Offsite in March" }).first().click();
  await page.locator(".answers").waitFor();
  await page.keyboard.press("r");
  await editor().waitFor();
  await page.waitForFunction(() => (document.querySelector(".conversation")?.scrollTop ?? 0) > 0);
  const files = [..."abcdef"].map((name) => ({
    name: `${name}-long-name.txt`,
    mimeType: "",
    buffer: Buffer.from(name),
  }));
  await page.locator("input[type=file]").setInputFiles(files);
  await page.locator(".composer .file small").nth(5).waitFor();
  assert.ok(((await editor().boundingBox())?.height ?? 0) > 170);
});

test("a message that waits for an upload is not displaced in silence", async () => {
  await write("Slow");
  await page.route("**/jmap/upload/**", () => {});
  await page.locator("input[type=file]").setInputFiles({ name: "a.txt", mimeType: "", buffer: Buffer.from("a") });
  await button("Send").click();
  await page.getByText("when the upload has finished").waitFor();
  await button("Compose").first().click();
  await page.locator(".composer.minimised").getByRole("heading", { name: "Slow" }).click();
  await page.getByText("when the upload has finished").waitFor();
  await page.keyboard.press("Escape");
  await page.getByText("Not sent: Saved to Drafts").waitFor();
});

test("a signature has a link and a logo, which is sent as a part and is not taken for an attachment", async () => {
  const [own] = server.jmap.identities;
  assert.ok(own);
  own.htmlSignature = '<div>Anna<img src="/leak" onerror="fetch(`/leak`)"></div>';
  await page.goto(new URL("#/settings", page.url()).href);
  await page.reload();
  await editor().click();
  await page.keyboard.press("Control+k");
  await page.getByLabel("Link address").fill("example.org");
  await page.getByLabel("Text to display").fill("Our site");
  await page.keyboard.press("Enter");
  const [chooser] = await Promise.all([page.waitForEvent("filechooser"), button("Insert image").click()]);
  await chooser.setFiles({ name: "logo.png", mimeType: "image/png", buffer: await page.screenshot() });
  await editor().locator("img[src^=data]").waitFor();
  await expectAccessible(page, ".identity");
  await button("Save").click();
  await button("Save").waitFor({ state: "detached" });
  assert.ok(JSON.stringify(server.jmap.identities).length < 30_000);
  await page.getByRole("link", { name: "Inbox" }).click();
  await write("Plan attached");
  await button("Send").click();
  await button("Send anyway").click();
  const { attachments, bodyValues } = await sentEmail();
  const html = bodyValues.html?.value ?? "";
  assert.match(html, /<a href="https:\/\/example.org">Our site/);
  assert.doesNotMatch(html, /onerror|leak|data:/);
  assert.deepEqual(
    attachments.map(({ cid }) => cid),
    [/src="cid:([^"]+)"/.exec(html)?.[1]],
  );
});

test("the composer returns after a sign-in, and leaves one draft", async () => {
  await write("Before");
  await page.locator(".composer").getByText("Saved", { exact: true }).waitFor();
  await page.route("**/jmap/api", (route) =>
    route.request().postData()?.includes("After") ? route.fulfill({ status: 401 }) : route.continue(),
  );
  await page.getByLabel("Subject", { exact: true }).fill("After");
  await page.getByLabel("Password").waitFor();
  await page.unroute("**/jmap/api");
  await signIn();
  await page.locator(".composer").getByText("Saved", { exact: true }).waitFor();
  assert.equal(await page.getByLabel("Subject", { exact: true }).inputValue(), "After");
  await page.getByRole("link", { name: "Drafts" }).click();
  await page.getByRole("heading", { name: "Drafts" }).waitFor();
  await until(
    async () => (await page.locator(".row-subject", { hasText: /^(Before|After)$/ }).count()) === 1,
    TIMEOUT_MS,
  );
});

test("text gets a colour and a size, and loses them again", async () => {
  await write("Styled");
  await editor().click();
  await page.keyboard.press("Control+Home");
  await page.keyboard.type("Urgent");
  await page.keyboard.press("Shift+Home");
  for (const name of ["Text colour", "Blue", "Text colour", "Red", "Text size", "Large"]) await button(name).click();
  await page.keyboard.press("End");
  for (const name of ["Text colour", "No colour", "Text size", "Normal"]) await button(name).click();
  await page.keyboard.type("plain");
  await button("Text colour").click();
  await expectAccessible(page, ".composer");
  await button("Send").click();
  const html = (await sentEmail()).bodyValues.html?.value ?? "";
  assert.match(html, /20px[^>]*><span[^>]*#c62828">Urgent<\/span><\/span>plain/);
  assert.doesNotMatch(html, /#1565c0/);
});
