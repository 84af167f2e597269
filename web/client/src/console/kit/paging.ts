/** Lists that the server returns in pages. */
import { formatCount } from "./format.ts";

const EXPORT_ROWS_MAX = 200_000;
const EMPTY_PAGES_MAX = 20;

export interface RowPage<Row, Cursor> {
  rows: Row[];
  /** Cursor of the next page, if there is one. */
  next?: Cursor | null;
  /** Reason why rows are missing, such as an unreachable shard. */
  incomplete?: string;
}

export type FetchPage<Row, Cursor> = (after?: Cursor) => Promise<RowPage<Row, Cursor>>;

/** Fetches a page, and skips pages that a filter has left empty. */
export async function nextRows<Row, Cursor>(
  fetchPage: FetchPage<Row, Cursor>,
  after?: Cursor,
): Promise<RowPage<Row, Cursor>> {
  let page = await fetchPage(after);
  for (
    let skipped = 0;
    skipped < EMPTY_PAGES_MAX && page.rows.length === 0 && page.next && !page.incomplete;
    skipped++
  ) {
    page = await fetchPage(page.next);
  }
  return page;
}

/** Reads every page. Throws rather than return a part of the list. `onProgress` may throw to stop. */
export async function allRows<Row, Cursor>(
  fetchPage: FetchPage<Row, Cursor>,
  onProgress: (count: number) => void,
): Promise<Row[]> {
  const all: Row[] = [];
  let after: Cursor | undefined;
  do {
    const { rows, next, incomplete } = await fetchPage(after);
    if (incomplete) throw new Error(incomplete);
    for (const row of rows) all.push(row);
    if (all.length > EXPORT_ROWS_MAX) {
      throw new Error(`There are over ${formatCount(EXPORT_ROWS_MAX)} rows. Narrow the list, or use the command line.`);
    }
    onProgress(all.length);
    after = next ?? undefined;
  } while (after !== undefined);
  return all;
}
