/** Takes the README's pictures of the webmail, with invented mail on the server MAILROOK_BIN. Argument: FOLDER. */
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import type { Identity, MailboxRole } from "../../src/jmap/types.ts";
import { fillSignIn } from "../browser/everyday-tasks.ts";
import { launchChromium } from "./chromium.ts";
import { type Account, Cluster } from "./cluster.ts";
import { listenInFront } from "./front.ts";
import { type InventedEmail, inventedMail, ME } from "./mail.ts";

const browser = await launchChromium();
const cluster = await Cluster.start(process.env.MAILROOK_BIN ?? "mailrook", { backs: 1, fronts: 0 }, 1);
const [anna] = cluster.accounts as [Account];
const front = listenInFront(new URL(cluster.address), 0);

async function add(email: InventedEmail): Promise<void> {
  const local = (people: (typeof ME)[]) =>
    people.map(({ name, email }) => ({ name, email: email === ME.email ? anna.user : email }));
  const attachments = (email.attachments ?? []).map(async ({ name, type, content }) => {
    const { blobId } = await cluster.upload(anna, String(content).padEnd(48_000));
    return { name, type, disposition: "attachment", blobId };
  });
  await cluster.addMessage(anna, email.mailbox as MailboxRole, {
    from: local([email.from]),
    to: local(email.to),
    subject: email.subject,
    references: [`${email.conversation}@example.org`],
    receivedAt: `${new Date(Date.now() - email.minutesAgo * 60_000).toISOString().slice(0, 19)}Z`,
    keywords: { ...(!email.isUnread && { $seen: true }), ...(email.isFlagged && { $flagged: true }) },
    [email.html ? "htmlBody" : "textBody"]: [{ partId: "body", type: email.html ? "text/html" : "text/plain" }],
    bodyValues: { body: { value: email.html ?? email.text } },
    attachments: await Promise.all(attachments),
  });
}

try {
  await once(front, "listening");
  const { list } = await cluster.call<{ list: Identity[] }>(anna, "Identity/get", { ids: null });
  await cluster.call(anna, "Identity/set", { update: { [list[0]?.id ?? ""]: { name: ME.name } } });
  cluster.command("account", "team", "add", anna.user.replace(/^[^@]+/, "info"), anna.user);
  for (const email of inventedMail(0)) if (["inbox", "sent"].includes(email.mailbox)) await add(email);
  const page = await browser.newPage({ locale: "en-GB" });
  const take = async (name: string, width: number) => {
    await page.setViewportSize({ width, height: 720 });
    await page.mouse.move(0, 0);
    await page.waitForTimeout(2_000);
    await page.screenshot({ path: join(process.argv[2] ?? ".", `webmail-${name}.png`) });
  };
  await fillSignIn(page, `http://localhost:${(front.address() as AddressInfo).port}/`, anna);
  await page.keyboard.press("Enter");
  await page.locator(".row a", { hasText: "Offsite in March" }).click();
  await page.locator(".answers").waitFor();
  await take("phone", 390);
  await take("reading", 1200);
  await page.keyboard.press("r");
  await page.locator(".editor:focus").pressSequentially("Thanks, Clara. I will check the rooms tomorrow.");
  await take("writing", 1200);
} finally {
  await browser.close();
  front.close().closeAllConnections();
  await cluster.stop();
}
