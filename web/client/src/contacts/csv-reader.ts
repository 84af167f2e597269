/** Converts the rows of a table to cards. Cells of unknown columns are kept in the note. */
import Papa from "papaparse";
import { hidesRows, withoutFormulaGuard } from "../csv.ts";
import { addTo, type Card, componentsOf, type Entry, NAME_ORDER, parseDate, titleOf } from "./card.ts";
import { ADDRESS_FIELDS, type Column, columnsOf, type Field } from "./csv-columns.ts";
import {
  addEmails,
  addNote,
  asUri,
  type FileContent,
  type FileEntry,
  keepUnread,
  LINE_END,
  UnknownFormat,
} from "./file-entries.ts";

const DELIMITERS = [",", ";", "\t", "|"];

/** Rows in which the headings are looked for: a title and empty rows may come first. */
const HEADING_ROWS_MAX = 30;

/** A spreadsheet has 16,384 columns, and the programs write about a hundred. */
const COLUMNS_MAX = 1_000;

const IDENTIFYING: Field[] = ["full", "given", "surname", "company", "email"];

/** Values that Outlook writes for "not set". */
const UNSET = /^(0+[/.-]0+[/.-]0+|false|falsch|aus|faux|falso|unspecified|keine angabe|non spécifié|sin especificar)$/i;

/** Google puts several values into one cell. */
const GOOGLE_SEPARATOR = ":::";

const NUMERIC_DATE = /^(\d\d?)([/.-]) ?(\d\d?)\2 ?(\d{4})(?: .*)?$/;

type DateOrder = "dayFirst" | "monthFirst" | null;

interface Cell extends Column {
  value: string;
}

export function readCsv(content: string): FileContent {
  const text = content.replace(LINE_END, "\n");
  const { delimiter, headingRow, columns } = findHeadings(text);
  const { data, errors } = Papa.parse<string[]>(text, { delimiter, newline: "\n" });
  const broken = new Set(errors.map(({ row }) => row));
  const rows = data.map((row) => row.map(cleanCell));
  const order = dateOrder(rows, columns);
  const entries: FileEntry[] = [];
  const otherColumns = new Set<string>();
  const emailColumn = columns.findIndex(({ field }) => field === "email");
  let nextLine = 1;
  for (const [index, row] of rows.entries()) {
    const entry: FileEntry = { line: nextLine, card: {}, unread: [] };
    nextLine += (data[index] ?? []).join("").split("\n").length;
    const isHeading = columns.every(({ heading }, at) => heading === (row[at] ?? ""));
    const isFull = row.length > 1 && row.filter(Boolean).length >= columns.length;
    const isTitle = index <= headingRow && !isFull && !row.some((value) => /^\S+@\S+$/.test(value));
    if (isTitle || isHeading || row.every((value) => !value)) continue;
    entries.push(entry);
    const cells = columns.flatMap((column, at) => (row[at] ? { ...column, value: row[at] } : []));
    const others = cells.filter(({ field, value }) => !field && !UNSET.test(value));
    if (index < headingRow) entry.fault = "headings";
    else if (broken.has(index) || hidesRows(row, delimiter, emailColumn)) entry.fault = "quote";
    else if (row.slice(columns.length).some(Boolean)) entry.fault = "cells";
    else convertRow(entry, cells, order);
    if (!titleOf(entry.card)) entry.fault ??= "empty";
    for (const { heading, value } of entry.fault ? [] : others) {
      addNote(entry.card, heading ? `${heading}: ${value}` : value);
      if (heading) otherColumns.add(heading);
    }
  }
  return { entries, otherColumns: [...otherColumns] };
}

/** Spreadsheets write `="0171"` to keep a number as text. A space before a quote hides it from the parser. */
function cleanCell(cell: string): string {
  return withoutFormulaGuard(cell.replace(/^(?: *=| +)"([^"]*)" *$/, "$1").trim());
}

