/**
 * Runs a parser of hostile files in a worker. The worker has no DOM, its Content Security Policy forbids all requests
 * and `eval`, and it is stopped when it takes too long.
 */

/** File names of the workers; the build fills them in. */
declare const PARSER_FILES: Record<"calendar" | "pdf" | "unpack", string>;

/** Includes the download of the worker's code. */
const TIMEOUT_MS = 60_000;

export class ParserWorker {
  private readonly worker: Worker;
  private readonly stopped = new AbortController();

  constructor(name: keyof typeof PARSER_FILES) {
    this.worker = new Worker(PARSER_FILES[name], { type: "module" });
    this.worker.onerror = (event) => {
      event.preventDefault();
      this.stop();
    };
  }

  ask<Response>(request: unknown): Promise<Response> {
    const { signal } = this.stopped;
    const { port1, port2 } = new MessageChannel();
    const timer = setTimeout(() => this.stop(), TIMEOUT_MS);
    return new Promise<Response>((resolve, reject) => {
      signal.throwIfAborted();
      signal.addEventListener("abort", () => reject(signal.reason));
      port1.onmessage = ({ data }) => ("error" in data ? reject(new Error(data.error)) : resolve(data.response));
      this.worker.postMessage(request, [port2]);
    }).finally(() => {
      clearTimeout(timer);
      port1.close();
    });
  }

  /** Fails all open and later requests. */
  stop(): void {
    this.worker.terminate();
    this.stopped.abort();
  }
}
