/** Fills a throwaway node with accounts, aliases and queued mail. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { type IncomingMessage, request } from "node:http";
import { connect } from "node:net";
import { dirname, join } from "node:path";
import { createInterface } from "node:readline";
import { json } from "node:stream/consumers";
import type { OperationId, Reply, Request } from "../../src/console/kit/api.ts";
import type { Cluster } from "../server/cluster.ts";

export const DOMAIN = "bench.test";
/** The most that `account-import` takes. */
const IMPORT_BATCH = 50;
const ACCOUNTS_PER_ALIAS = 100;
const ALIASES_MIN = 100;
const DESTINATIONS = 200;
const SENDERS = 97;
/** Enough for many commands to share each write of the log. */
const CONNECTIONS = 64;

// The server inherits this. It lets the benchmark queue mail without a login.
process.env.MAILROOK__SMTP_CLIENT =
  `[{ preset = "device", networks = ["127.0.0.1"], senders = ["@${DOMAIN}"], spam_filter = false, ` +
  "messages_per_hour = 0, recipients_per_hour = 0 }]";

export const accountAddress = (number: number) => `user${number}@${DOMAIN}`;

const inParallel = (work: () => Promise<void>) => Promise.all(Array.from({ length: CONNECTIONS }, work));

export class Site {
  accounts = 0;
  queued = 0;
  private aliases = 0;

  private constructor(private readonly node: Cluster["nodes"][number]) {}

  static async prepare({ nodes: [node] }: Cluster): Promise<Site> {
    assert.ok(node);
    assert.match(await readFile(node.config, "utf8"), /^send = false$/m, "the node must keep all outbound mail");
    const site = new Site(node);
    await site.call("domain-add", { domain: DOMAIN, without_keys: true });
    await site.call("rule/add", { rule: { conditions: { sender: accountAddress(0), origin: "any" }, action: "hold" } });
    return site;
  }

  /** Adds accounts without passwords, and aliases, until there are `count` accounts or the deadline has passed. */
  async addAccounts(count: number, deadline = Number.POSITIVE_INFINITY): Promise<void> {
    await inParallel(async () => {
      while (this.accounts < count && Date.now() < deadline) {
        const length = Math.min(IMPORT_BATCH, count - this.accounts);
        const accounts = Array.from({ length }, () => ({ address: accountAddress(this.accounts++) }));
        const { imported_accounts } = await this.call("account-import", { accounts });
        for (const { result, notes } of imported_accounts) assert.equal(result, "added", notes.join());
      }
    });
    await inParallel(async () => {
      while (this.aliases < Math.max(ALIASES_MIN, this.accounts / ACCOUNTS_PER_ALIAS)) {
        const number = this.aliases++;
        await this.call("alias-add", { address: `alias${number}@${DOMAIN}`, targets: [accountAddress(number)] });
      }
    });
  }

  /** Sends mail until `count` messages are queued or the deadline has passed. */
  async queueMail(count: number, deadline = Number.POSITIVE_INFINITY): Promise<void> {
    await inParallel(() => this.sendWhile(() => this.queued < count && Date.now() < deadline));
    assert.equal((await this.call("queue-summary", { limit: 0 })).queued_messages, this.queued);
  }

  private async sendWhile(isWanted: () => boolean): Promise<void> {
    const socket = connect({ host: "127.0.0.1", port: this.node.ports.smtp, noDelay: true });
    const lines = createInterface({ input: socket, crlfDelay: Number.POSITIVE_INFINITY })[Symbol.asyncIterator]();
    const send = async (text: string, replies = 1) => {
      socket.write(text);
      for (let left = replies; left > 0;) {
        const line = String((await lines.next()).value);
        assert.match(line, /^[23]/);
        if (line[3] !== "-") left -= 1;
      }
    };
    await send("");
    await send(`EHLO client.${DOMAIN}\r\n`);
    while (isWanted()) {
      const number = this.queued++;
      const [from, to] = [accountAddress(number % SENDERS), `to${number}@remote${number % DESTINATIONS}.test`];
      await send(`MAIL FROM:<${from}>\r\nRCPT TO:<${to}>\r\nDATA\r\n`, 3);
      await send(`From: ${from}\r\nTo: ${to}\r\nSubject: Message ${number}\r\n\r\nText\r\n.\r\n`);
    }
    await send("QUIT\r\n");
    socket.destroy();
  }

  /** Calls the API on the node's Unix socket, which saves the time for TLS. */
  private async call<Id extends OperationId>(id: Id, body: Request<Id>): Promise<Reply<Id>> {
    const socketPath = join(dirname(this.node.config), "admin.sock");
    const headers = { "Content-Type": "application/json" };
    const sent = request({ socketPath, path: `/v1/commands/${id}`, method: "POST", headers }).end(JSON.stringify(body));
    const [response] = (await once(sent, "response")) as [IncomingMessage];
    const reply = await json(response);
    if (response.statusCode !== 200) throw new Error(`${id}: ${JSON.stringify(reply)}`);
    return reply as Reply<Id>;
  }
}