/** Finds the delimiter and the row that give the most known headings. */
function findHeadings(text: string): { delimiter: string; headingRow: number; columns: Column[] } {
  const candidates = DELIMITERS.flatMap((delimiter) => {
    const { data } = Papa.parse<string[]>(text, { delimiter, newline: "\n", preview: HEADING_ROWS_MAX });
    return data.map((row, headingRow) => {
      const columns = columnsOf(row.slice(0, COLUMNS_MAX).map(cleanCell));
      const isUsable = columns.some(({ field }) => field && IDENTIFYING.includes(field));
      // A row with an address is data, whatever its other cells say.
      const known = isUsable && !row.join().includes("@") ? columns.filter(({ field }) => field).length : 0;
      return { delimiter, headingRow, columns, score: known && known + columns.length / (COLUMNS_MAX + 1) };
    });
  });
  const [best] = candidates.sort((one, other) => other.score - one.score);
  if (!best?.score) throw new UnknownFormat();
  return best;
}

/** The order of day and month in dates such as 03/04/1984, if some date of the table shows it. */
function dateOrder(rows: string[][], columns: Column[]): DateOrder {
  const places = columns.flatMap(({ field }, at) => (field === "birth" || field === "wedding" ? at : []));
  const dates = rows.flatMap((row) => places.map((at) => NUMERIC_DATE.exec(row[at] ?? "")));
  const [isDayFirst, isMonthFirst] = [1, 3].map((part) => dates.some((date) => Number(date?.[part]) > 12));
  return isDayFirst === isMonthFirst ? null : isDayFirst ? "dayFirst" : "monthFirst";
}

/** Rewrites a date in the order of ISO 8601. An ambiguous date stays as it is. */
function isoDate(text: string, order: DateOrder): string {
  const [, first = "", separator, second = "", year] = NUMERIC_DATE.exec(text) ?? [];
  const isDayFirst = separator === "." || Number(first) > 12 || (order === "dayFirst" && Number(second) <= 12);
  const isKnown = isDayFirst || order !== null || Number(second) > 12 || Number(first) === Number(second);
  const ordered = year && isKnown ? [year, ...(isDayFirst ? [second, first] : [first, second])].join("-") : text;
  const [, ...parts] = /^(\d{4}|-)[/.-](\d\d?)[/.-](\d\d?)$/.exec(ordered) ?? [];
  return parts.length > 0 ? parts.map((part, at) => (at > 0 ? part.padStart(2, "0") : part)).join("-") : ordered;
}

function convertRow(entry: FileEntry, cells: Cell[], order: DateOrder): void {
  const { card } = entry;
  const all = (field: string) => cells.filter((cell) => cell.field === field).map(({ value }) => value);
  const components = componentsOf(NAME_ORDER.map((kind) => [kind, all(kind).join(" ")]));
  const [full] = all("full");
  for (const { field, heading, value } of cells)
    if (field === "full" && value !== full) keepUnread(entry, heading, value);
  if (full || components.length > 0)
    card.name = { ...(full && { full }), ...(components.length > 0 && { components }) };
  const units = all("department").map((name) => ({ name }));
  const [name, ...moreCompanies] = all("company");
  if (name || units[0]) addTo(card, "organizations", { ...(name && { name }), ...(units[0] && { units }) });
  for (const name of moreCompanies) addTo(card, "organizations", { name });
  for (const name of all("job")) addTo(card, "titles", { kind: "title", name });
  for (const name of all("nickname")) addTo(card, "nicknames", { name });
  for (const note of all("note")) addNote(card, note);
  const groups = all("groups").flatMap((value) => value.split(/:::|;/).flatMap((group) => group.trim() || []));
  if (groups.length > 0) card.keywords = Object.fromEntries(groups.map((group) => [group, true]));
  for (const cell of cells) convertEntry(entry, cell, cells);
  convertAddresses(card, cells);
  convertDates(entry, cells, order);
}

