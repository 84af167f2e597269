/** The worker's side of `ParserWorker`: each request brings the port for its response. */

export function serve<Request>(handle: (request: Request) => Promise<unknown>): void {
  addEventListener("message", async ({ data, ports: [port] }: MessageEvent<Request>) => {
    try {
      port?.postMessage({ response: await handle(data) });
    } catch (error) {
      port?.postMessage({ error: String(error) });
    }
  });
}
