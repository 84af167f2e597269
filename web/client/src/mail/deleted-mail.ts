/** Requests for the deleted mail that the server keeps (`DeletedEmail` in docs/reference/jmap.md). */
import { type Arguments, type Connection, DELETED_MAIL } from "../jmap/connection.ts";
import type { EmailAddress, Id } from "../jmap/types.ts";

const LISTED_MAX = 50;

export interface DeletedEmail {
  id: Id;
  folder: string;
  from: EmailAddress[];
  subject: string | null;
  receivedAt: string;
  deletedAt: string;
}

export interface Page<Row> {
  list: Row[];
  cursor: Id | null;
}

export type RestoreCounts = Record<"restored" | "present" | "diverted" | "overQuota" | "failed", number>;

/** Days for which the account keeps deleted mail; zero if it keeps none. */
export async function readKeepDays(connection: Connection): Promise<number> {
  if (!(DELETED_MAIL in connection.session.capabilities)) return 0;
  return (await connection.call<{ keepDays: number }>("DeletedEmail/policy", {})).keepDays;
}

async function* rowsOf<Row>(connection: Connection, method: string, args: Arguments): AsyncGenerator<Row> {
  let cursor: Id | null = null;
  do {
    const page: Page<Row> = await connection.separateBatch().call<Page<Row>>(method, { ...args, cursor }).result;
    yield* page.list;
    cursor = page.cursor;
  } while (cursor);
}

/** Numbers of deleted messages by folder. */
export async function countDeleted(connection: Connection): Promise<Map<string, number>> {
  const counts = new Map<string, number>();
  for await (const { folder, count } of rowsOf<{ folder: string; count: number }>(connection, "DeletedEmail/count", {}))
    counts.set(folder, (counts.get(folder) ?? 0) + count);
  return counts;
}

/** Extends a list by the next page that has messages. */
export async function listDeleted(
  connection: Connection,
  folder: string | null,
  { list, cursor }: Page<DeletedEmail> = { list: [], cursor: null },
): Promise<Page<DeletedEmail>> {
  const page = await connection.call<Page<DeletedEmail>>("DeletedEmail/list", { folder, cursor, limit: LISTED_MAX });
  // The pages start again if another window has restored the cursor's message.
  const known = new Set(list.map(({ id }) => id));
  const longer = { list: [...list, ...page.list.filter(({ id }) => !known.has(id))], cursor: page.cursor };
  return longer.list.length === list.length && page.cursor ? listDeleted(connection, folder, longer) : longer;
}

/** Restores each selection, and reports the totals so far after every folder. */
export async function restoreDeleted(
  connection: Connection,
  selections: Arguments[],
  onProgress: (counts: RestoreCounts) => void,
): Promise<RestoreCounts> {
  const sums: RestoreCounts = { restored: 0, present: 0, diverted: 0, overQuota: 0, failed: 0 };
  for (const selection of selections) {
    for await (const row of rowsOf<RestoreCounts>(connection, "DeletedEmail/restore", selection)) {
      for (const key of Object.keys(sums) as (keyof RestoreCounts)[]) sums[key] += row[key];
      onProgress(sums);
    }
  }
  return sums;
}
