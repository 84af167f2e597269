/** The admin console on one cluster of three nodes. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import type { RoleGrant } from "../../src/console/api-types.ts";
import { ConsoleFixture } from "../server/console.ts";
import { restoreTasks } from "./console-restore.ts";
import { consoleTasks, EVERYDAY_VIEWS } from "./console-tasks.ts";

const program = process.env.MAILROOK_BIN;
const FAILURE_SHOWN_MS_MAX = 5000;

type Step = (t: TestContext, fixture: ConsoleFixture) => Promise<void>;

const rowOf = ({ page }: ConsoleFixture, table: string, text: string) =>
  page.getByRole("table", { name: table, exact: true }).getByRole("row").filter({ hasText: text });

/** Opens each page of the navigation, and checks that it loads. Returns their routes. */
async function visitPages(fixture: ConsoleFixture, check?: (route: string) => Promise<void>): Promise<string[]> {
  const links = fixture.page.getByRole("navigation", { name: "Pages" }).getByRole("link");
  const routes = await links.evaluateAll((links) => links.map((link) => link.getAttribute("href")?.slice(2) ?? ""));
  for (const route of [...routes, "domains/example.test", "accounts/user2@example.test"]) {
    await fixture.open(route);
    assert.deepEqual(await fixture.page.locator(".bad > .load-error").allInnerTexts(), [], route);
    await check?.(route);
  }
  return routes;
}

const importTable: Step = async (_, fixture) => {
  await fixture.open("accounts");
  await fixture.button("Import CSV").click();
  const dialog = fixture.page.locator("dialog");
  const buffer = Buffer.from("Staff\r\nE-Mail;Name\r\nzoe@example.test;Zoë\r\nnobody;\r\n", "latin1");
  await dialog.getByLabel("CSV file", { exact: true }).setInputFiles({ name: "a.csv", mimeType: "text/csv", buffer });
  await dialog.getByLabel("Encoding").fill("windows-1252");
  await dialog.getByText("--encoding windows-1252").waitFor();
  for (const stage of [".preview", ".result"]) {
    await dialog.locator("[type=submit]").click();
    await dialog.locator(stage).getByText("1 failed, 1 added").waitFor();
  }
  await dialog.locator(".close").click();
  assert.equal((await fixture.api("account-show", { address: "zoe@example.test" })).account.name, "Zoë");
};

const signInWithCode: Step = async (_, fixture) => {
  const { page } = fixture;
  const account = { Account: "operator@example.test", Role: "site" };
  const password = "correct horse battery staple";
  await fixture.api("account-add", { address: account.Account, password });
  await fixture.open("administrators");
  const { command } = await fixture.act("Add administrator", account);
  assert.equal(command, "mailrook admin set operator@example.test --role site");
  const { result } = await fixture.act("Set up second factor");
  await fixture.button("Sign out").click();
  await page.getByLabel("Address", { exact: true }).fill(account.Account);
  await page.getByLabel("Password").fill(password);
  await page.keyboard.press("Enter");
  const code = page.getByLabel("Authenticator or recovery code");
  await code.fill("wrong");
  await page.keyboard.press("Enter");
  await page.getByRole("alert").waitFor();
  await fixture.checkAccessibility();
  await code.fill(/Recovery codes\s+(.+)/.exec(result)?.[1] ?? "");
  await page.keyboard.press("Enter");
  await fixture.button("Sign out").waitFor();
  await page.reload();
  assert.match(await page.locator(".identity").innerText(), /operator@example.test\s+Site administrator/);
};

const drainAndMove: Step = async (_, fixture) => {
  await fixture.open("cluster");
  const node = rowOf(fixture, "Nodes", "node3");
  const { command } = await fixture.act(node.getByRole("button", { name: "Drain" }));
  assert.equal(command, "mailrook node drain node3 --keep-replicas");
  await node.getByText("drained").waitFor();
  await fixture.act(node.getByRole("button", { name: "Undrain" }));
  await node.getByText("up", { exact: true }).waitFor();

  const address = "user3@example.test";
  const shardOf = async () => (await fixture.api("mailbox-where", { address })).shard;
  const target = (await shardOf()) === 1 ? 2 : 1;
  await fixture.button("Move accounts").click();
  await fixture.page.getByLabel("Accounts", { exact: true }).fill(address);
  await fixture.page.getByLabel("Destination").selectOption(`shard:${target}`);
  await fixture.button("Preview").dblclick();
  await rowOf(fixture, "Planned moves", "will move").waitFor();
  await fixture.checkAccessibility();
  assert.notEqual(await shardOf(), target);
  await fixture.page.locator("dialog [type=submit]").press("Enter");
  await fixture.page.getByText("1 of 1 move ended").waitFor();
  assert.equal(await shardOf(), target);
};

