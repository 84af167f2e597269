/** Drafts, their senders and a team's answers, in Chromium against the real server. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { after, afterEach, before, test } from "node:test";
import type { Browser } from "playwright-core";
import { launchChromium } from "../server/chromium.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { listenInFront } from "../server/front.ts";
import { DOT } from "../server/mail.ts";
import { expectAccessible } from "./accessibility.ts";
import { fillSignIn } from "./everyday-tasks.ts";
import { expectSoon, mailOf } from "./server-state.ts";
import { emailsOf, type FiledEmail, Writer } from "./writer.ts";

const program = process.env.MAILROOK_BIN;
const skip = !program && "MAILROOK_BIN names no program";

let cluster: Cluster;
let browser: Browser;
let front: Server;
let anna: Account;
let ben: Account;
let writer: Writer;

before(async () => {
  if (!program) return;
  [cluster, browser] = await Promise.all([Cluster.start(program, { backs: 1, fronts: 0 }, 2), launchChromium()]);
  [anna, ben] = cluster.accounts as [Account, Account];
  front = listenInFront(new URL(cluster.address), 0);
  await once(front, "listening");
  writer = await Writer.signIn(browser, cluster, `http://localhost:${(front.address() as AddressInfo).port}/`, anna);
});

afterEach(() => {
  writer?.link.set("up");
  assert.deepEqual(writer?.errors.splice(0) ?? [], []);
});

after(async () => {
  await writer?.leave();
  await browser?.close();
  front?.close();
  front?.closeAllConnections();
  await cluster?.stop();
});

/** Waits until Anna has exactly one message with this subject, in this folder. */
async function only(role: string, subject: string): Promise<FiledEmail> {
  const read = async () => (await emailsOf(cluster, anna)).filter((email) => email.subject === subject);
  await expectSoon(() => writer.localDrafts(), 0);
  await expectSoon(async () => (await read()).map((email) => email.role), [role]);
  return (await read())[0] as FiledEmail;
}

function expectInTeam(subject: string, expected: string[]): Promise<void> {
  return expectSoon(() => mailOf(cluster, anna, { subject, ...writer.inTeam }), expected);
}

async function openTeamMail(subject: string): Promise<void> {
  const head = `From: Ben <${ben.user}>\nTo: ${writer.team}\nCc: Clara <clara@example.org>\nSubject: ${subject}\nMessage-ID: <${subject}@example.org>`;
  const html = 'Content-Type: text/html\n\n<p>Twelve chairs</p><img src="cid:logo">';
  const logo = `Content-Type: image/png\nContent-ID: <logo>\nContent-Transfer-Encoding: base64\n\n${Buffer.from(DOT).toString("base64")}`;
  const source = `${head}\nContent-Type: multipart/related; boundary=b\n\n--b\n${html}\n--b\n${logo}\n--b--\n`;
  await cluster.importMessage(anna, source, writer.inTeam);
  await writer.openFolder("Inbox", true);
  await writer.row(subject).click();
  await writer.page.getByRole("heading", { name: subject, exact: true }).waitFor();
  await writer.page.locator(".answers").waitFor();
}

async function openDraft(subject: string): Promise<void> {
  await writer.openFolder("Drafts");
  await writer.row(subject).click();
  await writer.composer.waitFor();
}

function addDraft(subject: string, fields: object): Promise<void> {
  const body = { textBody: [{ partId: "1", type: "text/plain" }], bodyValues: { 1: { value: "Hello" } } };
  return cluster.addMessage(anna, "drafts", {
    subject,
    to: [{ email: ben.user }],
    keywords: { $draft: true },
    ...body,
    ...fields,
  });
}

test("a change of sender replaces only an unedited signature", { skip }, async () => {
  const { keyboard } = writer.page;
  await writer.compose(ben.user, "Signed");
  await keyboard.press("Control+End");
  await keyboard.type("\nPS");
  await writer.chooseSender(true);
  await writer.composer.locator(".editor").getByText("The team").click();
  await keyboard.type(" and I");
  await writer.chooseSender(false);
  await writer.button("Close").click();
  assert.equal((await only("drafts", "Signed")).text, "The team and I\nPS\n");
});

