/**
 * Push (RFC 8620 §7.3). The server accepts its cookie only with a custom header, which `EventSource` cannot send, so
 * this module parses the stream itself.
 */
import { fetchOnce, isSignedOut, sleep } from "./http.ts";
import type { StateChange } from "./types.ts";

/** Data types whose changes are shown. */
const TYPES = "Email,Mailbox,Thread,SieveScript,VacationResponse,Forwarding,ContactCard";

const PING_SECONDS = 30;
const OPEN_TIMEOUT_MS = 20_000;
const RETRY_DELAY_MS_MIN = 500;
const RETRY_DELAY_MS_MAX = 30_000;

const CHANNEL = "mailrook.changes";

export interface ServerEvent {
  name: string;
  data: string;
}

/** Incremental parser for server-sent events (WHATWG HTML §9.2.6). */
export class EventParser {
  private rest = "";

  push(text: string): ServerEvent[] {
    const blocks = (this.rest + text).split(/\r\n\r\n|\n\n|\r\r/);
    this.rest = blocks.pop() ?? "";
    return blocks.map(parseEvent).filter((event) => event.data !== "");
  }
}

function parseEvent(block: string): ServerEvent {
  const event = { name: "message", data: "" };
  for (const line of block.split(/\r\n|\n|\r/)) {
    const [, field, value] = /^([^:]*):? ?(.*)$/.exec(line) ?? [];
    if (field === "event") event.name = value ?? "";
    if (field === "data") event.data += (event.data && "\n") + value;
  }
  return event;
}

/**
 * Reports changes until `signal` aborts; null means that the stream has (re)connected and changes may have been missed.
 * Only one tab opens a stream, and broadcasts to the others: over HTTP/1.1, a few streams would use up the browser's
 * connections to the server.
 */
export function followChanges(template: string, tell: (change: StateChange | null) => void, signal: AbortSignal): void {
  const channel = new BroadcastChannel(CHANNEL);
  channel.onmessage = ({ data }) => tell(data);
  signal.addEventListener("abort", () => channel.close());
  const tellAll = (change: StateChange | null) => {
    tell(change);
    channel.postMessage(change);
  };
  const listen = () => listenForChanges(template, tellAll, () => tellAll(null), signal);
  // Rejects when the page stops waiting for the lock.
  navigator.locks.request(CHANNEL, { signal }, listen).catch(() => {});
  // Another tab's stream may have been open for a long time.
  tell(null);
}

async function listenForChanges(
  template: string,
  onChange: (change: StateChange) => void,
  onOpen: () => void,
  signal: AbortSignal,
): Promise<void> {
  const url = template.replace("{types}", TYPES).replace("{closeafter}", "no").replace("{ping}", `${PING_SECONDS}`);
  let delay = RETRY_DELAY_MS_MIN;
  while (!signal.aborted) {
    try {
      await readStream(url, signal, onChange, () => {
        delay = RETRY_DELAY_MS_MIN;
        onOpen();
      });
    } catch {
      // The next API request reports any error that needs the user; here, just retry later.
    }
    await sleep(delay);
    delay = Math.min(delay * 2, RETRY_DELAY_MS_MAX);
  }
}

async function readStream(
  url: string,
  signal: AbortSignal,
  onChange: (change: StateChange) => void,
  onOpen: () => void,
): Promise<void> {
  const abort = new AbortController();
  signal.addEventListener("abort", () => abort.abort(), { once: true });
  const within = <T>(ms: number, answer: Promise<T>) => {
    const silence = setTimeout(() => abort.abort(), ms);
    return answer.finally(() => clearTimeout(silence));
  };
  const request = { signal: abort.signal, headers: { Accept: "text/event-stream" } };
  const response = await within(OPEN_TIMEOUT_MS, fetchOnce(url, request));
  // The stream ends with its session, so a page whose session was revoked remotely signs out by itself.
  if (response.status === 401) isSignedOut.value = true;
  if (!response.ok || !response.body) throw new Error(`${response.status}`);
  onOpen();
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  const parser = new EventParser();
  for (;;) {
    // A server that dies silently is detected by missing pings.
    const { done, value } = await within(PING_SECONDS * 2_500, reader.read());
    if (done) return;
    for (const event of parser.push(value)) {
      if (event.name === "state") onChange(JSON.parse(event.data));
    }
  }
}