const lostConnection: Step = async (t, fixture) => {
  const { page } = fixture;
  await fixture.open("cluster");
  t.after(() => page.context().setOffline(false));
  await page.context().setOffline(true);
  await assert.rejects(fixture.act("Pause"), /may or may not have been applied/);
  await page.keyboard.press("Escape");
  await page.getByRole("link", { name: "Status unknown" }).waitFor();
  await page.getByText("Not updated since").first().waitFor();
  await page.context().setOffline(false);
  await page.getByText("Not updated since").first().waitFor({ state: "detached" });
  assert.equal((await fixture.api("move-list", {})).paused, false);
};

const foreignText: Step = async (_, fixture) => {
  await fixture.open(`migrations/${encodeURIComponent("<b>a\u202eb")}`);
  assert.equal(await fixture.page.locator("h1").innerText(), "<b>a<U+202E>b");
  await assert.rejects(
    fixture.page.evaluate(() => document.body.insertAdjacentHTML("beforeend", "<b>")),
    /TrustedHTML/,
  );
};

const accessiblePages: Step = async (_, fixture) => {
  const { page } = fixture;
  await visitPages(fixture, async (route) => {
    await fixture.checkAccessibility();
    await page.setViewportSize({ width: 360, height: 720 });
    const width = await page.evaluate(() => document.documentElement.scrollWidth);
    await page.setViewportSize({ width: 1280, height: 720 });
    assert.equal(width, 360, route);
  });
};

const nodeFailures: Step = async (t, fixture) => {
  const { page, cluster } = fixture;
  // The load balancer prefers node1.
  for (const number of [3, 1]) {
    const node = cluster.nodes[number - 1];
    assert.ok(node);
    await fixture.open("cluster");
    await page.getByText("Every shard survives the failure of any one node.").waitFor();
    const killedAt = Date.now();
    await cluster.kill(node, async () => {
      await rowOf(fixture, "Nodes", `node${number}`).getByText("down", { exact: true }).waitFor();
      const elapsedMs = Date.now() - killedAt;
      t.diagnostic(`node${number} was shown as down after ${elapsedMs} ms`);
      if (process.env.MAILROOK_LONG) assert.ok(elapsedMs < FAILURE_SHOWN_MS_MAX, `${elapsedMs} ms`);
      await page.getByLabel("What if this fails?").selectOption("node2");
      await page.getByText(/If node2 failed, .* would lose quorum/).waitFor();
      await fixture.checkAccessibility();
      await fixture.open("administrators");
      await page.getByRole("link", { name: "1 node down" }).waitFor();
      await fixture.act("Create token", { Name: `without-node${number}`, "All domains": true });
      await rowOf(fixture, "Tokens", `without-node${number}`).waitFor();
    });
  }
};

const limitedRoles: Step = async (_, fixture) => {
  const grants: RoleGrant[] = [
    { role: "domain", domains: ["example.test"] },
    { role: "help-desk", domains: ["example.test"] },
    { role: "read-only", domains: null },
  ];
  const forbidden: string[] = [];
  fixture.page.on("response", (response) => response.status() === 403 && forbidden.push(response.url()));
  for (const grant of grants) {
    const { administrator_reply } = await fixture.api("administrator/token-add", { name: grant.role, grant });
    await fixture.button("Sign out").click();
    await fixture.signInWithToken(administrator_reply.token ?? "");
    const routes = await visitPages(fixture);
    for (const view of EVERYDAY_VIEWS) await fixture.open(view);
    assert.equal(routes.includes("cluster"), !grant.domains);
    await fixture.open("accounts");
    assert.equal(await fixture.button("Add account").isVisible(), grant.role === "domain");
    assert.deepEqual(forbidden, [], grant.role);
  }
  await fixture.api("administrator/token-remove", { name: "read-only" });
  await fixture.button("Sign in").waitFor();
};

const STEPS: Record<string, Step> = {
  "a new administrator signs in with a password and a code": signInWithCode,
  "a node is drained, and an account moved": drainAndMove,
  "a deleted folder is restored once, and the key is not stored": restoreTasks,
  "a lost connection marks data as stale, and a change as unknown": lostConnection,
  "foreign text stays text": foreignText,
  "the everyday tasks are done in the console": consoleTasks,
  "every page is accessible, and fits a phone": accessiblePages,
  "a table in a stated encoding is previewed and imported": importTable,
  "a killed node is shown, and changes still work": nodeFailures,
  "limited roles meet no errors, and a revoked token is signed out": limitedRoles,
};

test("admin console", { skip: !program && "MAILROOK_BIN names no program" }, async (t) => {
  const fixture = await ConsoleFixture.start(t, program ?? "");
  for (const [name, step] of Object.entries(STEPS)) {
    await t.test(name, async (t) => {
      await fixture.open("overview");
      await step(t, fixture).catch(async (error) => {
        const shown = await fixture.page.locator("body").innerText();
        t.diagnostic(JSON.stringify({ url: fixture.page.url(), errors: fixture.errors, shown: shown.slice(0, 600) }));
        throw error;
      });
      assert.deepEqual(fixture.errors.splice(0), []);
    });
  }
});
