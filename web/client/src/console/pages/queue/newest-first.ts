/** Pages of jobs by age. The queue lists them by shard, so each page is cut from the whole list. */
import type { QueuedJobInfo, QueuePage } from "../../api-types.ts";

/** Requests for one page. A list that needs more keeps the queue's order. */
const REQUESTS_MAX = 10;

/** The last job of the previous page, which may have left the queue since. */
export type AgeCursor = Pick<QueuedJobInfo, "id" | "received">;

const byAge = (a: AgeCursor, b: AgeCursor) =>
  Date.parse(b.received) - Date.parse(a.received) || a.id.localeCompare(b.id);

/** Returns the jobs that follow the cursor, newest first; null if the list is too long. */
export async function newestFirst(
  list: (after?: string) => Promise<QueuePage>,
  cursor?: AgeCursor,
): Promise<Omit<QueuePage, "next"> | null> {
  const pages = [await list()];
  for (let next = pages[0]?.next; next; next = pages.at(-1)?.next) {
    if (pages.length === REQUESTS_MAX) return null;
    pages.push(await list(next));
  }
  const queued = pages.flatMap((page) => page.queued).filter((job) => !cursor || byAge(cursor, job) < 0);
  return { queued: queued.sort(byAge), unreached: pages.flatMap((page) => page.unreached) };
}
