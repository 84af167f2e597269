/** A TCP proxy on loopback between a browser and a test server, which can be cut or slowed. */
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";

/** In "deaf", requests arrive and responses are lost. */
export type LinkState = "up" | "slow" | "deaf" | "cut";

/** One way, so a round trip takes 600 ms. */
const SLOW_MS = 300;

export class FaultyLink {
  address = "";
  private state: LinkState = "up";
  private readonly sockets = new Set<Socket>();
  private readonly server = createServer({ noDelay: true }).unref();

  static async to(address: string): Promise<FaultyLink> {
    const [link, { protocol, port }] = [new FaultyLink(), new URL(address)];
    link.server.on("connection", (client) => {
      if (link.state === "cut") return void client.destroy();
      const server = connect({ port: Number(port), host: "127.0.0.1", noDelay: true });
      link.pass(client, server, false);
      link.pass(server, client, true);
    });
    await once(link.server.listen(0, "127.0.0.1"), "listening");
    link.address = `${protocol}//localhost:${(link.server.address() as AddressInfo).port}/`;
    return link;
  }

  set(state: LinkState): void {
    if (state === "cut" || this.state === "deaf") for (const socket of this.sockets) socket.destroy();
    this.state = state;
  }

  close(): void {
    this.set("cut");
    this.server.close();
  }

  private pass(from: Socket, to: Socket, isResponse: boolean): void {
    let passed: Promise<unknown> = Promise.resolve();
    this.sockets.add(from);
    from.on("data", (data) => {
      if (isResponse && this.state === "deaf") return;
      const delay = this.state === "slow" && new Promise((resolve) => setTimeout(resolve, SLOW_MS));
      passed = Promise.all([passed, delay]).then(() => to.write(data));
    });
    from.on("error", () => {});
    from.on("close", () => {
      this.sockets.delete(from);
      void passed.then(() => to.destroy());
    });
  }
}