test("a reply takes keys before its quotation loads, and reaches the team also when reopened", { skip }, async () => {
  await openTeamMail("Order");
  writer.link.set("cut");
  await writer.page.keyboard.type("rDear Sir");
  await writer.crash();
  await writer.button("Show quoted text").click();
  await writer.page.keyboard.type(",");
  await writer.button("Close").click();
  const { text, attachments } = await only("drafts", "Re: Order");
  assert.match(text, /^Dear Sir,\n\nThe team\n\nOn .* Ben wrote:\n> Twelve chairs/);
  assert.equal(attachments.length, 1);
  await writer.openFolder("Inbox", true);
  await writer.row("Order").click();
  await writer.page.locator(".message.folded", { hasText: "Dear Sir," }).click();
  await writer.button("Send").click();
  await expectInTeam("Order", ["Inbox: Order $answered $seen", "Sent: Re: Order $seen"]);
});

test("a forward names Cc, and canceling it removes the team's copy", { skip }, async () => {
  await openTeamMail("Offer");
  await writer.page.keyboard.type(`f${ben.user},`);
  await writer.composer.getByText("Cc: Clara <clara@example.org>").waitFor();
  // The notice with Undo stays, however slow the machine is.
  await writer.page.evaluate(() => {
    const original = window.setTimeout;
    Object.assign(window, { setTimeout: (run: () => void, ms = 0) => (ms === 10_000 ? 0 : original(run, ms)) });
  });
  for (const isUndone of [true, false]) {
    await writer.button("Send later").click();
    await writer.page.getByRole("button", { name: "Tomorrow morning" }).click();
    await expectInTeam("Offer", ["Inbox: Offer $forwarded $seen", "Sent: Fwd: Offer $seen"]);
    if (!isUndone) await writer.openFolder("Sent");
    for (const name of isUndone ? ["Undo"] : ["Show", "Cancel sending"]) {
      await writer.page.getByRole("button", { name, exact: true }).click();
    }
    await expectInTeam("Offer", ["Inbox: Offer $seen"]);
  }
  await writer.button("Close").click();
});

test("a refusal leaves the next message its window and its keys", { skip }, async () => {
  await writer.compose(`nobody-${ben.user}`, "Refused");
  await writer.chooseSender(true);
  writer.link.set("cut");
  await writer.button("Send").click();
  await writer.compose(ben.user, "Next");
  await writer.page.keyboard.type("Half a ");
  writer.link.set("up");
  await writer.page.locator(".notice", { hasText: "Not sent" }).waitFor();
  await writer.page.keyboard.type("sentence");
  await expectAccessible(writer.page, ".composer");
  await writer.button("Close").click();
  assert.match((await only("drafts", "Next")).text, /^Half a sentence\n/);
  await writer.page.getByRole("heading", { name: "Refused" }).click();
  await writer.composer.getByText("There is no mailbox").waitFor();
  await writer.button("Close").click();
  await expectInTeam("Refused", []);
});

test("another client's draft keeps its sender and fields, and the keys typed while it loads", { skip }, async () => {
  const from = [{ name: "Orders", email: anna.user.replace("@", "+shop@") }];
  const replyTo = [{ name: null, email: "desk@example.org" }];
  await addDraft("Foreign", {
    from,
    replyTo,
    keywords: {},
    "header:X-Priority": " 1",
    "header:X-Mozilla-Draft-Info": " internal",
  });
  await writer.openFolder("Drafts");
  await writer.row("Foreign").waitFor();
  writer.link.set("cut");
  await writer.row("Foreign").click();
  await writer.page.keyboard.type("See: ");
  writer.link.set("up");
  await writer.button("Send").click();
  const sent = await only("sent", "Foreign");
  const extra = sent.headers?.flatMap(({ name, value }) => (name.startsWith("X-") ? `${name}:${value}` : []));
  assert.deepEqual([sent.from, sent.replyTo, extra, sent.text], [from, replyTo, ["X-Priority: 1"], "See: Hello\n"]);
});

