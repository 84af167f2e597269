/** A cluster of the real program whose nodes can die, behind an address that outlives them. */
import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { appendFile, readFile, rm, statfs, writeFile } from "node:fs/promises";
import type { IncomingMessage } from "node:http";
import { request } from "node:https";
import { type AddressInfo, connect, createServer, type Server, type Socket } from "node:net";
import { dirname } from "node:path";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import type { Arguments, Invocation } from "../../src/jmap/connection.ts";
import { isTransient, untilAnswered } from "../../src/jmap/http.ts";
import type { Email, Mailbox, MailboxRole, Session, SetResponse, Upload } from "../../src/jmap/types.ts";

/** Environment of a server whose filter lets the tests' mail pass, unless this process sets a client table. */
export const serverEnvironment = () => ({
  MAILROOK__SMTP_CLIENT:
    "[{ preset = 'gateway', networks = ['127.0.0.0/8', '::1'], hooks = false, gateway = false, " +
    "senders_authenticated = true }]",
  ...process.env,
});

export interface Account {
  user: string;
  password: string;
}

interface Node {
  pid: number;
  ports: { http: number; https: number; imaps: number; smtp: number; submissions: number; console: number };
  config: string;
}

const START_MS_MAX = 60_000;

/** Capabilities that calls use, if the server has them. */
const USED = /:jmap:(core|mail|mail:share|submission|vacationresponse|sieve|contacts|principals|filters)$/;

/** Nodes with copies, and nodes that only serve clients. */
export interface ClusterSize {
  backs: number;
  fronts: number;
}

function ownId(session: Session): string {
  return session.primaryAccounts["urn:ietf:params:jmap:mail"] ?? "";
}

/** Returns the port if it is free, or any free port for 0; otherwise null. */
async function freePort(port: number): Promise<number | null> {
  const server = createServer().listen(port, "127.0.0.1");
  try {
    await once(server, "listening");
    return (server.address() as AddressInfo).port;
  } catch {
    return null;
  } finally {
    await new Promise((resolve) => server.close(resolve));
  }
}

/** Moves a stopped node away from the ports that other programs have taken. The balancers follow. */
async function replaceTakenPorts(node: Node): Promise<void> {
  let config = await readFile(node.config, "utf8");
  for (const [service, port] of Object.entries(node.ports)) {
    if (await freePort(port)) continue;
    const free = (await freePort(0)) ?? port;
    config = config.replace(`"127.0.0.1:${port}"`, `"127.0.0.1:${free}"`);
    Object.assign(node.ports, { [service]: free });
  }
  await writeFile(node.config, config);
}

export class Cluster {
  readonly accounts: Account[];
  /** Address for browsers: a connection to it reaches a front end that lives. */
  address = "";
  /** API token with the site role. */
  adminToken = "";
  kills = 0;
  private readonly balancers: Server[] = [];
  /** Nodes that were started again, by their process. */
  private readonly restarted = new Map<number, ChildProcess>();

  private constructor(
    private readonly program: string,
    private readonly starter: ChildProcess,
    private readonly backs: Node[],
    private readonly fronts: Node[],
    accounts: Account[],
  ) {
    this.accounts = accounts;
  }

  static async start(program: string, size: ClusterSize, accounts: number): Promise<Cluster> {
    const args = ["dev", "--json", "--nodes", size.backs, "--fronts", size.fronts, "--accounts", accounts].map(String);
    const starter = spawn(program, args, { env: serverEnvironment(), stdio: ["ignore", "pipe", "ignore"] });
    const [line] = await Promise.race([
      once(createInterface(starter.stdout), "line"),
      once(starter, "exit").then(([code]) => Promise.reject(new Error(`the server has ended with ${code}`))),
    ]);
    const ready = JSON.parse(line);
    const nodes: Node[] = ready.nodes.map((node: Node, index: number) => ({ ...node, config: ready.config[index] }));
    const [backs, fronts] = [nodes.slice(0, size.backs), nodes.slice(size.backs)];
    const cluster = new Cluster(program, starter, backs, size.fronts > 0 ? fronts : backs, ready.accounts);
    cluster.address = await cluster.balance("https");
    cluster.adminToken = ready.administrator?.token ?? "";
    return cluster;
  }