function convertDates(entry: FileEntry, cells: Cell[], order: DateOrder): void {
  const dates = cells.filter(({ field, value }) => (field === "birth" || field === "wedding") && !UNSET.test(value));
  const parts = ["birthYear", "birthMonth", "birthDay"].map((field) => cells.find((cell) => cell.field === field));
  const first = parts.find(Boolean);
  const joined = parts.map((part, at) => part?.value ?? (at === 0 ? "-" : "?")).join("-");
  if (first) dates.push({ ...first, field: "birth", value: joined });
  for (const { field, heading, value } of dates) {
    const date = parseDate(isoDate(value, order));
    if (date) addTo(entry.card, "anniversaries", { kind: String(field), date });
    else keepUnread(entry, heading, value);
  }
}

/** Context, features and label of a cell: from its heading, or from Google's label for it, such as "* Work Fax". */
function entryOf({ field, heading, context }: Cell, cells: Cell[]): Entry {
  const prefix = (text: string) => /^(.*\d) - /.exec(text)?.[1];
  const own = prefix(heading);
  const typed = cells.find((cell) => own && cell.field === "label" && prefix(cell.heading) === own)?.value ?? "";
  const label = typed.replace(/^\* /, "");
  const [known, place, device] = /^(home|work|other)? ?(mobile|fax|pager)?$/.exec(label.toLowerCase()) ?? [];
  const where = place === "home" ? "private" : (place ?? context);
  const feature = field === "phone" ? device : ["mobile", "fax", "pager"].find((name) => name === field);
  return {
    ...((where === "private" || where === "work") && { contexts: { [where]: true } }),
    ...(feature && { features: { [feature]: true } }),
    ...(label !== typed && { pref: 1 }),
    ...(known === undefined && { label }),
  };
}

function convertEntry(entry: FileEntry, cell: Cell, cells: Cell[]): void {
  const { field, heading } = cell;
  for (const value of cell.value.split(GOOGLE_SEPARATOR).flatMap((part) => part.trim() || [])) {
    if (field === "email") addEmails(entry, heading, value, entryOf(cell, cells));
    else if (field === "link") addTo(entry.card, "links", { ...entryOf(cell, cells), uri: asUri(value) });
    else if (field === "phone" || field === "mobile" || field === "fax" || field === "pager") {
      // A spreadsheet has rounded a number such as 4.9171E+12, and its digits are lost.
      if (/^[\d.,]+E\+\d+$/i.test(value)) keepUnread(entry, heading, value);
      else addTo(entry.card, "phones", { ...entryOf(cell, cells), number: value });
    }
  }
}

function convertAddresses(card: Card, cells: Cell[]): void {
  const parts = cells.filter(({ field }) => field && (field === "formatted" || ADDRESS_FIELDS.includes(field)));
  // Google numbers its addresses. Outlook and Thunderbird number the lines of a street.
  const keyOf = ({ context, number, heading }: Cell) => context + (/\d - /.test(heading) ? number : "");
  for (const key of new Set(parts.map(keyOf))) {
    const own = parts.filter((cell) => keyOf(cell) === key);
    const { label: _, ...rest } = entryOf(own[0] as Cell, cells);
    const count = Math.max(...own.map(({ value }) => value.split(GOOGLE_SEPARATOR).length));
    for (let index = 0; index < count; index++) {
      const text = (field: Field) =>
        own
          .flatMap((cell) => (cell.field === field && cell.value.split(GOOGLE_SEPARATOR)[index]?.trim()) || [])
          .join("\n");
      const components = componentsOf(
        ADDRESS_FIELDS.map((field) => [field === "street" ? "name" : field, text(field)]),
      );
      if (components.length > 0) addTo(card, "addresses", { ...rest, components });
      else if (text("formatted")) addTo(card, "addresses", { ...rest, full: text("formatted") });
    }
  }
}
