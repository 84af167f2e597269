/**
 * Push (RFC 8620 §7.3). The browser's own `EventSource` can send no header, and the server accepts its cookie only
 * beside one, so the stream is read here.
 */
import { fetchOnce, isSignedOut, sleep } from "./http.ts";
import type { StateChange } from "./types.ts";

/** Data types whose changes are shown. */
const TYPES = "Email,Mailbox,Thread";

const PING_SECONDS = 30;
const OPEN_TIMEOUT_MS = 20_000;
const RETRY_DELAY_MS_MIN = 500;
const RETRY_DELAY_MS_MAX = 30_000;

const CHANNEL = "mailrook.changes";

export interface ServerEvent {
  name: string;
  data: string;
}

/** Cuts a stream into events as it arrives (WHATWG HTML §9.2.6). */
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
 * Tells of changes until `signal` says stop; null stands for a time without a stream, now over. Only one page
 * of a browser has a stream, and tells the others: over HTTP/1.1, a few streams would take all connections to a server.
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
  // Rejected when the page stops to wait for its turn.
  navigator.locks.request(CHANNEL, { signal }, listen).catch(() => {});
  // Another page's stream may have been open for long.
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
      // Whoever is needed says so by the next request; here only time helps.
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
  // A stream ends with its session, so that the page of a browser that was signed out from elsewhere closes by itself.
  if (response.status === 401) isSignedOut.value = true;
  if (!response.ok || !response.body) throw new Error(`${response.status}`);
  onOpen();
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  const parser = new EventParser();
  for (;;) {
    // A connection whose server is gone without a word is noticed by the pings that stay away.
    const { done, value } = await within(PING_SECONDS * 2_500, reader.read());
    if (done) return;
    for (const event of parser.push(value)) {
      if (event.name === "state") onChange(JSON.parse(event.data));
    }
  }
}
