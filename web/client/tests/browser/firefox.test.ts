/** The main flows in Firefox, against the real server. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { sleep } from "../../src/jmap/http.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { launchFirefox } from "../server/firefox.ts";
import { fillSignIn } from "./everyday-tasks.ts";
import { expectSoon } from "./server-state.ts";
import { emailsOf, SAFE_AFTER_MS } from "./writer.ts";

const program = process.env.MAILROOK_BIN;
const skip = !program && "MAILROOK_BIN names no program";

test("Firefox signs in, searches, reads, writes, recovers a draft, and signs out", { skip }, async (t) => {
  const firefox = await launchFirefox();
  t.after(firefox.close);
  const cluster = await Cluster.start(program ?? "", { backs: 1, fronts: 0 }, 2);
  t.after(() => cluster.stop());
  const [anna, ben] = cluster.accounts as [Account, Account];
  for (const dish of ["soup", "salad"]) {
    await cluster.importMessage(
      anna,
      `From: ${ben.user}\nSubject: Menu ${dish}\nContent-Type: text/html\n\n<p>Fresh <b>${dish}</b></p>`,
    );
  }
  const page = await firefox.browser.newPage({ locale: "en-GB", ignoreHTTPSErrors: true });
  const errors: string[] = [];
  page.on("pageerror", (error) => errors.push(String(error)));
  page.on("dialog", (dialog) => void dialog.accept());
  const button = (name: string) => page.getByRole("button", { name, exact: true }).last();
  const editor = page.locator(".editor");

  await fillSignIn(page, cluster.address.replace("localhost", "127.0.0.1"), anna);
  await page.keyboard.press("Enter");
  await page.getByText("Menu salad").waitFor();

  await page.getByRole("searchbox").fill("soup");
  await page.keyboard.press("Enter");
  await expectSoon(() => page.locator(".row-subject").allTextContents(), ["Menu soup"]);
  await page.locator(".row a").click();
  const frame = page.locator(".message iframe");
  const expectMessage = () =>
    expectSoon(
      () => frame.evaluate((of: HTMLIFrameElement) => of.contentDocument?.body?.textContent.trim()),
      "Fresh soup",
    );
  await expectMessage();

  await page.locator("button.compose").click();
  await page.getByLabel("To", { exact: true }).fill(ben.user);
  await page.getByLabel("Subject", { exact: true }).fill("Lunch");
  // Firefox hides the data of a synthetic paste, so the list goes through the clipboard.
  await page.evaluate(() =>
    addEventListener("copy", (event) => {
      event.clipboardData?.setData("text/html", "<ol><li>Bread</li><li>Cheese</li></ol>");
      event.preventDefault();
    }),
  );
  await page.keyboard.press("Control+a");
  await page.keyboard.press("Control+c");
  await editor.click();
  await page.keyboard.press("Control+v");
  await editor.locator("ol > li", { hasText: "Cheese" }).waitFor();
  await page
    .locator(".composer input[type=file]")
    .setInputFiles({ name: "menü.txt", mimeType: "text/plain", buffer: Buffer.from("soup") });
  const written = async () => (await emailsOf(cluster, anna)).filter(({ subject }) => subject === "Lunch");
  const places = async () => (await written()).map(({ role, attachments }) => `${role} ${attachments[0]?.name}`);
  await expectSoon(places, ["drafts menü.txt"]);

  // Requests fail until the reload, so only the browser has the last words.
  await page.evaluate(() => {
    window.fetch = () => Promise.reject(new TypeError("offline"));
  });
  await page.keyboard.type(" and figs");
  await sleep(SAFE_AFTER_MS);
  assert.doesNotMatch((await written())[0]?.text ?? "", /figs/);
  await page.reload();
  await expectMessage();
  await editor.getByText("and figs").waitFor();
  await button("Send").click();
  await expectSoon(places, ["sent menü.txt"]);
  assert.match((await written())[0]?.text ?? "", /1\. Bread\s+2\. Cheese\s+and figs/);

  await page.locator("button.account").click();
  await button("Sign out").click();
  await page.getByLabel("Password", { exact: true }).waitFor();
  const status = () =>
    page.evaluate(async () => (await fetch("/jmap/session", { headers: { "X-Mailrook": "1" } })).status);
  await expectSoon(() => status().catch(() => 0), 401);
  // Firefox also reports an interrupted load as a script error, and the client restarts that of a slow frame.
  assert.deepEqual(
    errors.filter((error) => !error.includes("A ServiceWorker intercepted")),
    [],
  );
});