test("an expired session keeps text, a file and half an address from other users; signing out warns", {
  skip,
}, async () => {
  const signIn = async (account: Account) => {
    await fillSignIn(writer.page, writer.link.address, account);
    await writer.page.keyboard.press("Enter");
  };
  const signOut = async () => {
    await writer.page.locator("button.account").click();
    await writer.page.getByRole("button", { name: "Sign out" }).click();
  };
  writer.link.set("cut");
  await writer.compose(ben.user, "Expired");
  await writer.composer.locator("[type=file]").setInputFiles({ name: "a.txt", mimeType: "", buffer: Buffer.from("a") });
  await writer.composer.getByLabel("To", { exact: true }).fill("clara@exam");
  await writer.page.context().clearCookies();
  await writer.crash();
  await signIn(ben);
  // A request that gets 401 can show the form before signing out has reloaded the page.
  await Promise.all([writer.page.waitForEvent("load"), signOut()]);
  await writer.page.getByLabel("Password", { exact: true }).waitFor();
  await signIn(anna);
  await writer.composer.locator(".file small").waitFor();
  const { to, attachments } = await only("drafts", "Expired");
  assert.deepEqual([to?.[1]?.email, attachments[0]?.name], ["clara@exam", "a.txt"]);

  writer.link.set("cut");
  await writer.page.keyboard.type("Secret");
  await signOut();
  await writer.page.getByText("was not completed").waitFor();
  assert.equal(await writer.localDrafts(), 1);
  writer.link.set("up");
  await signIn(anna);
  await writer.button("Close").click();
  await expectSoon(async () => JSON.stringify(await emailsOf(cluster, anna)).includes("Secret"), true);
});

test("on a phone, an outage hides no control, and Send reports a colleague's reply", { skip }, async () => {
  await openTeamMail("Phone");
  const { page, inTeam } = writer;
  await page.keyboard.press("c");
  await writer.composer.getByText("The team").waitFor();
  await writer.button("Close").click();
  await page.keyboard.type("rHello");
  const { ids } = await cluster.call<{ ids: string[] }>(anna, "Email/query", {
    ...inTeam,
    filter: { subject: "Phone" },
  });
  await cluster.call(anna, "Email/set", { ...inTeam, update: { [`${ids[0]}`]: { "keywords/$answered": true } } });
  await page.locator(".row", { hasText: "Phone" }).getByRole("img", { name: "Replied" }).waitFor();
  writer.link.set("cut");
  await page.keyboard.type("!");
  await writer.button("Send").click();
  await writer.composer.getByText("Someone has replied").waitFor();
  await page.getByText("No answer from the server").waitFor();
  await page.setViewportSize({ width: 375, height: 700 });
  assert.equal(await writer.composer.evaluate((element) => element.scrollWidth), 375);
  await writer.button("Close").click();
  await writer.composer.waitFor({ state: "detached" });
  await page.setViewportSize({ width: 1440, height: 900 });
  writer.link.set("up");
  await only("drafts", "Re: Phone");
});

test("a crash keeps keys typed while loading, and resumes no Send undone while storage failed", { skip }, async () => {
  await writer.openFolder("Drafts");
  await addDraft("Slow", {});
  await writer.row("Slow").waitFor();
  writer.link.set("cut");
  await writer.compose(ben.user, "Stale");
  await writer.button("Send").click();
  await expectSoon(() => writer.localDrafts(), 1);
  await writer.page.evaluate(() => void Object.assign(IDBObjectStore.prototype, { put: null }));
  await writer.page.getByRole("button", { name: "Undo", exact: true }).click();
  await writer.button("Close").click();
  await writer.row("Slow").click();
  await writer.page.keyboard.type("Early");
  await writer.crash();
  await writer.page.getByRole("img", { name: "may be out of date" }).waitFor();
  assert.equal(await writer.composer.locator(".editor").inputValue(), "Early");
  await writer.button("Close").click();
  await only("drafts", "Stale");
  await writer.page.locator(".composer").getByRole("button", { name: "Close" }).click();
});

