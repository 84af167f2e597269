/** A sign-in that meets an outage must not complete after its user has left. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { Browser } from "playwright-core";
import { sleep } from "../../src/jmap/http.ts";
import { launchChromium } from "../server/chromium.ts";
import { WebServer } from "../server/http.ts";
import { JmapServer } from "../server/jmap.ts";

let browser: Browser;

before(async () => {
  browser = await launchChromium();
});

after(() => browser.close());

for (const path of ["auth/logout", "auth/login", "jmap/session"]) {
  test(`a sign-in is given up if ${path} gets no answer`, async (context) => {
    const server = new WebServer(new JmapServer(0));
    context.after(() => server.close());
    const page = await browser.newPage({ locale: "en-GB", serviceWorkers: "block" });
    context.after(() => page.close());
    const password = page.getByLabel("Password");
    const submit = async () => {
      await page.getByLabel("Email address").fill("anna@example.org");
      await password.fill("right");
      await password.press("Enter");
    };
    await page.clock.install();
    await page.goto(await server.listen(0));
    await password.waitFor();
    await page.route(`**/${path}`, (route) => route.abort());
    if (path === "auth/logout") {
      await submit();
      await page.locator("button.account").click();
      await page.locator(".side").getByRole("button", { name: "Sign out" }).click();
    }
    await Promise.all([page.waitForEvent("requestfailed", (request) => request.url().endsWith(path)), submit()]);
    await page.clock.fastForward(20_000);
    await page.getByText("You are not signed in").waitFor();
    assert.equal(await password.inputValue(), "");

    await page.unrouteAll();
    await page.clock.fastForward(10_000);
    await sleep(500);
    await page.reload();
    await submit();
    await page.locator(".side").waitFor();
    await page.clock.fastForward(20_000);
    assert.equal(await page.locator(".side").count(), 1);
  });
}
