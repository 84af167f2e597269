/** The built client in front of a real server, for work on the client without building the program. */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { request as ask } from "node:https";
import { serveFile } from "./http.ts";

/** The session names addresses of HTTPS, as the server knows no other. */
async function passSession(answer: IncomingMessage, response: ServerResponse): Promise<void> {
  const parts: Buffer[] = [];
  for await (const part of answer) parts.push(part);
  response.end(String(Buffer.concat(parts)).replaceAll("https://", "http://"));
}

function pass(server: URL, request: IncomingMessage, response: ServerResponse): void {
  // Test servers have certificates of their own.
  const options = { method: request.method, headers: request.headers, rejectUnauthorized: false };
  const passed = ask(new URL(request.url ?? "/", server), options, (answer) => {
    const { "content-length": _, ...headers } = answer.headers;
    response.writeHead(answer.statusCode ?? 502, headers);
    answer.on("close", () => answer.complete || response.destroy());
    if (request.url === "/jmap/session") void passSession(answer, response);
    else answer.pipe(response);
  });
  passed.on("error", () => response.destroy());
  response.on("close", () => passed.destroy());
  request.pipe(passed);
}

export function listenInFront(server: URL, port: number): Server {
  return createServer((request, response) => {
    if (/^\/(jmap\/|auth\/|unsubscribe\/|image\?)/.test(request.url ?? "")) pass(server, request, response);
    else serveFile(response, new URL(request.url ?? "/", server).pathname);
  }).listen(port, "127.0.0.1");
}

/** The same for the admin console, in front of an admin listener. */
export function serveConsoleInFront(server: URL, port: number): Server {
  return createServer((request, response) => {
    if (request.url?.startsWith("/v1/")) pass(server, request, response);
    else serveFile(response, new URL(request.url ?? "/", server).pathname, "console");
  }).listen(port, "127.0.0.1");
}
