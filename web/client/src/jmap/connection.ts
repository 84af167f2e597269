/** JMAP API client: method calls made in the same tick are batched into one request. */
import { fetchAnswer, isSignedOut, isTransient, untilAnswered, whenUnanswered } from "./http.ts";
import { postCalls } from "./post-calls.ts";
import { fetchSession } from "./session.ts";
import type { CoreCapability, Id, RefusalDetails, Session, SetError, Upload } from "./types.ts";

export const MAIL = "urn:ietf:params:jmap:mail";

export const DELETED_MAIL = "urn:mailrook:jmap:deleted";

/** Capabilities by data type. */
export const FILTER_CAPABILITIES = {
  VacationResponse: "urn:ietf:params:jmap:vacationresponse",
  SieveScript: "urn:ietf:params:jmap:sieve",
  Forwarding: "urn:mailrook:jmap:filters",
};

/** Capabilities that every request names. Those for sharing cost the server work, so they are named only if needed. */
const USING = [
  "urn:ietf:params:jmap:core",
  MAIL,
  "urn:ietf:params:jmap:submission",
  "urn:ietf:params:jmap:quota",
  "urn:ietf:params:jmap:contacts",
  DELETED_MAIL,
  ...Object.values(FILTER_CAPABILITIES),
];

/** Minimum limits suggested by RFC 8620 §5.1. */
const LIMITS_SUGGESTED: CoreCapability = {
  maxSizeUpload: 50_000_000,
  maxCallsInRequest: 16,
  maxObjectsInGet: 500,
  maxObjectsInSet: 500,
};

export type Arguments = Record<string, unknown>;
export type Invocation = [name: string, args: Arguments, callId: string];

/** Method-level error (RFC 8620 §3.6.2). */
export class MethodError extends Error {
  constructor(
    readonly type: string,
    description?: string,
    readonly details: RefusalDetails = {},
  ) {
    super(description ?? type);
  }

  /** Error for a refused change to one record. */
  static of(refusal: SetError): MethodError {
    return new MethodError(refusal.type, refusal.description ?? undefined, refusal);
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
    // A caller may await only the last of several calls; the others fail with the same error.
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

/** Method calls that are sent in one request, in order. */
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

export function ownAccountId(session: Session): Id {
  const accountId = session.primaryAccounts[MAIL] ?? Object.keys(session.accounts)[0];
  if (!accountId) throw new Error("this user has no mail account");
  return accountId;
}

/** Calls to one account: the user's own, or one that is shared with the user. */
export class Connection {
  readonly limits: CoreCapability;
  private gathering: Batch | null = null;

  constructor(
    public session: Session,
    readonly accountId = ownAccountId(session),
  ) {
    this.limits = { ...LIMITS_SUGGESTED, ...(session.capabilities["urn:ietf:params:jmap:core"] as object) };
  }

  /** With a session cached from an earlier visit, this works while the server is unreachable. */
  static async open(earlier: Session | null): Promise<Connection> {
    const answer = fetchSession();
    // A sign-out in the meantime is reported through `isSignedOut`.
    answer.catch(() => {});
    const instead = earlier && whenUnanswered().then(() => earlier);
    return new Connection(await (instead ? Promise.race([answer, instead]) : answer));
  }

  get accountName(): string {
    return this.session.accounts[this.accountId]?.name ?? "";
  }

  supports(capability: string): boolean {
    return `urn:ietf:params:jmap:${capability}` in this.session.capabilities;
  }

  /**
   * The current batch, which is sent when the running code yields. `calls` is the number of calls that the caller will
   * add: they reference each other, so they must be in the same request.
   */
  batch(calls = 1): Batch {
    if (this.gathering && this.gathering.calls.length + calls <= this.limits.maxCallsInRequest) return this.gathering;
    this.gathering = this.separateBatch();
    return this.gathering;
  }

  /** A batch that no other caller shares, for calls whose failure must not affect others. */
  separateBatch(): Batch {
    const batch = this.emptyBatch();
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
      const responses = await postCalls(this.session.apiUrl, this.encode(batch), ownAccountId(this.session));
      for (const call of batch.calls) call.answer(responses);
    } catch (error) {
      for (const call of batch.calls) call.fail(error);
    }
  }

  encode(batch: Batch): string {
    const needed = batch.calls.flatMap(({ invocation: [name, args] }) => {
      const type = name.split("/")[0] ?? "";
      if (type === "Mailbox" && JSON.stringify(args).includes('"shareWith')) return `${MAIL}:share`;
      return type === "Principal" ? "urn:ietf:params:jmap:principals" : [];
    });
    const using = [...new Set([...USING, ...needed])].filter((name) => name in this.session.capabilities);
    return JSON.stringify({ using, methodCalls: batch.calls.map((call) => call.invocation) });
  }

  downloadUrl(blobId: Id, name: string, type: string): string {
    return expand(this.session.downloadUrl, { accountId: this.accountId, blobId, name, type });
  }

  async download(blobId: Id, name: string, type: string): Promise<Blob> {
    // A file in the browser's cache would outlive the share.
    const cache = this.accountId === ownAccountId(this.session) ? "default" : "no-store";
    return (await fetchAnswer(this.downloadUrl(blobId, name, type), { cache }, { timeoutMs: 300_000 })).blob();
  }

  /** Uploads a file, restarting if the server fails midway. This is idempotent: equal bytes give the same blob. */
  upload(file: Blob, onProgress: (share: number) => void, signal: AbortSignal): Promise<Upload> {
    return untilAnswered(() => this.tryUpload(file, onProgress, signal), signal);
  }

  /** One attempt; null if there was no response. Uses `XMLHttpRequest` because `fetch` reports no upload progress. */
  private tryUpload(file: Blob, onProgress: (share: number) => void, signal: AbortSignal): Promise<Upload | null> {
    return new Promise((resolve, reject) => {
      const request = new XMLHttpRequest();
      request.open("POST", expand(this.session.uploadUrl, { accountId: this.accountId }));
      request.setRequestHeader("X-Mailrook", "1");
      request.setRequestHeader("Content-Type", file.type || "application/octet-stream");
      request.responseType = "json";
      request.upload.onprogress = (event) => onProgress(event.loaded / Math.max(event.total, 1));
      request.onload = () => {
        if (request.status === 401) isSignedOut.value = true;
        if (request.status === 200 || request.status === 201) resolve(request.response);
        else if (isTransient(request.status) || request.response?.limit === "maxConcurrentUpload") resolve(null);
        else reject(new Error(`${request.status}`));
      };
      request.onerror = () => resolve(null);
      request.onabort = () => reject(new DOMException("", "AbortError"));
      signal.addEventListener("abort", () => request.abort(), { once: true });
      request.send(file);
    });
  }
}
