/** Table columns that many pages have. */
import { Badge, type Column, formatCount, href, Time, type Tone, withUnicode } from "../../kit/index.ts";

export function timeColumn<Row>(title: string, value: (row: Row) => string | null | undefined): Column<Row> {
  const cell = (row: Row) => {
    const at = value(row);
    return at ? <Time at={at} /> : <span class="muted">–</span>;
  };
  return { title, value, cell };
}

export function countColumn<Row>(
  title: string,
  value: (row: Row) => number | null | undefined,
  format: (count: number) => string = formatCount,
): Column<Row> {
  const cell = (row: Row) => {
    const count = value(row);
    return <span>{typeof count === "number" ? format(count) : "–"}</span>;
  };
  return { title, value, cell, numeric: true };
}

export function linkColumn<Row>(
  title: string,
  value: (row: Row) => string | null | undefined,
  target: (text: string) => string,
): Column<Row> {
  const cell = (row: Row) => {
    const text = value(row);
    return text ? <a href={target(text)}>{withUnicode(text)}</a> : <span class="muted">–</span>;
  };
  return { title, value, cell };
}

export function accountColumn<Row>(value: (row: Row) => string | null | undefined): Column<Row> {
  return linkColumn("Account", value, (address) => href(["accounts", address]));
}

export function badgeColumn<Row>(title: string, value: (row: Row) => string, tones: Record<string, Tone>): Column<Row> {
  return { title, value, cell: (row) => <Badge tone={tones[value(row)] ?? "plain"}>{value(row)}</Badge> };
}
