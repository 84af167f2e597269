/** Search against the real server: results, matches, the form and saved searches. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { after, before, test } from "node:test";
import type { Browser, Locator, Page } from "playwright-core";
import type { Email, Mailbox, MailboxRole } from "../../src/jmap/types.ts";
import { launchChromium } from "../server/chromium.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { listenInFront } from "../server/front.ts";
import { expectAccessible } from "./accessibility.ts";
import { fillSignIn } from "./everyday-tasks.ts";
import { expectSoon } from "./server-state.ts";

const program = process.env.MAILROOK_BIN;
const skip = !program && "MAILROOK_BIN names no program";

const FILLER = "Nothing of note happens in this line.\n\n".repeat(60);

let cluster: Cluster;
let account: Account;
let mailboxes: Mailbox[];
let front: Server;
let browser: Browser;
let page: Page;
let day = 10;

/** Adds a read message, a day after the previous one. Replies join the conversation of their subject. */
async function add(role: MailboxRole, subject: string, text: string, more = {}): Promise<void> {
  const root = [`${subject.replace("Re: ", "")}@a.example`];
  const email = {
    subject,
    mailboxIds: { [mailboxes.find((mailbox) => mailbox.role === role)?.id ?? ""]: true },
    from: [{ name: "Joann", email: "joann@client.example" }],
    keywords: { $seen: true },
    receivedAt: `2025-04-${day++}T12:00:00Z`,
    [subject.startsWith("Re: ") ? "references" : "messageId"]: root,
    ...(text.startsWith("<") ? { htmlBody: [{ partId: "1", type: "text/html" }] } : { textBody: [{ partId: "1" }] }),
    bodyValues: { 1: { value: text } },
    ...more,
  };
  const { notCreated } = await cluster.call<{ notCreated: unknown }>(account, "Email/set", { create: { email } });
  assert.equal(notCreated, null);
}

async function signIn(width: number): Promise<Page> {
  const opened = await browser.newPage({
    locale: "en-GB",
    timezoneId: "UTC",
    viewport: { width, height: 800 },
    serviceWorkers: "block",
  });
  await fillSignIn(opened, `http://localhost:${(front.address() as AddressInfo).port}/`, account);
  await opened.keyboard.press("Enter");
  await opened.locator(".row time").first().waitFor();
  return opened;
}

before(async () => {
  if (!program) return;
  cluster = await Cluster.start(program, { backs: 1, fronts: 0 }, 1);
  account = cluster.accounts[0] as Account;
  mailboxes = (await cluster.call<{ list: Mailbox[] }>(account, "Mailbox/get", { ids: null })).list;
  await add("inbox", "Budget", `${FILLER}Please pay the invoice with vat, in private.\n\n${FILLER}`);
  await add("sent", "Re: Budget", "Paid.");
  await add("trash", "Re: Budget", "A walrus.");
  await add("inbox", "Re: Budget", "Thank you.");
  const lines = FILLER.replaceAll("\n", "<br>");
  const quote = `<blockquote type="cite">${lines}La <b>Reu</b>nión, the annual report. ${lines}</blockquote>`;
  await add("inbox", "Re: Plans", `<p style="display:none">Reunión</p><p>Keep it private.</p>${quote}`);
  const { blobId } = await cluster.upload(account, "item,count\r\nzeppelin,3\r\n");
  await add("inbox", "Stock", FILLER, {
    from: [{ name: "Ann García", email: "ann@client.example" }],
    attachments: [{ blobId, type: "text/csv", name: "hangar.csv", disposition: "attachment" }],
  });
  front = listenInFront(new URL(cluster.address), 0);
  await once(front, "listening");
  browser = await launchChromium();
  page = await signIn(1440);
});

after(async () => {
  await browser?.close();
  front?.close();
  front?.closeAllConnections();
  await cluster?.stop();
});

const button = (name: string, where = page) => where.getByRole("button", { name, exact: true });

const expectRows = (subjects: string[], where = page) =>
  expectSoon(() => where.locator(".row-subject").allTextContents(), subjects);

async function search(query: string, subjects: string[], where = page): Promise<void> {
  await where.getByRole("searchbox").fill(query);
  await where.keyboard.press("Enter");
  await where.locator(".list-title h1", { hasText: query }).waitFor();
  await expectRows(subjects, where);
}

