/** "Recently deleted", against the real server. `MAILROOK_SCREENSHOTS` names a directory for pictures of it. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { connect } from "node:tls";
import type { Page } from "playwright-core";
import type { Mailbox } from "../../src/jmap/types.ts";
import { launchChromium } from "../server/chromium.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { listenInFront } from "../server/front.ts";
import { expectAccessibleInBothThemes } from "./accessibility.ts";
import { fillSignIn } from "./everyday-tasks.ts";
import { mailOf } from "./server-state.ts";

const program = process.env.MAILROOK_BIN;
const skip = !program && "MAILROOK_BIN names no program";

/** Runs commands in one IMAP session. Each must succeed. */
async function runImap(cluster: Cluster, { user, password }: Account, commands: string[]): Promise<void> {
  const socket = connect(cluster.imapsPort, "127.0.0.1", { rejectUnauthorized: false });
  const left = [`LOGIN ${user} "${password}"`, ...commands];
  try {
    for await (const line of createInterface(socket)) {
      const isGreeting = left.length > commands.length;
      if (!isGreeting && !line.startsWith("a ")) continue;
      assert.match(line, /^[a*] OK/);
      if (left.length === 0) return;
      socket.write(`a ${left.shift()}\r\n`);
    }
    assert.fail(`the connection closed before ${left[0]}`);
  } finally {
    socket.destroy();
  }
}

function append(mailbox: string, subject: string): string {
  const message = `From: Maria Lenz <lenz@a.example>\r\nSubject: ${subject}\r\n\r\nText\r\n`;
  return `APPEND ${mailbox} {${message.length}+}\r\n${message}`;
}

async function saveScreenshot(page: Page, name: string): Promise<void> {
  const directory = process.env.MAILROOK_SCREENSHOTS;
  if (directory) await page.screenshot({ path: join(directory, `deleted-${name}.png`) });
}

test("a folder that Thunderbird has deleted, and a message from Trash, come back in place", { skip }, async (t) => {
  const cluster = await Cluster.start(program ?? "", { backs: 1, fronts: 0 }, 1);
  const front = listenInFront(new URL(cluster.address), 0);
  const [browser] = await Promise.all([launchChromium(), once(front, "listening")]);
  t.after(async () => {
    await browser.close();
    front.close();
    front.closeAllConnections();
    await cluster.stop();
  });
  const [anna] = cluster.accounts as [Account];
  await runImap(cluster, anna, [
    "CREATE Work/Projects",
    append("Work/Projects", "Plan"),
    append("Work/Projects", "Budget"),
    append("INBOX", "Invoice"),
    append("INBOX", "Advert"),
    "SELECT INBOX",
    "MOVE 1:* Trash",
    "RENAME Work/Projects Trash/Projects",
    "DELETE Trash/Projects",
    "SELECT Trash",
    "STORE 1:* +FLAGS (\\Deleted)",
    "EXPUNGE",
  ]);
  assert.deepEqual(await mailOf(cluster, anna), []);

  const page = await browser.newPage({ locale: "en-GB", serviceWorkers: "block" });
  await fillSignIn(page, `http://localhost:${(front.address() as AddressInfo).port}/`, anna);
  await page.keyboard.press("Enter");
  await page.locator(".folders").getByRole("link", { name: "Recently deleted" }).click();
  await page.getByText("for up to 14 days").waitFor();
  const invoice = page.getByRole("checkbox", { name: /Maria Lenz · Invoice/ });
  await invoice.waitFor();
  await expectAccessibleInBothThemes(page);
  await saveScreenshot(page, "list");

  await page.getByRole("button", { name: "Restore folder: Work/Projects" }).press("Enter");
  await page.locator("[role=status]:focus", { hasText: /^Messages restored: 2\.$/ }).waitFor();
  await page.locator(".folders").getByRole("link", { name: "Projects" }).waitFor();

  await page.setViewportSize({ width: 360, height: 640 });
  await page.emulateMedia({ colorScheme: "dark" });
  await invoice.check();
  await saveScreenshot(page, "phone");
  assert.ok(await page.locator("main").evaluate((main) => main.scrollWidth <= main.clientWidth));
  await page.getByRole("button", { name: "Restore", exact: true }).click();
  await page.getByText("Messages restored: 1.", { exact: true }).waitFor();

  assert.deepEqual(await mailOf(cluster, anna), ["Inbox: Invoice", "Projects: Budget", "Projects: Plan"]);
  const { list } = await cluster.call<{ list: Mailbox[] }>(anna, "Mailbox/get", { ids: null });
  const named = (wanted: string) => list.find(({ name }) => name === wanted);
  assert.equal(named("Projects")?.parentId, named("Work")?.id);
});
