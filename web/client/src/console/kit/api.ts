/** Client of the admin API. Reads are retried through a failover; changes are sent once. */
import { signal } from "@preact/signals";
import { isTransient, sleep } from "../../jmap/http.ts";
import { type ConsoleSession, type Operations, READ_OPERATIONS } from "../api-types.ts";

export type OperationId = keyof Operations;
export type Request<Id extends OperationId> = Operations[Id]["request"];
export type Reply<Id extends OperationId> = Operations[Id]["reply"];

/** Slightly above the server's own timeout, so that its error arrives first. */
const TIMEOUT_MS = 65_000;
const SLOW_TIMEOUT_MS = 1_800_000;
/** Operations that read all data, or wait for many DNS queries. */
const SLOW_OPERATIONS: OperationId[] = ["cluster-verify", "erase-deleted", "rebalance", "backup-prune", "doctor"];
/** Delays between attempts of a read. Together they outlast a leader election. */
const RETRY_DELAYS_MS = [100, 300, 600, 1000, 2000, 3000];

/** The signed-in administrator, or null. */
export const session = signal<ConsoleSession | null>(null);

/** API token that was used to sign in. It is never stored, so a reload signs out. */
export const bearerToken = signal("");

/** A request failed. The status is 0 if no complete response arrived. */
export class ApiError extends Error {
  constructor(
    message: string,
    readonly status: number,
    readonly needsCode = false,
  ) {
    super(message);
  }
}

/** A change failed in a way that leaves open whether it was applied. */
export class UnknownOutcome extends ApiError {
  constructor({ message, status }: ApiError) {
    super(
      `${message.replace(/\.$/, "")}. The change may or may not have been applied. Check before you repeat it.`,
      status,
    );
  }
}

export const isUnauthorized = (error: unknown) => error instanceof ApiError && error.status === 401;

export const messageOf = (error: unknown) => (error instanceof Error ? error.message : String(error));

/** True if the role may call the operation at all. The server checks each request regardless. */
export function can(id: OperationId): boolean {
  return session.value?.operations.includes(id) ?? false;
}

/** Sends one request, and returns its JSON reply. */
export async function send<T>(method: string, path: string, body?: unknown, timeoutMs = TIMEOUT_MS): Promise<T> {
  const token = bearerToken.peek();
  const headers = {
    "Content-Type": "application/json",
    ...(token && { Authorization: `Bearer ${token}` }),
  };
  const init = { method, headers, body: JSON.stringify(body), signal: AbortSignal.timeout(timeoutMs) };
  const noResponse = () => Promise.reject(new ApiError("The server did not respond", 0));
  const response = await fetch(`/v1/${path}`, init).catch(noResponse);
  if (response.ok) return response.status === 204 ? (undefined as T) : response.json().catch(noResponse);
  // A proxy's error page is not JSON.
  const { error, needs_code } = await response.json().catch(() => ({}));
  throw new ApiError(error ?? `The server responded with status ${response.status}`, response.status, needs_code);
}

/** Repeats a read after temporary failures. */
export async function withRetries<T>(read: () => Promise<T>): Promise<T> {
  const deadline = Date.now() + TIMEOUT_MS;
  for (const delayMs of RETRY_DELAYS_MS) {
    try {
      return await read();
    } catch (error) {
      const isTemporary = error instanceof ApiError && (error.status === 0 || isTransient(error.status));
      if (!isTemporary || Date.now() >= deadline) throw error;
    }
    await sleep(delayMs);
  }
  return read();
}

function isRead(id: OperationId, body: object): boolean {
  const { dry_run, plan } = body as { dry_run?: unknown; plan?: unknown };
  return READ_OPERATIONS.includes(id) || dry_run === true || plan === true;
}

/** Sends a request of one session. Status 401 ends that session, and a retry never uses the next one's credentials. */
async function sendAs<T>(caller: ConsoleSession | null, ...request: Parameters<typeof send>): Promise<T> {
  if (session.peek()?.name !== caller?.name) throw new ApiError("The session has ended", 401);
  return send<T>(...request).catch((error) => {
    if (isUnauthorized(error) && session.peek() === caller) session.value = null;
    throw error;
  });
}

/** Adopts a role that has changed since the sign-in, or signs out if the session has ended. */
export async function refreshSession(): Promise<void> {
  const known = session.peek();
  if (!known) return;
  const current = await sendAs<ConsoleSession>(known, "GET", "session");
  const hasChanged = JSON.stringify(current.grant) !== JSON.stringify(known.grant);
  if (hasChanged && session.peek() === known) session.value = current;
}

/** Ends the current session, and never one that begins before the server responds. Rejects if the server fails. */
export async function endSession(): Promise<void> {
  const caller = session.peek();
  try {
    if (!bearerToken.peek()) await withRetries(() => sendAs(caller, "DELETE", "session"));
  } catch (error) {
    if (!isUnauthorized(error)) throw error;
  }
  if (session.peek()?.name === caller?.name) session.value = null;
}

/** Calls an operation. Throws {@link ApiError}; status 401 also returns to the sign-in page. */
export async function call<Id extends OperationId>(
  id: Id,
  body: Request<Id>,
  timeoutMs = SLOW_OPERATIONS.includes(id) ? SLOW_TIMEOUT_MS : TIMEOUT_MS,
): Promise<Reply<Id>> {
  const caller = session.peek();
  const attempt = () => sendAs<Reply<Id>>(caller, "POST", `commands/${id}`, body, timeoutMs);
  try {
    return await (isRead(id, body) ? withRetries(attempt) : attempt());
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    if (error.status === 403) refreshSession().catch(() => {});
    throw !isRead(id, body) && (error.status === 0 || error.status >= 500) ? new UnknownOutcome(error) : error;
  }
}
