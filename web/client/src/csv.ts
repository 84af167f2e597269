/** CSV files that are safe to open in a spreadsheet. */
import Papa from "papaparse";

/**
 * A spreadsheet runs a cell that starts with one of these signs. One that expects another delimiter also starts a cell
 * after a semicolon, a tab or a line break inside the quotes.
 */
const FORMULA_START = /(^|[;\t\r\n])(?=[ "']*[=+\-@])/g;
const GUARDED_START = /(^|[;\t\r\n])'(?=[ "']*[=+\-@])/g;

export function csvFile(rows: (string | number | null | undefined)[][]): string {
  const cells = rows.map((row) =>
    row.map((cell) => (typeof cell === "string" ? cell.replace(FORMULA_START, "$1'") : cell)),
  );
  // Without the byte order mark, Excel reads UTF-8 as Windows-1252.
  return `\ufeff${Papa.unparse(cells)}\r\n`;
}

export function withoutFormulaGuard(cell: string): string {
  return cell.replace(GUARDED_START, "$1");
}
