/** Web server for trials and tests: the built client, and the JMAP server in memory. */
import { readFileSync } from "node:fs";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import { join } from "node:path";
import type { JmapServer } from "./jmap.ts";
import { DOT } from "./mail.ts";

function answer(response: ServerResponse, status: number, body: object | null = null): void {
  response.writeHead(status, { "Content-Type": "application/json" }).end(body && JSON.stringify(body));
}

async function bodyOf(request: IncomingMessage): Promise<Buffer> {
  const parts: Buffer[] = [];
  for await (const part of request) parts.push(part);
  return Buffer.concat(parts);
}

/** Serves a file of the build, or of one of its subfolders. */
export function serveFile(response: ServerResponse, path: string, subfolder = ""): void {
  const folder = join(process.env.MAILROOK_WEBMAIL ?? ".", subfolder);
  const name = path === "/" ? "index.html" : path.slice(1);
  const lines = readFileSync(join(folder, "files.tsv"), "utf8").split("\n");
  const [, type, , , policy] = lines.find((line) => line.startsWith(`${name}\t`))?.split("\t") ?? [];
  const headers = { "Content-Type": type, "Content-Security-Policy": policy };
  if (type) response.writeHead(200, headers).end(readFileSync(join(folder, name)));
  else answer(response, 404);
}

const BROWSER = { isTemporary: false, idleSeconds: 0, idleTimeoutSeconds: 86_400, storageKey: btoa("k".repeat(32)) };

async function signIn(request: IncomingMessage, response: ServerResponse): Promise<void> {
  const { password } = JSON.parse(String(await bodyOf(request)));
  if (password === "wrong") answer(response, 401, { type: "credentials" });
  else response.writeHead(204, { "Set-Cookie": "trial=1; HttpOnly; SameSite=Strict; Path=/" }).end();
}

function sendEvents(jmap: JmapServer, request: IncomingMessage, response: ServerResponse): void {
  response.writeHead(200, { "Content-Type": "text/event-stream" });
  const send = (states: object) => {
    const change = { "@type": "StateChange", changed: { [jmap.accountId]: states } };
    response.write(`event: state\ndata: ${JSON.stringify(change)}\n\n`);
  };
  response.write(": here\n\n");
  jmap.listeners.add(send);
  request.on("close", () => jmap.listeners.delete(send));
}

/** Answers about logins, always the same. */
const AUTH: Record<string, object> = {
  "GET /auth/app-passwords": [
    { name: "Thunderbird", scopes: ["imap", "smtp"], created: "2026-11-02T07:00:00Z", lastUse: null },
  ],
  "POST /auth/app-passwords": { password: "nebel-quarz-tulpe-anker" },
  "GET /auth/second-factor": { enabled: false, recoveryCodesLeft: 0 },
  "POST /auth/second-factor/key": {
    key: "JBSWY3DPEHPK3PXP",
    uri: "otpauth://totp/example.org:anna%40example.org?secret=JBSWY3DPEHPK3PXP",
  },
  "POST /auth/second-factor": { recoveryCodes: ["4f7k-92ma", "8dqt-03xz"] },
};

const SESSIONS = [
  { id: "s1", device: "Firefox on Linux", address: "192.0.2.7", lastUsed: new Date().toISOString(), current: true },
  { id: "s2", device: "Safari on iPhone", address: "2001:db8::17", lastUsed: "2026-12-20T08:12:00Z", current: false },
];

export class WebServer {
  /** Requests are carried out, but their answers get lost. */
  isMute = false;
  /** Nobody is there. */
  isDown = false;
  /** Requests are taken, and never answered. */
  isSilent = false;
  /** Number of the next requests to send mail that find no store behind the front end. */
  storeMisses = 0;
  /** Addresses of the images that the server was asked to fetch. */
  readonly images: string[] = [];
  /** Paths that were asked for under the server's other name, 127.0.0.1, as a stranger's server. */
  readonly leaks: string[] = [];
  private readonly server = createServer((request, response) => void this.answer(request, response));

  constructor(readonly jmap: JmapServer) {}

  /** Listens; port 0 stands for any that is free. Returns the address. */
  async listen(port: number): Promise<string> {
    await new Promise<void>((resolve) => this.server.listen(port, "127.0.0.1", resolve));
    const address = this.server.address();
    return `http://localhost:${typeof address === "object" ? address?.port : port}/`;
  }

  close(): void {
    this.server.close();
    this.server.closeAllConnections();
  }

  private sendImage(response: ServerResponse, address: string): void {
    this.images.push(address);
    if (address.includes("gone")) answer(response, 424);
    else response.writeHead(200, { "Content-Type": "image/png" }).end(DOT);
  }

  private async answer(request: IncomingMessage, response: ServerResponse): Promise<unknown> {
    const { jmap } = this;
    if (this.isDown) return response.destroy();
    if (this.isSilent) return;
    if (request.headers.host?.startsWith("127.0.0.1")) {
      this.leaks.push(request.url ?? "");
      return answer(response, 404);
    }
    const { pathname, searchParams } = new URL(request.url ?? "/", "http://localhost");
    if (pathname === "/unguarded") return response.writeHead(200, { "Content-Type": "text/html" }).end("<body>");
    if (pathname === "/auth/login" && request.method === "POST") return signIn(request, response);
    if (!/^\/(jmap\/|auth\/|image$)/.test(pathname)) return serveFile(response, pathname);
    const isKnown = request.headers["x-mailrook"] === "1" && request.headers.cookie?.includes("trial=1");
    if (!isKnown) return answer(response, 401);
    if (pathname === "/image") return this.sendImage(response, searchParams.get("url") ?? "");
    if (pathname === "/auth/logout")
      return response.writeHead(204, { "Set-Cookie": "trial=; Max-Age=0; Path=/" }).end();
    if (pathname === "/auth/sessions") return answer(response, 200, SESSIONS);
    if (pathname.startsWith("/auth/")) {
      const fixed = AUTH[`${request.method} ${pathname}`];
      return fixed ? answer(response, 200, fixed) : response.writeHead(204).end();
    }
    if (pathname === "/jmap/session") return answer(response, 200, { ...jmap.session(""), mailrookBrowser: BROWSER });
    if (pathname === "/jmap/events") return sendEvents(jmap, request, response);
    // A page that closes may break off its request.
    const body = await bodyOf(request).catch(() => null);
    if (!body) return response.destroy();
    if (pathname === "/jmap/api") {
      if (this.storeMisses > 0 && String(body).includes("EmailSubmission/set")) {
        this.storeMisses -= 1;
        return answer(response, 200, { methodResponses: [["error", { type: "serverUnavailable" }, "0"]] });
      }
      const answered = jmap.execute(String(body), request.headers["idempotency-key"]?.toString());
      return this.isMute ? response.destroy() : answer(response, 200, answered);
    }
    if (pathname.startsWith("/jmap/upload/")) {
      const type = request.headers["content-type"];
      return answer(response, 201, { accountId: jmap.accountId, blobId: jmap.addBlob(body), type, size: body.length });
    }
    const blob = jmap.blobs.get(pathname.split("/")[4] ?? "");
    if (blob) return response.writeHead(200, { "Content-Type": "application/octet-stream" }).end(blob);
    return answer(response, 404);
  }
}
