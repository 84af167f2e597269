/** The message list and the folders: whole-folder commands, dragging, layout and search. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Mailbox } from "../../src/jmap/types.ts";
import { expectAccessible } from "./accessibility.ts";
import { typeSequence } from "./key-sequence.ts";
import { button, page, server, signInBeforeEach } from "./signed-in.ts";
import { until } from "./until.ts";

const TIMEOUT_MS = 15_000;

signInBeforeEach({ messageCount: 1_300, timeoutMs: TIMEOUT_MS, context: { viewport: { width: 1400, height: 800 } } });

const link = (name: string) => page.locator(".folders").getByRole("link", { name });
const row = (position: number) => page.locator(`.row[aria-posinset="${position}"]`);
const notice = (text: string) => page.locator(".notice").getByText(text).waitFor();

function folder(name: string): Mailbox {
  const [response] = server.jmap.execute(JSON.stringify({ methodCalls: [["Mailbox/get", {}, "c"]] })).methodResponses;
  const found = ((response?.[1].list ?? []) as Mailbox[]).find((mailbox) => mailbox.name === name);
  assert.ok(found, name);
  return found;
}

function moveOnServer(id: string, name: string): void {
  const update = { [id]: { mailboxIds: { [folder(name).id]: true } } };
  server.jmap.execute(JSON.stringify({ methodCalls: [["Email/set", { update }, "c"]] }));
}

test("a whole folder moves at once during an outage, without later mail, and the move can be undone", async () => {
  const [inbox, archive] = [folder("Inbox").totalEmails, folder("Archive").totalEmails];
  assert.ok(inbox > 500, "more than one batch");
  server.isDown = true;
  await page.getByLabel("Select all").check();
  server.jmap.deliver("After the click", "Hello");
  await page.keyboard.press("e");
  await page.getByText("Your inbox is empty").waitFor();
  await page.getByRole("progressbar").waitFor();
  await expectAccessible(page);
  server.isDown = false;
  await notice("Archived");
  assert.deepEqual([folder("Inbox").totalEmails, folder("Archive").totalEmails], [1, archive + inbox]);
  await button("Undo").click();
  await until(() => folder("Inbox").totalEmails === inbox + 1, TIMEOUT_MS);
  assert.equal(folder("Archive").totalEmails, archive);
});

test("a deselected row stays, and emptying the trash asks first", async () => {
  server.jmap.deliver("Keep me", "One");
  server.jmap.deliver("Keep me", "Two");
  await row(1).locator(".row-members", { hasText: "2" }).waitFor();
  await row(1).getByText("Keep me").waitFor();
  await typeSequence(page, "*a");
  await row(1).getByRole("checkbox").uncheck();
  await page.keyboard.press("#");
  await notice("Moved to trash");
  assert.equal(folder("Inbox").totalEmails, 2);
  await link("Trash").click();
  await page.getByText(/^[\d,]{3,} conversations/).waitFor();
  await typeSequence(page, "*a#");
  await page.getByRole("dialog").waitFor();
  await expectAccessible(page);
  // Cancel has the focus.
  await page.keyboard.press("Enter");
  await page.getByRole("dialog").waitFor({ state: "detached" });
  await button("Clear selection").click();
  assert.ok(folder("Trash").totalEmails > 500);
  await button("More").click();
  await button("Empty folder").click();
  await page.getByRole("dialog").getByRole("button", { name: "Delete permanently" }).click();
  await notice("Permanently deleted");
  assert.deepEqual([folder("Trash").totalEmails, folder("Inbox").totalEmails], [0, 2]);
});

test("emptying the trash during an outage spares mail that is put there later", async () => {
  const [early, late] = [server.jmap.deliver("Early", "One"), server.jmap.deliver("Late", "Two")];
  moveOnServer(early, "Trash");
  await page.goto(`${page.url().split("#")[0]}#/trash`);
  await page.getByRole("heading", { name: "Trash" }).waitFor();
  await row(1).getByText("Early").waitFor();
  // The code of dialogs is loaded after the rows, and the outage must not cut it off.
  await button("New folder").click();
  await page.getByRole("dialog").getByRole("button", { name: "Cancel" }).click();
  server.isDown = true;
  await button("More").click();
  await button("Empty folder").click();
  await page.getByRole("dialog").getByRole("button", { name: "Delete permanently" }).click();
  await page.getByRole("progressbar").waitFor();
  moveOnServer(late, "Trash");
  server.isDown = false;
  await notice("Permanently deleted");
  assert.deepEqual([server.jmap.email(early)?.subject, server.jmap.email(late)?.subject], [undefined, "Late"]);
});

test("a reply that arrives in a selected conversation is not moved with it", async () => {
  const first = server.jmap.deliver("Selected", "One");
  await row(1).getByText("Selected").waitFor();
  await row(1).getByRole("checkbox").check();
  const reply = server.jmap.deliver("Selected", "Two");
  await row(1).locator(".row-members", { hasText: "2" }).waitFor();
  await page.locator(".selection-bar").getByRole("button", { name: "Archive" }).click();
  const isArchived = (id: string) => folder("Archive").id in (server.jmap.email(id)?.mailboxIds ?? {});
  await until(() => isArchived(first), TIMEOUT_MS);
  assert.ok(!isArchived(reply));
});

test("signing out removes the senders whose images are always shown", async () => {
  const key = "mailrook.imageSenders.anna@example.org";
  await page.evaluate((key) => localStorage.setItem(key, '["ben@a.example"]'), key);
  await page.reload();
  await button("Settings").click();
  await page.getByText("ben@a.example").waitFor();
  await page.locator(".account").click();
  await page.locator(".side").getByRole("button", { name: "Sign out" }).click();
  await page.getByLabel("Email address").waitFor();
  assert.doesNotMatch(await page.evaluate(() => Object.keys(localStorage).join()), /imageSenders/);
});

test("a folder is marked as read, and rows are dragged to a folder", async () => {
  assert.ok(folder("Inbox").unreadEmails > 0);
  await button("More").click();
  await button("Mark all as read").click();
  await notice("Marked as read");
  await until(() => folder("Inbox").unreadEmails === 0, TIMEOUT_MS);
  for (const subject of ["One", "Two", "Three"]) server.jmap.deliver(subject, "Hello");
  await row(1).getByText("Three").waitFor();
  await row(1).dragTo(link("Travel"));
  await until(() => folder("Travel").totalEmails === 1, TIMEOUT_MS);
  await button("Undo").click();
  await until(() => folder("Travel").totalEmails === 0, TIMEOUT_MS);
  for (const position of [1, 2]) await row(position).getByRole("checkbox").check();
  await row(2).dragTo(link("Receipts"));
  await until(() => folder("Receipts").totalEmails === 2, TIMEOUT_MS);
});

test("a folder is created, renamed and deleted through dialogs", async () => {
  const enter = async (name: string) => {
    await page.getByLabel("Folder name").fill(name);
    await page.keyboard.press("Enter");
    await link(name).click();
    await button("More").click();
  };
  await button("New folder").click();
  await enter("Plans");
  await button("Rename").click();
  assert.equal(await page.getByLabel("Folder name").inputValue(), "Plans");
  await enter("Ideas");
  await button("Delete folder").click();
  await link("Ideas").waitFor({ state: "detached" });
});

test("pane widths and compact rows are remembered, and going back keeps the place", async () => {
  const width = async (pane: string) => (await page.locator(pane).boundingBox())?.width ?? 0;
  const side = await width(".side");
  await page.getByRole("separator", { name: "folder list" }).press("ArrowRight");
  await page.getByRole("separator", { name: "message list" }).hover();
  await page.mouse.down();
  await page.mouse.move(800, 400);
  await page.mouse.up();
  await button("Settings").click();
  await page.getByLabel("Compact message list").check();
  await link("Inbox").click();
  await page.reload();
  assert.equal((await row(1).boundingBox())?.height, 48);
  assert.ok(Math.abs((await width(".side")) - side - 16) <= 1);
  assert.ok(Math.abs((await width(".side")) + (await width(".list-pane")) - 800) <= 1);
  await page.locator(".list-scroller").evaluate((list) => list.scrollTo(0, 300 * 48));
  const top = (await row(301).boundingBox())?.y;
  await link("Starred").click();
  await page.getByRole("heading", { name: "Starred" }).waitFor();
  await row(1).getByRole("button", { name: "Remove star" }).waitFor();
  await page.goBack();
  assert.equal((await row(301).boundingBox())?.y, top);
});

test("arrows and Space scroll a long message, and search names an unknown operator", async () => {
  server.jmap.deliver("Long", "A line\n".repeat(300));
  await row(1).getByText("Long", { exact: true }).click();
  await page.locator(".answers").waitFor();
  for (const [key, least] of [
    ["ArrowDown", 40],
    ["Space", 400],
  ] as const) {
    await page.keyboard.press(key);
    await page.waitForFunction((least) => (document.querySelector(".conversation")?.scrollTop ?? 0) > least, least);
  }
  await page.getByRole("searchbox").fill("subject:Long OR category:work");
  await page.keyboard.press("Enter");
  await page.getByText("searched as plain text: category:work").waitFor();
  await row(1).locator(".row-subject", { hasText: "Long" }).waitFor();
});

test("the conversation's toolbar leaves the selected rows alone", async () => {
  const archived = folder("Archive").totalEmails;
  server.jmap.deliver("Only me", "One");
  await page.locator(".row a", { hasText: "Only me" }).click();
  await page.getByLabel("Select all").check();
  await page.locator(".conversation").getByRole("button", { name: "Move to…" }).click();
  assert.equal(await page.locator(".menu").count(), 1);
  await page.getByRole("combobox", { name: "Move to…" }).press("Escape");
  await page.locator(".action", { hasText: "Archive" }).click();
  await notice("Archived");
  await until(() => folder("Archive").totalEmails > archived, TIMEOUT_MS);
  assert.equal(folder("Archive").totalEmails, archived + 1);
});

test("a label is set on a conversation and on a whole folder, finds its mail, and is removed", async () => {
  const labelled = (hasKeyword: string) => {
    const call = ["Email/query", { filter: { hasKeyword }, limit: 5_000 }, "c"];
    const [response] = server.jmap.execute(JSON.stringify({ methodCalls: [call] })).methodResponses;
    return ((response?.[1].ids ?? []) as string[]).length;
  };
  server.jmap.deliver("Rent", "Due");
  await page.locator(".row a", { hasText: "Rent" }).click();
  await button("Labels").click();
  await page.getByLabel("New label").fill("$seen");
  await page.getByRole("alert").getByText("reserved").waitFor();
  await page.getByLabel("New label").fill("Büro 2");
  await page.keyboard.press("Enter");
  await row(1).getByText("Büro 2", { exact: true }).waitFor();
  await until(() => labelled("b=c3=bcro=202") === 1, TIMEOUT_MS);
  await expectAccessible(page);
  await button("Büro 2").click();
  await row(2).waitFor({ state: "detached" });
  await row(1).getByText("Rent").waitFor();

  await link("Inbox").click();
  await row(2).waitFor();
  await page.getByLabel("Select all").check();
  await button("Labels").click();
  await expectAccessible(page, "dialog[open]");
  await page.getByRole("checkbox", { name: "büro 2" }).check();
  await page.getByRole("checkbox", { name: "büro 2" }).uncheck();
  await page.getByLabel("New label").fill("work");
  await button("Done").click();
  await until(() => labelled("work") === folder("Inbox").totalEmails && labelled("b=c3=bcro=202") === 0, TIMEOUT_MS);
});