  /** Starts a load balancer for a port of the front ends, and returns its URL. */
  async balance(port: keyof Node["ports"]): Promise<string> {
    const balancer = createServer({ noDelay: true }, (socket) => this.pass(socket, port)).listen(0, "127.0.0.1");
    this.balancers.push(balancer);
    await once(balancer, "listening");
    return `https://localhost:${(balancer.address() as AddressInfo).port}/`;
  }

  /** The front ends, starting with the one that browsers are connected to. */
  get nodes(): readonly Node[] {
    return this.fronts;
  }

  async stop(): Promise<void> {
    for (const balancer of this.balancers) balancer.close();
    for (const node of this.restarted.values()) node.kill("SIGKILL");
    // A single node is the starter itself. Once killed, it no longer removes its temporary directory.
    const [only] = this.backs;
    if (only && this.starter.signalCode) return rm(dirname(only.config), { recursive: true, maxRetries: 5 });
    if (this.starter.exitCode !== null) return;
    const ended = once(this.starter, "exit");
    this.starter.kill();
    await ended;
  }

  private pass(client: Socket, port: keyof Node["ports"], tried = 0): void {
    const front = this.fronts[tried];
    if (!front) return void client.destroy();
    const server = connect({ port: front.ports[port], host: "127.0.0.1", noDelay: true });
    let isConnected = false;
    server.on("connect", () => {
      isConnected = true;
      client.pipe(server).pipe(client);
    });
    server.on("error", () => {});
    server.on("close", () => (isConnected ? client.destroy() : this.pass(client, port, tried + 1)));
    client.on("error", () => {});
    client.on("close", () => server.destroy());
  }

  /** Port of IMAP over TLS at the front end that browsers are connected to. */
  get imapsPort(): number {
    return this.fronts[0]?.ports.imaps ?? 0;
  }

  /** Address of a front end that browsers are not connected to. */
  get otherAddress(): string {
    return `https://localhost:${this.fronts.at(-1)?.ports.https}/`;
  }

  /** Halts the front end that browsers are connected to. Returns the function that lets it go on. */
  pauseFront(): () => void {
    const node = this.fronts[0];
    if (!node) throw new Error("there is no front end");
    process.kill(node.pid, "SIGSTOP");
    return () => process.kill(node.pid, "SIGCONT");
  }

  /** Kills the front end that browsers are connected to. */
  async killFront(): Promise<void> {
    const node = this.fronts.shift();
    if (!node) return;
    this.fronts.push(node);
    await this.kill(node);
  }

  /** Kills a node with copies, each in its turn. */
  async killBack(whileDown?: () => Promise<void>): Promise<void> {
    const node = this.backs.shift();
    if (!node) return;
    this.backs.push(node);
    await this.kill(node, whileDown);
  }

  /** Starts the nodes with copies anew with a reserve beyond the free space, so that their disks count as full. */
  async fillDisks(): Promise<void> {
    for (const node of this.backs) {
      const { bavail, bsize } = await statfs(node.config);
      const reserve = `disk_reserve = "${Math.ceil((1.5 * bavail * bsize) / 2 ** 20)}MiB"`;
      await writeFile(node.config, (await readFile(node.config, "utf8")).replace(/disk_reserve = .*/, reserve));
      await this.kill(node);
    }
  }

  /** Starts the front ends anew with more tables in their configuration. */
  async configureFronts(tables: string): Promise<void> {
    for (const node of this.fronts) {
      await appendFile(node.config, tables);
      await this.kill(node);
    }
  }

  /** Runs a command of the program at a node with copies, and returns what it prints. */
  command(...args: string[]): string {
    const all = ["--config", this.backs[0]?.config ?? "", ...args];
    const { stdout, stderr } = spawnSync(this.program, all, { encoding: "utf8" });
    return stdout + stderr;
  }

  /** Kills a node, keeps it down until `whileDown` has ended, and resolves when it is back. */
  async kill(node: Node, whileDown?: () => Promise<void>): Promise<void> {
    process.kill(node.pid, "SIGKILL");
    this.kills += 1;
    this.restarted.delete(node.pid);
    try {
      await whileDown?.();
    } finally {
      await this.restart(node);
    }
  }

