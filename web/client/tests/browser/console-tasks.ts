/** The console's everyday pages: the manual's recipes, and then the actions and cases that those leave out. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { TestContext } from "node:test";
import { connect } from "node:tls";
import Papa from "papaparse";
import type { ConsoleFixture } from "../server/console.ts";
import { RECIPES } from "./console-recipes.ts";
import { ALICE, BOB, DAVE, expectParsed, expectText, PASSWORD, Site, type Task } from "./console-site.ts";

const MARKUP = "<img/src=x/onerror=alert(1)>";
const HOSTILE = `=1+1,"'${MARKUP}`;

/** Returns the words of a command in a fixed order, without its confirmation and its output folder. */
const normalized = (command: string) =>
  command
    .replace(/ --yes| mbox:\S+/g, "")
    .split(/\s+/)
    .sort()
    .join(" ");

export async function consoleTasks(t: TestContext, fixture: ConsoleFixture): Promise<void> {
  const manual = readFileSync(
    join(process.env.MAILROOK_CLIENT_SOURCE ?? "", "../../../docs/guides/operations/recipes.md"),
    "utf8",
  );
  const sections = manual
    .replaceAll("\\\n", "")
    .split("\n### ")
    .slice(1)
    .map((section) => section.split("\n"));
  assert.deepEqual(
    Object.keys(RECIPES),
    sections.map(([heading]) => heading),
  );
  assert.throws(() => expectParsed("mailrook quota set --account alice@example.org plenty"));

  const site = new Site(fixture);
  await site.open("domains");
  await site.act("Add domain", { Domain: "example.org" });
  for (const name of ["alice", "bob", "carol", "dave", "erin"])
    await site.api("account-add", { address: `${name}@example.org`, password: PASSWORD });
  await site.api("alias-add", { address: "all@example.org", targets: [ALICE, BOB] });
  for (const [heading = "", ...lines] of sections) {
    await t.test(heading, async () => {
      site.commands.length = 0;
      await RECIPES[heading]?.(site);
      for (const command of site.commands)
        assert.ok(lines.map(normalized).includes(normalized(command)), `not in the recipe: ${command}`);
    });
  }
  for (const [index, [name, task]] of Object.entries(OTHER_TASKS).entries()) {
    const skip = index > 0 && !process.env.MAILROOK_LONG && "needs --long";
    await t.test(name, { skip }, () => task(site));
  }
}

