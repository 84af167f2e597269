/** Rows of a list beyond its loaded pages, for a selection that spans them. */
import type { EmailSummary, GetResponse, Id, QueryResponse, Thread } from "../jmap/types.ts";
import { type ListQuery, MEMBER_PROPERTIES } from "./message-list.ts";
import { sortOf } from "./sort-order.ts";
import { inParts, type MailStore } from "./store.ts";

/** Ids per request. A server may return fewer, and then reports its limit (RFC 8620 §5.5). */
const QUERY_ROWS = 10_000;

/** Ids of the rows between two rows, both included. */
async function queryRows(store: MailStore, query: ListQuery, ends: Id[], signal: AbortSignal): Promise<Id[]> {
  const args = {
    filter: query.filter,
    sort: sortOf(query.order),
    collapseThreads: query.isByThread,
    limit: QUERY_ROWS,
  };
  let ids: Id[] = [];
  for (let hasMore = true; hasMore && !ends.every((end) => ids.includes(end));) {
    signal.throwIfAborted();
    const found = await store.connection.call<QueryResponse>("Email/query", { ...args, position: ids.length });
    ids = ids.concat(found.ids);
    hasMore = found.ids.length > 0 && found.ids.length >= (found.limit ?? QUERY_ROWS);
  }
  // Either end row may no longer be in the list.
  const rows = ends.map((end) => ids.indexOf(end)).filter((row) => row >= 0);
  return rows.length > 0 ? ids.slice(Math.min(...rows), Math.max(...rows) + 1) : [];
}

/** Returns the row ids, after loading all emails that a command on those rows would change. */
export async function loadRows(store: MailStore, query: ListQuery, ends: Id[], signal: AbortSignal) {
  const get = async <T>(name: string, ids: Id[], properties?: string[]) => {
    const objects: T[] = [];
    for (const part of inParts(ids, store.connection.limits.maxObjectsInGet)) {
      signal.throwIfAborted();
      objects.push(...(await store.connection.call<GetResponse<T>>(name, { ids: part, properties })).list);
    }
    return objects;
  };
  const rows = await get<EmailSummary>("Email/get", await queryRows(store, query, ends, signal), MEMBER_PROPERTIES);
  const ids = new Set(rows.map(({ id }) => id));
  store.receiveEmails(rows);
  if (query.isByThread) {
    const threads = await get<Thread>("Thread/get", [...new Set(rows.map(({ threadId }) => threadId))]);
    const others = threads.flatMap(({ emailIds }) => emailIds).filter((id) => !ids.has(id));
    store.receiveEmails(await get<EmailSummary>("Email/get", others, MEMBER_PROPERTIES));
    store.receiveThreads(threads);
  }
  return [...ids];
}