/** Waits until no scrolling or clipping hides the element. */
function expectInView(target: Locator): Promise<void> {
  const isInView = (element: Element) => {
    const { left, right, top, height } = element.getBoundingClientRect();
    const frame = frameElement?.getBoundingClientRect() ?? { x: 0, y: 0 };
    const isHit = (x: number) =>
      parent.document.elementFromPoint(frame.x + x, frame.y + top + height / 2) === (frameElement ?? element);
    return element.checkVisibility() && [left + 3, right - 3].every(isHit);
  };
  return expectSoon(() => target.evaluate(isInView), true);
}

test("search: a result is a conversation that opens at its match, also after a reload", { skip }, async () => {
  await search("budget", ["Re: Budget"]);
  await search("invoices vat", ["Budget"]);
  await expectInView(page.locator(".row-preview mark").first());
  await page.locator(".row a").click();
  const marks = page.locator(".message-body mark");
  await expectInView(marks.first());
  assert.deepEqual(await marks.allTextContents(), ["invoice", "vat"]);
  assert.equal(await page.locator(".message").count(), 3);
  await page.reload();
  await expectInView(marks.first());
});

test("search: a match in the folded quote of an HTML message is in view", { skip }, async () => {
  await search("reunion", ["Re: Plans"]);
  await page.locator(".row a").click();
  const marks = page.frameLocator(".message iframe").locator("details mark");
  await expectInView(marks.first());
  assert.deepEqual(await marks.allTextContents(), ["Reu", "nión"]);
});

test("search: the attachment that matched is named in the row and in the message", { skip }, async () => {
  await search("zeppelin", ["Stock"]);
  await page.locator(".row-file", { hasText: "hangar.csv" }).click();
  await expectInView(page.locator(".found-in mark", { hasText: "zeppelin" }));
  await page.locator(".attachments mark", { hasText: "hangar.csv" }).waitFor();
  await expectAccessible(page);
});

test("search: the server finds what the operators ask for", { skip }, async () => {
  await search("“annual report”", ["Re: Plans"]);
  await search("rfc822msgid:Budget@a.example", ["Budget"]);
  await search("{zeppelin private} NOT invoice", ["Stock", "Re: Plans"]);
  await search("filetype:csv hasattachment:yes size:100 before:04/16/2025", ["Stock"]);
  await search("+vat", ["Budget"]);
  await search("from:ann@client.example", ["Stock"]);
});

test("search: a link leads to the matches in Trash", { skip }, async () => {
  await search("walrus", []);
  await page.getByRole("link", { name: "Show matches in Trash" }).click();
  await page.locator(".row a").click();
  await expectInView(page.locator(".message-body mark"));
});

test("search: a search from the form on a phone is saved for other browsers", { skip }, async () => {
  const phone = await signIn(375);
  await button("Advanced search", phone).click();
  const field = (name: string) => phone.getByRole("dialog").getByLabel(name, { exact: true });
  await field("From").fill("garcia");
  await phone.getByRole("option", { name: "Ann García" }).waitFor();
  await phone.keyboard.press("ArrowDown");
  await expectAccessible(phone, "dialog");
  await phone.keyboard.press("Enter");
  await field("Folder").selectOption({ label: "Inbox" });
  await field("On or after").fill("2025-04-15");
  await field("On or before").fill("2025-04-15");
  await button("Search", phone).click();
  await expectRows(["Stock"], phone);
  await button("Save search", phone).click();
  await field("Name").fill("Deliveries");
  await phone.keyboard.press("Enter");
  await button("Rename saved search", phone).waitFor();
  await phone.close();

  await page.evaluate(() => dispatchEvent(new Event("focus")));
  const link = page.getByRole("link", { name: "Deliveries" });
  await link.click();
  await expectRows(["Stock"]);
  const query = "from:ann@client.example in:inbox after:2025-04-15 until:2025-04-15";
  assert.equal(await page.getByRole("searchbox").inputValue(), query);
  await button("Remove saved search").click();
  await link.waitFor({ state: "detached" });
  await button("Undo").click();
  await link.waitFor();
});

test("search: filing a result spares Sent and Trash, and selecting all takes only the matches", { skip }, async () => {
  const args = { filter: { subject: "Budget" }, sort: [{ property: "receivedAt" }] };
  const { ids } = await cluster.call<{ ids: string[] }>(account, "Email/query", args);
  const roles = async () => {
    const { list } = await cluster.call<{ list: Email[] }>(account, "Email/get", { ids, properties: ["mailboxIds"] });
    return ids.map(
      (id) => mailboxes.find((mailbox) => list.find((email) => email.id === id)?.mailboxIds[mailbox.id])?.role,
    );
  };
  await search("invoice", ["Budget"]);
  await page.locator(".row a").click();
  await page.keyboard.press("e");
  await expectSoon(roles, ["archive", "sent", "trash", "archive"]);
  await page.locator(".select-all input").click();
  await page.locator(".selection-bar").getByRole("button", { name: "Delete" }).click();
  await expectSoon(roles, ["trash", "sent", "trash", "archive"]);
});