/** Only the first of these runs without `--long`. */
const OTHER_TASKS: Record<string, Task> = {
  "subjects, HELO names and report fields stay text in pages and CSV": async (site) => {
    await site.send("eve@hostile.example", ALICE, { subject: HOSTILE, helo: MARKUP });
    await site.importReport(HOSTILE);
    await expectText(() => site.api("trace/search", { query: "hostile.example", limit: 1 }), "INBOX");
    await site.open("trace?q=hostile.example");
    // The SMTP server has already replaced the brackets of the HELO name.
    await site.sees(HOSTILE, "HELO ?img/src=x/onerror=alert?1??");
    for (const route of ["messages?from=hostile.example", "domains/example.org/dmarc"]) {
      await site.open(route);
      await site.sees(HOSTILE);
      const csv = await site.download(() => site.fixture.button("Export CSV").click());
      assert.ok(
        Papa.parse<string[]>(csv)
          .data.flat()
          .some((cell) => cell.startsWith(`'${HOSTILE}`)),
        csv,
      );
    }
  },
  "bulk deletions spare the journal": async (site) => {
    await site.open("policies/journal");
    await site.act("Add journal", { "Archive address": "intake@vault.example", "Applies to": ALICE });
    await site.send("ann@far.example", ALICE, { subject: "Evidence" });
    for (const account of [ALICE, "archive@example.org"])
      await expectText(() => site.mailboxesWith(account, "Evidence"), "INBOX");
    await site.open("messages?text=Evidence");
    assert.match((await site.act("Remove all")).result, /Removed 1 of 1/);
    assert.deepEqual(await site.mailboxesWith("archive@example.org", "Evidence"), ["INBOX"]);
    await site.open("policies/journal");
    for (const archive of ["intake@", "archive@"]) {
      await site.act(site.inRow(archive, "Stop"));
      await site.inRow(archive, "Stop").waitFor({ state: "detached" });
    }
    await site.sees("No mail is copied");
    await site.open("queue/jobs?to=vault.example");
    assert.match((await site.act("Delete all")).preview, /0 jobs.*Left out 1 journal report/s);
    await site.act(site.inRow("intake@", "Delete"));
    await site.sees("No matching mail");
  },
  "queued mail is read, released, held and bounced": async (site) => {
    await site.open("queue/jobs?from=fraud.example");
    await site.main.getByRole("table").getByRole("link").click();
    await site.sees("Envelope");
    assert.match((await site.act("Show content")).result, /Subject: Our new bank details/);
    await site.act("Release");
    await expectText(() => site.mailboxesWith(BOB, "bank details"), "INBOX");
    await site.open(`queue/jobs?user=${ALICE}`);
    await site.act("Retry all");
    await site.act("Hold all");
    await expectText(() => site.queuedStates(ALICE), "held");
    await site.open(`accounts/${ALICE}/sending`);
    await site.act("Put on hold", { Reason: "-it's spam" });
    await site.sees("-it's spam");
    await site.act("Release or delete held mail");
    // The job's own hold outlasts the account's.
    assert.deepEqual(await site.queuedStates(ALICE), ["held"]);
    await site.act(site.inRow("buyer@", "Release"));
    await expectText(() => site.queuedStates(ALICE), "waiting");
    // The release starts a delivery attempt, during which the job cannot be bounced.
    const bounce = () => site.act(site.inRow("buyer@", "Delete"), { "Notify the sender with a bounce": true });
    await expectText(async () => (await bounce()).result.includes("Repeat the action"), "false");
    assert.deepEqual(await site.queuedStates(ALICE), []);
  },
  "held mail is filtered, previewed, and released or deleted in bulk": async (site) => {
    const { page } = site.fixture;
    await site.open("rules");
    await site.act("Add rule", { Header: "Subject: quarantined", Action: "hold" });
    for (const subject of ["quarantined one", "quarantined two", `quarantined ${MARKUP}`])
      await site.send("eve@lure.example", BOB, { subject });
    await site.open("held?from=lure.example");
    await site.sees("quarantined one", `quarantined ${MARKUP}`, "eve@lure.example", BOB, "site · rule");
    await site.search({ "Held for": "restore" });
    await site.sees("No matching mail is held");
    await site.search({ "Held for": "rule" });

    await site.fixture.button("quarantined one").press("Enter");
    await page.locator("dialog").getByText("From the body").waitFor();
    await site.fixture.checkAccessibility();
    await page.keyboard.press("Escape");
    await page.locator("dialog").waitFor({ state: "detached" });
    assert.equal(await page.evaluate(() => document.activeElement?.textContent), "quarantined one");

    await page.setViewportSize({ width: 360, height: 720 });
    const hiddenWidth = await site.main.locator(".scroller").evaluate((of) => of.scrollWidth - of.clientWidth);
    const sender = site.main.locator("td", { hasText: "eve@lure.example" }).first();
    const label = await sender.evaluate((cell) => getComputedStyle(cell, "::before").content);
    await page.setViewportSize({ width: 1280, height: 720 });
    assert.equal(hiddenWidth, 0);
    assert.match(label, /Sender/);

    await site.main.getByLabel("Select quarantined one").press("Space");
    await site.sees("1 selected");
    assert.match((await site.act("Release selected")).result, /Released 1 of 1 job/);
    await expectText(() => site.mailboxesWith(BOB, "quarantined one"), "INBOX");
    await site.fixture.button("quarantined one").waitFor({ state: "detached" });
    await site.main.getByLabel("Select all on this page").check();
    assert.match((await site.act("Delete selected")).result, /Deleted 2 of 2 jobs/);
    await site.sees("No matching mail is held", "0 selected");
    assert.deepEqual(await site.mailboxesWith(BOB, "quarantined two"), []);
  },
  "advice links to the manual": async (site) => {
    const { page } = site.fixture;
    const { overview } = await site.api("overview", {});
    const path = "docs/guides/operations/backup.md";
    const advice = [{ severity: "warning", check: "backup", about: "", found: "No backup.", advice: `See ${path}.` }];
    const json = { overview: { ...overview, problems: [], advice } };
    await page.route("**/commands/overview", (request) => request.fulfill({ json }));
    await site.open("overview");
    const [manual] = await Promise.all([
      page.context().waitForEvent("page"),
      site.main.getByRole("link", { name: path }).click(),
    ]);
    await manual.getByRole("heading", { level: 1, name: /back/i }).waitFor();
    await manual.close();
    await page.unroute("**/commands/overview");
  },
  "the overview links to held mail": async (site) => {
    const { page } = site.fixture;
    // The server caches its queue summary for minutes.
    const { overview } = await site.api("overview", {});
    const queue = { ...(await site.api("queue-summary", { limit: 1 })), held: 1 };
    const json = { overview: { ...overview, status: { ...overview.status, queue } } };
    await page.route("**/commands/overview", (request) => request.fulfill({ json }));
    await site.open("overview");
    await site.main.getByRole("link", { name: /^Held mail\s*1 job\s*waiting/ }).click();
    await site.sees("Mail that waits for a decision");
    await page.unroute("**/commands/overview");
  },
  "a connection is listed and closed": async (site) => {
    const socket = connect(site.fixture.cluster.imapsPort, "127.0.0.1", { rejectUnauthorized: false });
    socket
      .on("error", () => {})
      .resume()
      .write(`a LOGIN ${ALICE} "${PASSWORD}"\r\n`);
    await expectText(() => site.api("session-list", { user: ALICE }), "imaps");
    await site.open("connections?protocol=imap");
    await site.sees(ALICE);
    await site.act(site.inRow(ALICE, "Disconnect"));
    await expectText(async () => socket.closed, "true");
  },
  "unreachable shards and nodes are shown": async (site) => {
    const { page } = site.fixture;
    for (const [route, operation, missing] of [
      ["queue", "queue-summary", { shard: 2 }],
      ["queue/jobs", "queue-list", { shard: 2 }],
      ["connections", "session-list", { node: "n2" }],
    ] as const) {
      const json = { ...(await site.api(operation, {})), unreached: [{ ...missing, why: "timed out" }] };
      await page.route(`**/${operation}`, (request) => request.fulfill({ json }));
      await site.open(route);
      await site.sees("2 (timed out)");
      await page.unroute(`**/${operation}`);
    }
  },
  "a wrong DNS record is shown beside the right one": async (site) => {
    const [expected] = (await site.api("domain-dns", { domain: "example.org" })).records;
    const json = { dns_check: { records: [{ expected, published: [HOSTILE], verdict: "wrong" }], findings: [] } };
    await site.fixture.page.route("**/domain-dns-check", (request) => request.fulfill({ json }), { times: 1 });
    await site.open("domains/example.org/dns");
    await site.sees(HOSTILE, "wrong", "10 mail.example.test", "0 of 1 record");
  },
  "a long list continues on its next page": async (site) => {
    for (let number = 100; number <= 150; number++)
      await site.api("alias-add", { address: `list${number}@example.org`, targets: [ALICE] });
    await site.open("aliases?q=list");
    await site.fixture.button("Next").click();
    await site.sees("list150@");
    assert.equal(await site.main.locator("tbody tr").count(), 1);
  },
  "credentials are replaced and removed, and then the account": async (site) => {
    await site.open(`accounts/${DAVE}/security`);
    assert.doesNotMatch((await site.act("Reset password", { Password: "typed secret" })).command, /secret/);
    await site.send(DAVE, ALICE, { user: DAVE, password: "typed secret" });
    await site.act("Add app password", { "Device or mail client": "Dave's phone" });
    await site.sees("Dave's phone");
    await site.api("administrator/set", { address: DAVE, grant: { role: "read-only" } });
    await site.api("administrator/second-factor", { address: DAVE });
    for (const button of ["Revoke", "Turn off second factor", "Remove"]) await site.act(button);
    await site.open(`accounts/${DAVE}/connections`);
    await site.act("Disconnect all");
    await site.open(`accounts/${DAVE}`);
    for (const button of ["Disable login", "Enable login", "Disable login"]) await site.act(button);
    const { account } = await site.api("account-show", { address: DAVE });
    assert.deepEqual([account.passwords, account.second_factor, account.enabled], [0, false, false]);
    await site.api("alias-add", { address: "david@example.org", targets: [DAVE] });
    assert.match((await site.act("Remove account")).preview, /removed too\s+david@example.org/);
    assert.deepEqual((await site.api("account-list", { prefix: DAVE })).accounts, []);
  },
  "a vacation includes its last day, and forwarding ends": async (site) => {
    await site.open(`accounts/${BOB}/mail`);
    await site.act("Set vacation reply", { "First day": "2099-01-01", "Last day": "2099-01-31" });
    await site.act("Set forwarding", { "Forward to": ALICE });
    const { sieve } = await site.api("sieve-show", { address: BOB });
    assert.equal(Date.parse(sieve.vacation.until ?? ""), Date.parse("2099-02-01"));
    assert.deepEqual(sieve.forwarding, { targets: [ALICE], keep_copy: true });
    for (const button of ["Turn off reply", "Stop forwarding"]) await site.act(button);
    await site.sees("No automatic reply", "not forwarded");
  },
  "settings are removed from their rows": async (site) => {
    await site.api("mailbox-share", { owner: ALICE, mailbox: "INBOX", with: BOB, rights: "lr" });
    for (const [route, row, button] of [
      ["rules", "spammer.example", "Remove"],
      ["policies/relays", "shop@", "Remove"],
      [`accounts/${ALICE}/sharing`, "INBOX", "Unshare"],
      ["accounts/carol@example.org/sharing", BOB, "Revoke"],
      ["aliases/sales@example.org", "may send as", "Revoke"],
      ["aliases/sales@example.org", BOB, "Remove"],
      ["aliases/sales@example.org", ALICE, "Remove"],
      ["domains/example.org/settings", "example.net", "Remove"],
    ] as const) {
      await site.open(route);
      await site.act(site.inRow(row, button));
      await site.inRow(row, button).waitFor({ state: "detached" });
    }
  },
  "a domain gets keys and a catch-all, and is removed": async (site) => {
    await site.api("domain-add", { domain: "spare.example", without_keys: true });
    await site.open("domains/spare.example/dkim");
    await site.act("Create keys");
    await site.act(site.inRow("rsa", "Retire"));
    await site.act("Remove");
    await site.act("Rotate keys", { "Start a rotation now": true });
    await site.act("Stop rotation");
    await assert.rejects(site.act("Activate"), /mailrook domain dkim activate/, "the key's record is not published");
    expectParsed(await site.fixture.page.locator("dialog .command code").innerText());
    const { dkim_keys } = await site.api("dkim-list", { domain: "spare.example" });
    assert.deepEqual(dkim_keys.map(({ algorithm, state }) => `${algorithm} ${state}`).sort(), [
      "ed25519 active",
      "ed25519 next",
    ]);
    await site.open("domains/spare.example/settings");
    await site.act("Set catch-all", { "Deliver to": ALICE });
    await site.sees(`delivered to ${ALICE}`);
    await site.expectDelivery("nobody@spare.example", ALICE);
    await site.act("Remove domain");
    await site.sees("alias of new-name.example");
    assert.doesNotMatch(JSON.stringify(await site.api("domain-list", {})), /spare/);
  },
};

/** Tabs and searches that the navigation does not list. Every role can open them. */
export const EVERYDAY_VIEWS = [
  ...["security", "mail", "sharing", "sending", "connections"].map((tab) => `accounts/user2@example.test/${tab}`),
  ...["dkim", "dmarc", "usage", "settings"].map((tab) => `domains/example.test/${tab}`),
  ...["sending", "relays", "journal"].map((tab) => `policies/${tab}`),
  "queue/jobs",
  "trace?q=example.test",
  "rules/test?sender=ann@far.example&recipient=user2@example.test",
];
