/** The admin console of a real cluster, in Chromium, behind a load balancer. */
import assert from "node:assert/strict";
import { createSocket, type Socket } from "node:dgram";
import { once } from "node:events";
import type { IncomingMessage } from "node:http";
import { request } from "node:https";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import type { Locator, Page } from "playwright-core";
import type { OperationId, Reply, Request } from "../../src/console/kit/api.ts";
import { expectAccessibleInBothThemes } from "../browser/accessibility.ts";
import { launchChromium } from "./chromium.ts";
import { Cluster } from "./cluster.ts";
import { serveConsoleInFront } from "./front.ts";

/** RFC 1035 §4.1.1: a response, with recursion, and the code SERVFAIL. */
const SERVFAIL_FLAGS = 0x8182;

/** Resolver that fails each query at once, so that DNS checks stay on this machine. */
async function startResolver(): Promise<Socket> {
  const socket = createSocket("udp4", (query, { port, address }) => {
    query.writeUInt16BE(SERVFAIL_FLAGS, 2);
    socket.send(query, port, address);
  }).bind(0, "127.0.0.1");
  await once(socket, "listening");
  return socket.unref();
}

/** Address for the browser: that of the cluster, or of this directory's build in front of it. */
async function addressFor(apiAddress: string): Promise<string> {
  if (!process.env.MAILROOK_CLIENT_PORT) return apiAddress;
  const front = serveConsoleInFront(new URL(apiAddress), 0).unref();
  await once(front, "listening");
  return `http://localhost:${(front.address() as AddressInfo).port}/`;
}

export class ConsoleFixture {
  /** Script errors and violations of the content security policy. */
  readonly errors: string[] = [];

  private constructor(
    readonly cluster: Cluster,
    readonly page: Page,
    readonly address: string,
    private readonly apiAddress: string,
  ) {
    page.on("pageerror", (error) => this.errors.push(String(error)));
    page.on("console", (line) => /Content.Security.Policy/.test(line.text()) && this.errors.push(line.text()));
  }

  /** Starts a cluster and a browser, which end with the test, and signs in with a token of the site role. */
  static async start(t: { after(cleanup: () => unknown): void }, program: string, nodes = 3): Promise<ConsoleFixture> {
    const browser = await launchChromium("--ignore-certificate-errors");
    t.after(() => browser.close());
    const cluster = await Cluster.start(program, { backs: nodes, fronts: 0 }, 3);
    t.after(() => cluster.stop());
    const { port } = (await startResolver()).address();
    await cluster.configureFronts(`\n[dns]\nservers = ["127.0.0.1:${port}"]\ndnssec = "off"\n`);
    const page = await browser.newPage({ locale: "en-GB", timezoneId: "UTC" });
    const apiAddress = await cluster.balance("console");
    const fixture = new ConsoleFixture(cluster, page, await addressFor(apiAddress), apiAddress);
    await page.goto(fixture.address);
    await fixture.signInWithToken(cluster.adminToken);
    return fixture;
  }

  button(name: string): Locator {
    return this.page.getByRole("button", { name, exact: true });
  }

  async signInWithToken(token: string): Promise<void> {
    await this.button("Use an API token").click();
    await this.page.getByLabel("API token").fill(token);
    await this.button("Sign in").click();
    await this.button("Sign out").waitFor();
  }

  /** Opens a route afresh, such as `accounts/alice@example.org`, and waits for its data. */
  async open(route: string): Promise<void> {
    await this.page.evaluate(() => {
      document.querySelector("dialog")?.close();
      location.hash = "#/none";
    });
    await this.page.waitForFunction(() => document.title.startsWith("Page not found"));
    await this.page.evaluate((route) => location.replace(`#/${route}`), route);
    await this.page.waitForFunction(
      () => !document.title.startsWith("Page not found") && !document.querySelector(".loading"),
    );
  }

  /** Opens an action, fills its fields by label, previews and confirms it. Throws the error that the dialog shows. */
  async act(
    button: string | Locator,
    values: Record<string, string | boolean> = {},
    beforeConfirm?: (preview: string) => Promise<void>,
  ) {
    await (typeof button === "string" ? this.button(button) : button).click();
    const dialog = this.page.locator("dialog");
    const textOf = async (selector: string) => (await dialog.locator(selector).allInnerTexts()).join("\n");
    for (const [label, value] of Object.entries(values)) {
      const field = dialog.getByLabel(label, { exact: true });
      if (typeof value === "boolean") await field.setChecked(value);
      else if (await field.evaluate(({ localName }) => localName === "select")) await field.selectOption(value);
      else await field.fill(value);
    }
    const command = await textOf(".command code");
    assert.ok(command, await textOf("#action-effect"));
    const submit = async () => {
      await dialog.locator("[type=submit]").click();
      await this.page.waitForFunction(() => !document.querySelector("dialog :is([aria-busy=true], .loading)"));
      assert.equal(await textOf("form > [role=alert]"), "", command);
    };
    if ((await textOf("[type=submit]")) === "Preview") await submit();
    const preview = await textOf(".preview");
    await beforeConfirm?.(preview);
    await submit();
    const result = await textOf(".result");
    if (result) await dialog.locator(".close").click();
    await dialog.waitFor({ state: "detached" });
    return { command, preview, result };
  }

  /** Calls the API with the site role, without the browser. */
  async api<Id extends OperationId>(id: Id, body: Request<Id>): Promise<Reply<Id>> {
    const headers = { Authorization: `Bearer ${this.cluster.adminToken}`, "Content-Type": "application/json" };
    const options = { method: "POST", headers, rejectUnauthorized: false, agent: false };
    const sent = request(`${this.apiAddress}v1/commands/${id}`, options).end(JSON.stringify(body));
    const [response] = (await once(sent, "response")) as [IncomingMessage];
    const reply = await text(response);
    assert.equal(response.statusCode, 200, `${id}: ${reply}`);
    return JSON.parse(reply);
  }

  /** Runs axe-core on what is shown, in dark and in light mode. */
  async checkAccessibility(): Promise<void> {
    await expectAccessibleInBothThemes(this.page);
  }
}