  private async restart(node: Node): Promise<void> {
    const args = ["--config", node.config, "serve", "--keep-root", "--end-with-stdin"];
    const begun = Date.now();
    // Its ports are free once the process is gone altogether.
    for (let isReady = false; !isReady; isReady = await this.isReady(node)) {
      if (Date.now() - begun > START_MS_MAX) throw new Error(`${node.config}: the node does not come back`);
      const running = this.restarted.get(node.pid);
      if (!running || running.exitCode !== null) {
        // The starter reserves the ports of a node that is down, unless it was that node itself.
        if (running && this.starter.signalCode) await replaceTakenPorts(node);
        this.restarted.delete(node.pid);
        const started = spawn(this.program, args, { env: serverEnvironment(), stdio: ["pipe", "ignore", "ignore"] });
        node.pid = started.pid ?? 0;
        this.restarted.set(node.pid, started);
      }
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
  }

  private async isReady(node: Node): Promise<boolean> {
    return fetch(`http://127.0.0.1:${node.ports.http}/readyz`).then(
      ({ ok }) => ok,
      () => false,
    );
  }

  /** Asks as another client of the same user would, until it is answered. */
  private async ask({ user, password }: Account, url: string, body?: string): Promise<unknown> {
    const options = {
      auth: `${user}:${password}`,
      method: body ? "POST" : "GET",
      headers: { "Content-Type": "application/json" },
      rejectUnauthorized: false,
    };
    const response = await untilAnswered(async () => {
      const asked = request(url, options).end(body);
      try {
        const [response] = (await once(asked, "response")) as [IncomingMessage];
        return isTransient(response.statusCode ?? 0)
          ? null
          : { status: response.statusCode, text: await text(response) };
      } catch {
        return null;
      }
    });
    if (response.status !== 200 && response.status !== 201) throw new Error(`${url}: ${JSON.stringify(response)}`);
    return JSON.parse(response.text);
  }

  async session(account: Account, address = this.address): Promise<Session> {
    return (await this.ask(account, `${address}jmap/session`)) as Session;
  }

  async upload(account: Account, content: string): Promise<Upload> {
    const url = `${this.address}jmap/upload/${ownId(await this.session(account))}`;
    return (await this.ask(account, url, content)) as Upload;
  }

  /** Calls a method in the user's own account, unless `args` names another. */
  async call<T>(account: Account, name: string, args: Arguments, address = this.address): Promise<T> {
    const session = await this.session(account, address);
    const using = Object.keys(session.capabilities).filter((capability) => USED.test(capability));
    const methodCalls = [[name, { accountId: ownId(session), ...args }, "c"]];
    const response = await this.ask(account, `${address}jmap/api`, JSON.stringify({ using, methodCalls }));
    const { methodResponses } = response as { methodResponses: Invocation[] };
    const [answered, result] = methodResponses[0] ?? [];
    if (answered !== name || !result) throw new Error(`${name}: ${JSON.stringify(methodResponses)}`);
    return result as T;
  }

  /** Puts a message, whose lines may end in LF, into the inbox of the user's own account or of a shared one. */
  async importMessage(account: Account, source: string, shared: { accountId?: string } = {}): Promise<Email> {
    const { list } = await this.call<{ list: Mailbox[] }>(account, "Mailbox/get", { ids: null, ...shared });
    const mailboxIds = { [list.find(({ role }) => role === "inbox")?.id ?? ""]: true };
    const { blobId } = await this.upload(account, source.replace(/\r?\n/g, "\r\n"));
    const args = { emails: { made: { blobId, mailboxIds } }, ...shared };
    const { created, notCreated } = await this.call<SetResponse<Email>>(account, "Email/import", args);
    if (!created?.made) throw new Error(JSON.stringify(notCreated));
    return created.made;
  }

  /** Puts a message without a text into a mailbox. */
  async addMessage(account: Account, role: MailboxRole, email: Arguments, address = this.address): Promise<void> {
    const { list } = await this.call<{ list: Mailbox[] }>(account, "Mailbox/get", { ids: null }, address);
    const mailboxIds = { [list.find((mailbox) => mailbox.role === role)?.id ?? ""]: true };
    const create = { made: { mailboxIds, ...email } };
    const { notCreated } = await this.call<SetResponse<Email>>(account, "Email/set", { create }, address);
    if (notCreated) throw new Error(JSON.stringify(notCreated));
  }
}
