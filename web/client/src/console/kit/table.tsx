/** Tables with paging and CSV export. */
import type { ComponentChildren } from "preact";
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { csvFile } from "../../csv.ts";
import { saveFile } from "../../ui/download.ts";
import { messageOf } from "./api.ts";
import { formatCount, plural } from "./format.ts";
import { Notice } from "./layout.tsx";
import { Loaded, useLoad } from "./load.tsx";
import { allRows, type FetchPage, nextRows } from "./paging.ts";
import { visibleText } from "./visible-text.ts";

const ROWS_PER_SCREEN = 50;

export interface Column<Row> {
  title: string;
  /** The exported value, which is also shown unless there is a `cell`. */
  value: (row: Row) => string | number | null | undefined;
  cell?: (row: Row) => ComponentChildren;
  numeric?: boolean;
  /** Leaves the column out of the export, for a cell that loads its own content. */
  screenOnly?: boolean;
}

interface TableProps<Row> {
  label: string;
  columns: Column<Row>[];
  empty?: ComponentChildren;
  /** File name of the export, without its extension. No export is offered without one. */
  csv?: string;
  actions?: (row: Row) => ComponentChildren;
  /** Controls in a first column, which select all rows on the screen, and one row. */
  select?: { all: (rows: Row[]) => ComponentChildren; one: (row: Row) => ComponentChildren };
}

/** Table of a complete list. */
export function Table<Row>({ rows, ...table }: TableProps<Row> & { rows: Row[] }) {
  const [wanted, setOffset] = useState(0);
  const offset = wanted < rows.length ? wanted : 0;
  const end = Math.min(offset + ROWS_PER_SCREEN, rows.length);
  return (
    <div class="table">
      <Rows {...table} rows={rows.slice(offset, end)} />
      <div class="row table-footer">
        {table.csv && rows.length > 0 && <Export {...table} fetchPage={async () => ({ rows })} />}
        <Pager
          position={`${offset + 1}–${end} of ${formatCount(rows.length)}`}
          previous={offset > 0 ? () => setOffset(offset - ROWS_PER_SCREEN) : undefined}
          next={end < rows.length ? () => setOffset(end) : undefined}
        />
      </div>
    </div>
  );
}

interface PagedTableProps<Row, Cursor> extends TableProps<Row> {
  fetchPage: FetchPage<Row, Cursor>;
  deps: unknown[];
  everyMs?: number;
}

/** Table of a list that is fetched page by page. It returns to the first page when `deps` change. */
export function PagedTable<Row, Cursor = string>(props: PagedTableProps<Row, Cursor>) {
  return <ServerPages key={useMemo(() => ({}), props.deps)} {...props} />;
}

function ServerPages<Row, Cursor>({ fetchPage, everyMs, ...table }: PagedTableProps<Row, Cursor>) {
  const [trail, setTrail] = useState<{ after?: Cursor; offset: number }[]>([]);
  const { after, offset } = trail.at(-1) ?? { offset: 0 };
  const load = useLoad(() => nextRows(fetchPage, after), [after], { everyMs });
  const { rows = [], next = null, incomplete } = load.data ?? {};
  const end = offset + ROWS_PER_SCREEN;
  const following = end < rows.length ? { after, offset: end } : next !== null && { after: next, offset: 0 };
  const isWholeList = !following && trail.length === 0 && !incomplete;
  return (
    <div class="table">
      {incomplete && <Notice tone="warn">This list is incomplete. {incomplete}</Notice>}
      <Loaded load={load}>
        {() => (
          <Rows {...table} rows={rows.slice(offset, end)} empty={isWholeList ? table.empty : "No rows on this page."} />
        )}
      </Loaded>
      <div class="row table-footer">
        {table.csv && (rows.length > 0 || !isWholeList) && <Export {...table} fetchPage={fetchPage} />}
        <Pager
          position={`Page ${trail.length + 1}`}
          previous={trail.length > 0 ? () => setTrail(trail.slice(0, -1)) : undefined}
          next={following ? () => setTrail([...trail, following]) : undefined}
        />
      </div>
    </div>
  );
}

function cellOf<Row>({ cell, value, numeric }: Column<Row>, row: Row): ComponentChildren {
  const content = cell ? cell(row) : value(row);
  return numeric && typeof content === "number" ? formatCount(content) : content;
}

function Rows<Row>(table: TableProps<Row> & { rows: Row[] }) {
  const { label, columns, rows, actions, select, empty = "Nothing to show." } = table;
  if (rows.length === 0) return <p class="placeholder">{empty}</p>;
  const classOf = ({ numeric }: Column<Row>) => (numeric ? "numeric" : undefined);
  return (
    <Scroller>
      <table aria-label={label}>
        <thead>
          <tr>
            {select && (
              <th scope="col" class="select">
                {select.all(rows)}
              </th>
            )}
            {columns.map((column) => (
              <th key={column.title} scope="col" class={classOf(column)}>
                {column.title}
              </th>
            ))}
            {actions && (
              <th scope="col">
                <span class="visually-hidden">Actions</span>
              </th>
            )}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, index) => (
            <tr key={index}>
              {select && <td class="select">{select.one(row)}</td>}
              {columns.map((column) => (
                <td key={column.title} class={classOf(column)} data-title={column.title}>
                  {cellOf(column, row)}
                </td>
              ))}
              {actions && <td class="row-actions">{actions(row)}</td>}
            </tr>
          ))}
        </tbody>
      </table>
    </Scroller>
  );
}

/** Scrolls wide content sideways. */
export function Scroller({ children }: { children: ComponentChildren }) {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard can only scroll an element that takes focus
    <div class="scroller" tabIndex={0}>
      {children}
    </div>
  );
}

function Pager({ position, previous, next }: { position: string; previous?: () => void; next?: () => void }) {
  if (!previous && !next) return null;
  // Unlike `disabled`, `aria-disabled` keeps the focus on the button while a page loads.
  return (
    <div class="row pager">
      <span class="muted" aria-live="polite">
        {position}
      </span>
      <button type="button" aria-disabled={!previous} onClick={previous}>
        Previous
      </button>
      <button type="button" aria-disabled={!next} onClick={next}>
        Next
      </button>
    </div>
  );
}

function Export<Row, Cursor>({ csv, fetchPage, ...table }: TableProps<Row> & { fetchPage: FetchPage<Row, Cursor> }) {
  const columns = table.columns.filter(({ screenOnly }) => !screenOnly);
  const [count, setCount] = useState<number>();
  const [failure, setFailure] = useState("");
  const stop = useRef<AbortController | null>(null);
  useEffect(() => () => stop.current?.abort(), []);
  const cells = (row: Row) =>
    columns.map(({ value }) => value(row)).map((cell) => (typeof cell === "string" ? visibleText(cell) : cell));
  const start = async () => {
    stop.current = new AbortController();
    const { signal } = stop.current;
    setFailure("");
    setCount(0);
    try {
      const rows = await allRows(fetchPage, (count) => {
        signal.throwIfAborted();
        setCount(count);
      });
      const file = csvFile([columns.map(({ title }) => title), ...rows.map(cells)]);
      await saveFile(Promise.resolve(new Blob([file])), `${csv}.csv`);
    } catch (error) {
      if (!signal.aborted) setFailure(messageOf(error));
    }
    setCount(undefined);
  };
  return (
    <>
      <button type="button" class="quiet" onClick={count === undefined ? start : () => stop.current?.abort()}>
        {count === undefined ? "Export CSV" : `Cancel export (${plural(count, "row")} read)`}
      </button>
      {failure && <Notice tone="bad">Nothing was exported. {failure}</Notice>}
    </>
  );
}
