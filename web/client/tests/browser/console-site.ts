/** An administrator at the console, and the senders and users who notice the effects. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { connect as connectTls } from "node:tls";
import type { Locator } from "playwright-core";
import type { ConsoleFixture } from "../server/console.ts";
import { expectAccessible } from "./accessibility.ts";
import { until } from "./until.ts";

export const PASSWORD = "correct horse";
export const ALICE = "alice@example.org";
export const BOB = "bob@example.org";
export const DAVE = "dave@example.org";

const EFFECT_TIMEOUT_MS = 30_000;

export type Task = (site: Site) => Promise<void>;

/** Waits until the JSON of `read` contains `expected`: an effect that the server applies in the background. */
export async function expectText(read: () => Promise<unknown>, expected: string): Promise<void> {
  let found = "";
  const isFound = async () => {
    found = JSON.stringify(await read());
    return found.includes(expected);
  };
  await until(isFound, EFFECT_TIMEOUT_MS, () => `no ${expected} in ${found}`);
}

/** Checks that a command line gets past the shell and the parser, to fail for lack of a configuration or a terminal. */
export function expectParsed(command: string): void {
  const env = { PROGRAM: process.env.MAILROOK_BIN, MISSING: join(tmpdir(), randomUUID(), "missing.toml") };
  const script = `mailrook() { "$PROGRAM" --config "$MISSING" "$@"; }\n${command}`;
  const { stderr } = spawnSync("bash", ["--norc", "-c", script], { env, encoding: "utf8" });
  assert.match(stderr, /missing\.toml|a terminal/, `${command}\n${stderr}`);
}

export class Site {
  /** Command lines that the dialogs have shown. */
  readonly commands: string[] = [];
  readonly api: ConsoleFixture["api"];
  private readonly audited = new Set<string>();
  private turn = 0;

  constructor(readonly fixture: ConsoleFixture) {
    this.api = fixture.api.bind(fixture);
  }

  get main(): Locator {
    return this.fixture.page.getByRole("main");
  }

  /** Opens a route, and follows links from there. */
  async open(route: string, ...links: string[]): Promise<void> {
    await this.fixture.open(route);
    for (const name of links) await this.main.getByRole("link", { name, exact: true }).first().click();
  }

  async search(values: Record<string, string>): Promise<void> {
    for (const [label, value] of Object.entries(values)) {
      const field = this.main.locator(".filter-bar").getByLabel(label, { exact: true });
      await ((await field.evaluate(({ localName }) => localName === "select"))
        ? field.selectOption(value)
        : field.fill(value));
    }
    await this.main.locator(".filter-bar [type=submit]").click();
  }

  /** Waits for texts on the page, and runs axe-core on each view once. */
  async sees(...texts: string[]): Promise<void> {
    for (const text of texts) await this.main.getByText(text).filter({ visible: true }).first().waitFor();
    await this.audit(new URL(this.fixture.page.url()).hash.replace(/\?.*|[^/?]*\.[^/?]*/g, ""));
  }

  private async audit(view: string): Promise<void> {
    // A short run audits only the pages that console.test.ts visits.
    if (!process.env.MAILROOK_LONG || this.audited.has(view)) return;
    this.audited.add(view);
    await expectAccessible(this.fixture.page);
  }

  inRow(hasText: string, name: string): Locator {
    return this.main.getByRole("row").filter({ hasText }).getByRole("button", { name, exact: true }).first();
  }

  /** Performs an action, and checks its command line. Dialogs with several fields or a preview also get axe-core. */
  async act(button: string | Locator, values: Record<string, string | boolean> = {}) {
    const outcome = await this.fixture.act(button, values, async (preview) => {
      if (preview || Object.keys(values).length > 1) await this.audit(String(button));
    });
    expectParsed(outcome.command);
    this.commands.push(outcome.command);
    return { ...outcome, password: /\w{5}(-\w{5}){3}/.exec(outcome.result)?.[0] ?? "" };
  }

  /** Returns the file that `start` downloads. */
  async download(start: () => Promise<unknown>): Promise<string> {
    const [download] = await Promise.all([this.fixture.page.waitForEvent("download"), start()]);
    return text(await download.createReadStream());
  }

  /** Sends a message to the next node, and checks the code of the first failure or the last reply. */
  async send(
    from: string,
    to: string,
    { subject = "Hello", code = 250, user = "", password = PASSWORD, helo = "client.test" } = {},
  ) {
    const { nodes } = this.fixture.cluster;
    const port = nodes[this.turn++ % nodes.length]?.ports[user ? "submissions" : "smtp"] ?? 0;
    const socket = user ? connectTls(port, "127.0.0.1", { rejectUnauthorized: false }) : connect(port, "127.0.0.1");
    const login = user ? [`AUTH PLAIN ${btoa(`\0${user}\0${password}`)}`] : [];
    const content = `From: ${from}\r\nTo: ${to}\r\nSubject: ${subject}\r\n\r\nFrom the body\r\n.`;
    const commands = [`EHLO ${helo}`, ...login, `MAIL FROM:<${from}>`, `RCPT TO:<${to}>`, "DATA", content];
    let reply = "";
    for await (reply of createInterface({ input: socket, crlfDelay: Number.POSITIVE_INFINITY })) {
      if (reply[3] === "-") continue;
      if (commands.length === 0 || !/^[23]/.test(reply)) break;
      socket.write(`${commands.shift()}\r\n`);
    }
    socket.destroy();
    assert.equal(Number(reply.slice(0, 3)), code, `${from} to ${to}: ${reply}`);
  }

  /** Returns the mailboxes of an account that have a message with this subject. */
  async mailboxesWith(account: string, subject: string): Promise<string[]> {
    const { message_reply } = await this.api("message/search", { accounts: [account], subject });
    return message_reply.found.messages.map(({ mailbox }) => mailbox);
  }

  /** Checks that mail for an address arrives in an account. */
  async expectDelivery(to: string, account: string, user = ""): Promise<void> {
    const subject = `Probe ${this.turn}.`;
    await this.send(user || "ann@far.example", to, { subject, user });
    await expectText(() => this.mailboxesWith(account, subject), "INBOX");
  }

  async queuedStates(from: string): Promise<string[]> {
    return (await this.api("queue-list", { filter: { from } })).queued.map(({ state }) => state);
  }

  async sharesOf(address: string): Promise<string[]> {
    const { grants = [] } = (await this.api("delegation/shares", { address })).delegation_reply;
    return grants
      .filter((grant) => grant.address === address)
      .map(({ grantee, permission }) => `${grantee} ${permission}`)
      .sort();
  }

  async importReport(reporter: string): Promise<void> {
    const report = `<feedback><report_metadata><org_name>${reporter.replaceAll("<", "&lt;")}</org_name>
      <report_id>${randomUUID()}</report_id><date_range><begin>${Math.floor(Date.now() / 1000) - 86_400}</begin></date_range>
      </report_metadata><policy_published><domain>example.org</domain></policy_published><record><row>
      <source_ip>203.0.113.9</source_ip><count>7</count><policy_evaluated><disposition>reject</disposition>
      <dkim>fail</dkim><spf>fail</spf></policy_evaluated></row></record></feedback>`;
    await this.api("report/import", { name: "report.xml", content: btoa(report) });
  }
}
