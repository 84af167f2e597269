/** Serves the built console in front of a real server. Arguments: PORT https://SERVER. */
import { serveConsoleInFront } from "./front.ts";

const [port, server] = process.argv.slice(2);
if (!server?.startsWith("https://")) throw new Error("usage: node build.mjs --console PORT https://SERVER");
serveConsoleInFront(new URL(server), Number(port));
console.log(`http://localhost:${port}/ in front of ${server}`);
