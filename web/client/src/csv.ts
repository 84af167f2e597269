/** CSV files that are safe to open in a spreadsheet. */
import Papa from "papaparse";

/**
 * A spreadsheet runs a cell that starts with one of these signs. One that expects another delimiter also starts a cell
 * after a semicolon, a tab or a line break inside the quotes.
 */
const FORMULA_START = /(^|[;\t\r\n])(?=[ "']*[=+\-@])/g;
const GUARDED_START = /(^|[;\t\r\n])'(?=[ "']*[=+\-@])/g;

/** Digits alone call no function, and an address book would import the guard as part of the number. */
const PHONE_NUMBER = /^\+\d[\d ()./-]*$/;

export function csvFile(rows: (string | number | null | undefined)[][]): string {
  const cells = rows.map((row) =>
    row.map((cell) =>
      typeof cell === "string" && !PHONE_NUMBER.test(cell) ? cell.replace(FORMULA_START, "$1'") : cell,
    ),
  );
  // Without the byte order mark, Excel reads UTF-8 as Windows-1252.
  return `\ufeff${Papa.unparse(cells)}\r\n`;
}

export function withoutFormulaGuard(cell: string): string {
  return cell.replace(GUARDED_START, "$1");
}

/** True if two stray quotes seem to have joined rows: without them, each line is a row with an address in `column`. */
export function hidesRows(cells: string[], delimiter: string, column: number): boolean {
  if (!cells.some((cell) => cell.includes("\n"))) return false;
  const unquoted = cells.map((cell) => (cell.includes("\n") ? cell : cell.replaceAll(delimiter, " ")));
  const rows = unquoted
    .join(delimiter)
    .split("\n")
    .map((line) => line.split(delimiter));
  return rows.filter((row) => row.length > 1 && row.length >= cells.length && row[column]?.includes("@")).length > 1;
}