test("Undo cancels a message that a crashed tab has scheduled", { skip }, async () => {
  await writer.compose(ben.user, "Resumed");
  await writer.page.evaluate(() => {
    const original = window.fetch;
    window.fetch = (url, init) =>
      original(url, init).then((response) =>
        String(init?.body).includes("HOLDUNTIL") ? new Promise<never>(() => {}) : response,
      );
  });
  await writer.button("Send later").click();
  await writer.page.getByRole("button", { name: "Tomorrow morning" }).click();
  await expectSoon(
    async () =>
      (await emailsOf(cluster, anna)).some(({ subject, role }) => subject === "Resumed" && role === "scheduled"),
    true,
  );
  await writer.crash();
  await writer.page.getByRole("button", { name: "Undo", exact: true }).click();
  await writer.button("Close").click();
  await only("drafts", "Resumed");
});

test("a reopened draft shows an incomplete address as it was typed", { skip }, async () => {
  await writer.compose("Jörg de Vries (sales): jo@", "Incomplete");
  await writer.button("Close").click();
  await only("drafts", "Incomplete");
  await writer.crash();
  await writer.openFolder("Drafts");
  await writer.row("Incomplete").click();
  await writer.button("Send").click();
  await writer.composer
    .getByRole("alert")
    .getByText(/Jörg de Vries \(sales\) ?: jo@/)
    .waitFor();
  await writer.button("Close").click();
});

test("without a browser, mail in Scheduled is sent and filed, unless it was deleted", { skip }, async () => {
  const create = async (type: string, object: object, more = {}) =>
    (await cluster.call<{ created: { x: { id: string } } }>(ben, `${type}/set`, { create: { x: object }, ...more }))
      .created.x.id;
  const mailboxIds = { [await create("Mailbox", { name: "Later", role: "scheduled" })]: true };
  const elsewhere = { [await create("Mailbox", { name: "Unsent" })]: true };
  const identityId = (await cluster.call<{ list: { id: string }[] }>(ben, "Identity/get", { ids: null })).list[0]?.id;
  const envelope = { mailFrom: { email: ben.user, parameters: { HOLDFOR: "8" } }, rcptTo: [{ email: anna.user }] };
  for (const subject of ["Timed, deleted", "Timed, kept"]) {
    const emailId = await create("Email", { mailboxIds: elsewhere, subject, from: [{ email: ben.user }] });
    await create(
      "EmailSubmission",
      { emailId, identityId, envelope },
      { onSuccessUpdateEmail: { "#x": { mailboxIds } } },
    );
    if (subject.endsWith("deleted")) await cluster.call(ben, "Email/set", { destroy: [emailId] });
  }
  const view = { subject: "Timed" };
  await expectSoon(() => mailOf(cluster, ben, view), ["Drafts: Timed, deleted $draft $seen", "Sent: Timed, kept"]);
  await expectSoon(() => mailOf(cluster, anna, view), ["Inbox: Timed, kept"]);
});

test("Send asks once about a message without subject and text", { skip }, async () => {
  await writer.compose(ben.user, "");
  await writer.button("Send").click();
  await writer.composer.getByText("without a subject or text").waitFor();
  await writer.button("Send anyway").click();
  await writer.page.locator(".notice").getByText("Sent", { exact: true }).waitFor();
});

test("a draft whose sender was revoked is sent only after another is chosen", { skip }, async () => {
  await addDraft("Revoked", { from: [{ email: writer.team }] });
  cluster.command("account", "team", "remove", writer.team, anna.user);
  await writer.page.getByRole("list", { name: writer.team }).waitFor({ state: "detached" });
  await writer.page.reload();
  await openDraft("Revoked");
  await writer.button("Send").click();
  await writer.composer.getByText(`You cannot send from ${writer.team}.`).waitFor();
  await writer.composer.locator("select").selectOption({ index: 1 });
  await writer.button("Send").click();
  assert.equal((await only("sent", "Revoked")).from?.[0]?.email, anna.user);
});