test("search: deleting a result leaves filed mail that did not match", { skip }, async () => {
  await add("archive", "Tender", "The contract.");
  await add("archive", "Re: Tender", "A narwhal.");
  await add("inbox", "Re: Tender", "That narwhal again.");
  const answered = page.waitForResponse((response) => response.request().postData()?.includes('"before"') ?? false);
  await search("narwhal", ["Re: Tender"]);
  await (await answered).finished();
  await page.locator(".row").getByRole("checkbox").click();
  await page.locator(".selection-bar").getByRole("button", { name: "Delete" }).click();
  await expectRows([]);
  await search("in:archive tender", ["Tender"]);
});

test("search: the start of an address finds it in Sent", { skip }, async () => {
  const field = page.getByRole("combobox", { name: "To", exact: true });
  /** Replaces the last lookup's results with none. */
  const missOnce = async () => {
    const answered = page.waitForResponse((response) => response.request().postData()?.includes('"bcc":"zz"') ?? false);
    await field.fill("zz");
    await (await answered).finished();
  };
  await page.keyboard.press("c");
  await missOnce();
  await add("sent", "Order", "Two.", { bcc: [{ name: "Jörg Quast", email: "sales.north@old-firm.example" }] });
  for (const typed of ["sal", "sales.nor", "sales.north@old-f", "sales.north@old-firm.exa", "jorg qu"]) {
    await field.fill(typed);
    await page.getByRole("option", { name: "Jörg Quast" }).waitFor();
    await missOnce();
  }
  await page.locator(".composer").getByRole("button", { name: "Discard" }).click();
});

/** Clicks the only row's Delete button, and returns the notices of permanent deletions once the page is drawn. */
async function deleteRow(): Promise<number> {
  await page.locator(".row").getByRole("button", { name: "Delete", includeHidden: true }).dispatchEvent("click");
  await page.evaluate(() => new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve))));
  return page.getByText("Permanently deleted").count();
}

for (const [subject, query] of [
  ["Lease", "gazebo"],
  ["Permit", "in:inbox gazebo"],
  ["Survey", "in:anywhere gazebo survey"],
] as const) {
  test(`search: deleting a result of "${query}" twice spares Sent, and destroys nothing`, { skip }, async () => {
    await add("inbox", subject, "A gazebo.");
    await add("sent", `Re: ${subject}`, "Signed.");
    await search(query, [subject]);
    let release = () => {};
    const released = new Promise<void>((resolve) => {
      release = resolve;
    });
    await page.route("**/jmap/api", (route) => released.then(() => route.continue()).catch(() => {}));
    try {
      assert.deepEqual([await deleteRow(), await deleteRow()], [0, 0]);
    } finally {
      release();
      await page.unrouteAll({ behavior: "wait" });
    }
    await search(`in:trash ${subject}`, [subject]);
    await search(`in:sent ${subject}`, [`Re: ${subject}`]);
  });
}

test("search: only a search of Trash deletes permanently", { skip }, async () => {
  await add("trash", "Flyer", "A pergola.");
  for (const scope of ["in:anywhere", "in:trash OR in:inbox", "in:trash"]) {
    await search(`${scope} pergola`, ["Flyer"]);
    assert.equal(await deleteRow(), scope === "in:trash" ? 1 : 0, scope);
  }
  await button("Undo").last().click();
});

test("search: a notice is shown while attachments are being indexed", { skip }, async () => {
  let isIndexing = true;
  await page.route("**/jmap/api", async (route) => {
    const json = await (await route.fetch()).json();
    for (const [method, response] of json.methodResponses) {
      if (method === "Email/query") response.isIndexing = isIndexing || undefined;
    }
    await route.fulfill({ json });
  });
  const notice = page.getByText("Some attachments cannot be searched yet.");
  await search("zeppelin", ["Stock"]);
  await notice.waitFor();
  isIndexing = false;
  await search("reunion", ["Re: Plans"]);
  await notice.waitFor({ state: "detached" });
  await page.unrouteAll({ behavior: "ignoreErrors" });
});
