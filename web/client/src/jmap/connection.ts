/** Requests to the JMAP API: calls that are made at the same time travel together. */
import { fetchAnswer, isPassing, untilAnswered, whenUnanswered } from "./http.ts";
import { postCalls } from "./post-calls.ts";
import type { CoreCapability, Id, Session, Upload } from "./types.ts";

const USING = [
  "urn:ietf:params:jmap:core",
  "urn:ietf:params:jmap:mail",
  "urn:ietf:params:jmap:submission",
  "urn:ietf:params:jmap:quota",
];

/** RFC 8620 §5.1 suggests no lower limits than these. */
const LIMITS_SUGGESTED: CoreCapability = {
  maxSizeUpload: 50_000_000,
  maxCallsInRequest: 16,
  maxObjectsInGet: 500,
  maxObjectsInSet: 500,
};

export type Arguments = Record<string, unknown>;
export type Invocation = [name: string, args: Arguments, callId: string];

/** Error that answers one method call (RFC 8620 §3.6.2). */
export class MethodError extends Error {
  constructor(
    readonly type: string,
    description?: string,
  ) {
    super(description ?? type);
  }
}

/** Reference to a part of an earlier call's result (RFC 8620 §3.7). */
export interface ResultReference {
  resultOf: string;
  name: string;
  path: string;
}

export class Call<T> {
  readonly result: Promise<T>;
  private resolve!: (result: T) => void;
  private reject!: (error: unknown) => void;

  constructor(readonly invocation: Invocation) {
    this.result = new Promise((resolve, reject) => {
      this.resolve = resolve;
      this.reject = reject;
    });
    // Who made several calls may await only the last; the others' failures are the same one.
    this.result.catch(() => {});
  }

  at(path: string): ResultReference {
    return { resultOf: this.invocation[2], name: this.invocation[0], path };
  }

  answer(responses: Invocation[]): void {
    const [name, callId] = [this.invocation[0], this.invocation[2]];
    const own = responses.filter((response) => response[2] === callId);
    const found = own.find((response) => response[0] === name);
    const error = own.find((response) => response[0] === "error")?.[1] as { type: string; description?: string };
    if (found) this.resolve(found[1] as T);
    else this.reject(new MethodError(error?.type ?? "serverFail", error?.description));
  }

  fail(error: unknown): void {
    this.reject(error);
  }
}

/** Calls that travel in one request, in their order. */
export class Batch {
  readonly calls: Call<unknown>[] = [];

  constructor(private readonly accountId: Id) {}

  call<T>(name: string, args: Arguments): Call<T> {
    const call = new Call<T>([name, { accountId: this.accountId, ...args }, `c${this.calls.length}`]);
    this.calls.push(call as Call<unknown>);
    return call;
  }
}

function expand(template: string, values: Record<string, string>): string {
  return template.replace(/\{(\w+)\}/g, (_, name: string) => encodeURIComponent(values[name] ?? ""));
}

export class Connection {
  readonly accountId: Id;
  readonly limits: CoreCapability;
  private gathering: Batch | null = null;

  constructor(readonly session: Session) {
    const accountId = session.primaryAccounts["urn:ietf:params:jmap:mail"] ?? Object.keys(session.accounts)[0];
    if (!accountId) throw new Error("this user has no mail account");
    this.accountId = accountId;
    this.limits = { ...LIMITS_SUGGESTED, ...(session.capabilities["urn:ietf:params:jmap:core"] as object) };
  }

  /** With a session of an earlier visit, the server may be away. */
  static async open(earlier: Session | null): Promise<Connection> {
    const answer: Promise<Session> = fetchAnswer("/jmap/session").then((response) => response.json());
    // Whoever is signed out meanwhile hears it by `isSignedOut`.
    answer.catch(() => {});
    const instead = earlier && whenUnanswered().then(() => earlier);
    return new Connection(await (instead ? Promise.race([answer, instead]) : answer));
  }

  supports(capability: string): boolean {
    return `urn:ietf:params:jmap:${capability}` in this.session.capabilities;
  }

  /**
   * The request that is being gathered; it leaves when the running code has ended. `calls` is how many the caller adds:
   * they refer to each other, and so must not be parted.
   */
  batch(calls = 1): Batch {
    if (this.gathering && this.gathering.calls.length + calls <= this.limits.maxCallsInRequest) return this.gathering;
    const batch = this.emptyBatch();
    this.gathering = batch;
    queueMicrotask(() => {
      if (this.gathering === batch) this.gathering = null;
      void this.send(batch);
    });
    return batch;
  }

  emptyBatch(): Batch {
    return new Batch(this.accountId);
  }

  call<T>(name: string, args: Arguments): Promise<T> {
    return this.batch().call<T>(name, args).result;
  }

  private async send(batch: Batch): Promise<void> {
    try {
      const responses = await postCalls(this.session.apiUrl, this.encode(batch));
      for (const call of batch.calls) call.answer(responses);
    } catch (error) {
      for (const call of batch.calls) call.fail(error);
    }
  }

  encode(batch: Batch): string {
    const using = USING.filter((name) => name in this.session.capabilities);
    return JSON.stringify({ using, methodCalls: batch.calls.map((call) => call.invocation) });
  }

  downloadUrl(blobId: Id, name: string, type: string): string {
    return expand(this.session.downloadUrl, { accountId: this.accountId, blobId, name, type });
  }

  async download(blobId: Id, name: string, type: string): Promise<Blob> {
    return (await fetchAnswer(this.downloadUrl(blobId, name, type), {}, { timeoutMs: 300_000 })).blob();
  }

  /** Uploads a file, from its beginning if the server dies on the way: the same bytes are the same blob. */
  upload(file: Blob, onProgress: (share: number) => void, signal: AbortSignal): Promise<Upload> {
    return untilAnswered(() => this.tryUpload(file, onProgress, signal), signal);
  }

  /** One try; null if nobody answered. `XMLHttpRequest`, as `fetch` does not tell how far it is. */
  private tryUpload(file: Blob, onProgress: (share: number) => void, signal: AbortSignal): Promise<Upload | null> {
    return new Promise((resolve, reject) => {
      const request = new XMLHttpRequest();
      request.open("POST", expand(this.session.uploadUrl, { accountId: this.accountId }));
      request.setRequestHeader("X-Mailrook", "1");
      request.setRequestHeader("Content-Type", file.type || "application/octet-stream");
      request.responseType = "json";
      request.upload.onprogress = (event) => onProgress(event.loaded / Math.max(event.total, 1));
      request.onload = () => {
        if (request.status === 200 || request.status === 201) resolve(request.response);
        else if (isPassing(request.status)) resolve(null);
        else reject(new Error(`${request.status}`));
      };
      request.onerror = () => resolve(null);
      request.onabort = () => reject(new DOMException("", "AbortError"));
      signal.addEventListener("abort", () => request.abort(), { once: true });
      request.send(file);
    });
  }
}
