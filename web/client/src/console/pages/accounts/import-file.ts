/** Reads a table of accounts. No message quotes a cell, because in a damaged row any cell may hold a password. */
import Papa from "papaparse";
import { hidesRows, withoutFormulaGuard } from "../../../csv.ts";
import type { ImportedAccount } from "../../api-types.ts";
import { parseSize } from "../../kit/format.ts";
import { newAddress } from "../parts/new-address.ts";

/** The page must stay open during an import, and hashing this many passwords takes minutes. */
const IMPORT_ROWS_MAX = 10_000;

/** Rows in which the header is looked for, since a title may come first. */
const HEADER_ROWS_MAX = 20;
const DELIMITERS = [",", ";", "\t", "|"];

/** Headings of each column, without case or punctuation, by preference. `mailrook account import` takes them too. */
const HEADINGS = {
  address:
    "address emailaddress email mailaddress primaryemail emailadresse courriel correo mailadresse mail account username user login",
  name: "displayname fullname realname anzeigename name nom",
  given: "firstname givenname vorname prénom",
  surname: "lastname surname familyname nachname",
  password: "password passwordhash passwd pass pw hash crypt passwort kennwort motdepasse contraseña",
  quota: "quota storagequota quotasize kontingent",
  active: "active enabled status aktiv accountenabled isactive actif activo",
  disabled: "disabled locked suspended gesperrt blockcredential",
  networks: "allownets allowrealnets",
};
type Column = keyof typeof HEADINGS;

const YES = /^(1|y|yes|t|true|on|x|j|ja|wahr|oui|vrai|sí|si|verdadero)$/;
const NO = /^(0|n|no|f|false|off|nein|falsch|non|faux|falso|-)$/;
const ENABLED = /^(active|enabled|aktiv)$/;
const DISABLED = /^(inactive|disabled|locked|suspended|inaktiv|gesperrt)$/;
/** A locked hash begins with `!`. */
const HASH = /^!*(\{[\w.-]+\}|\$[\w-]+\$.*\$)/;
const HASH_HEADING = /hash|crypt/;
const FORMULA_ERROR =
  /^#(N\/[AD]|NV|[¡¿]?(REF|VALUE|NAME|DIV\/0|NUM|NULL|BEZUG|WERT|ZAHL|NOM|VALEUR|NOMBRE|VALOR|ERROR)[!?])$/;
const NULL = /^(NULL|\\N)$/;

export interface ImportRow {
  /** Number of the row, as a spreadsheet shows it. */
  row: number;
  address?: string;
  /** Absent if the row cannot be imported. */
  account?: ImportedAccount;
  failure?: string;
  /** True if the account is disabled because it had `allow_nets`. */
  isRestricted?: boolean;
}

export interface ImportFile {
  rows: ImportRow[];
  /** Headings of the columns that are not imported. */
  ignored: string[];
}

interface Header {
  delimiter: string;
  index: number;
  titles: string[];
  columns: Map<Column, number>;
}

/** Throws if the text is no table of accounts. A row with a bad value fails alone. */
export function readAccounts(content: string, passwords: "plaintext" | "hash"): ImportFile {
  if (content.includes("\0")) throw new Error("This is not a text file. Save the sheet as CSV.");
  const text = content.replace(/\r\n?/g, "\n");
  const header = findHeader(text);
  const titleOf = (column: Column) => header.titles[header.columns.get(column) ?? -1] ?? "";
  // A hash without a prefix cannot be told from a password, and would become the password.
  if (passwords === "plaintext" && HASH_HEADING.test(headingOf(titleOf("password")))) {
    throw new Error("The header says that the passwords are hashes. Choose hashes, or rename the column to password.");
  }
  const { data, errors } = Papa.parse<string[]>(text, { delimiter: header.delimiter, newline: "\n" });
  const broken = new Set(errors.map(({ row }) => row));
  const firstRows = new Map<string, number>();
  const rows: ImportRow[] = [];
  for (const [index, cells] of data.entries()) {
    const hasAddress = cells.some((cell) => cell.includes("@"));
    const filled = cells.filter((cell) => cell.trim()).length;
    const isFiller = filled === 0 || (filled === 1 && !hasAddress && isComment(cells) && !broken.has(index));
    const isTitle = index <= header.index && !cells.some((cell) => /^\S+@\S+$/.test(cell.trim()));
    if (isTitle || isFiller) continue;
    if (rows.length === IMPORT_ROWS_MAX) throw new Error("The file has over 10,000 rows. Use the command line.");
    const row: ImportRow = { row: index + 1 };
    rows.push(row);
    try {
      if (broken.has(index)) throw new Error("a double quote is not closed, and may hide the following rows");
      if (index < header.index) throw new Error("the row precedes the header row");
      checkRow(header, cells);
      const cellOf = cellReader(header, cells);
      row.address = readAddress(cellOf("address")?.trim() ?? "");
      const first = firstRows.get(row.address.toLowerCase());
      if (first) throw new Error(`row ${first} has the same address`);
      firstRows.set(row.address.toLowerCase(), row.row);
      row.account = {
        address: row.address,
        name: readName(cellOf),
        password: readPassword(cellOf("password") ?? "", passwords),
        quota_bytes: readQuota(cellOf("quota")?.trim() ?? "", titleOf("quota")),
        disabled: isDisabled(cellOf("active"), false) || isDisabled(cellOf("disabled"), true),
      };
      if (cellOf("networks")?.trim()) [row.isRestricted, row.account.disabled] = [true, true];
    } catch (error) {
      row.failure = (error as Error).message;
    }
  }
  if (rows.length === 0) throw new Error("The file has no accounts.");
  const used = [...header.columns.values()];
  const ignored = header.titles.filter((title, at) => title.trim() && !used.includes(at));
  return { rows, ignored: ignored.map((title) => title.trim()) };
}

/** Names the first row whose address or password depends on a guessed encoding. */
export function checkGuessed(content: string): string {
  // The Latin code pages agree on these. The signs are letters in DOS and Mac files, which lack the other bytes.
  const agreed = /[ÄÉÓÖÜßäéóöü]/.test(content) ? /[ÄÉÓÖÜßäéóöü€§°µ]/g : "";
  try {
    const dependsOnGuess = ({ address, account }: ImportRow) =>
      /\P{ASCII}/u.test(JSON.stringify([address]) + JSON.stringify([account?.password]).replace(agreed, ""));
    const found = readAccounts(content, "plaintext").rows.find(dependsOnGuess);
    return found ? `Row ${found.row} has an unknown encoding. Save the file as UTF-8.` : "";
  } catch (error) {
    return (error as Error).message;
  }
}

function isComment([first = ""]: string[]): boolean {
  return first.trim().startsWith("#") && !FORMULA_ERROR.test(first.trim());
}

/** Throws if the row has more than one plausible reading. */
function checkRow({ titles, columns, delimiter }: Header, cells: string[]): void {
  const doubt = (text: string) => new Error(`${text}; correct it, or use the command line`);
  const at = (column: Column) => columns.get(column) ?? -1;
  const password = cells[at("password")]?.trim() ?? "";
  if (isComment(cells) && at("password") !== 0) throw doubt("the row begins with #, and may be commented out");
  if (cells.slice(titles.length).some((cell) => cell.trim())) throw new Error("the row has more cells than the header");
  if (cells.length > 1 && Math.max(at("password"), at("disabled")) >= cells.length)
    throw doubt("the row has fewer cells than the header");
  if (hidesRows(cells, delimiter, at("address")) || password.includes("\n"))
    throw doubt("a double quote seems to hide other rows");
  if (NULL.test(password) || FORMULA_ERROR.test(password)) throw doubt("the password may stand for a missing value");
  if (/^\d([.,]\d+)?E\+\d\d$/.test(password)) throw doubt("the password looks like a rounded number");
  for (const [other, heading] of titles.map(headingOf).entries()) {
    const value = cells[other]?.trim().toLowerCase();
    for (const [column, chosen] of columns) {
      if (!value || !HEADINGS[column].split(" ").includes(heading)) continue;
      const competes = heading === headingOf(titles[chosen] ?? "") || (column === "address" && value.includes("@"));
      if (competes && value !== cells[chosen]?.trim().toLowerCase())
        throw doubt(`columns ${chosen + 1} and ${other + 1} disagree`);
    }
  }
}

/** Reduces `E-Mail [required]` to `email`, and `Quota (GB)` and `quota_gb` to `quota`. */
function headingOf(title: string): string {
  const letters = title.toLowerCase().replace(/[([].*|\P{L}/gsu, "");
  return letters.replace(/^quota(in)?([kmgt]i?b|bytes)$/, "quota");
}

/** Chooses the row and the delimiter that give the most known headings. */
function findHeader(text: string): Header {
  let best: Header | undefined;
  for (const delimiter of DELIMITERS) {
    const { data } = Papa.parse<string[]>(text, { delimiter, newline: "\n", preview: HEADER_ROWS_MAX });
    for (const [index, titles] of data.entries()) {
      if (titles.some((title) => title.includes("@"))) continue;
      const headings = titles.map(headingOf);
      const columns = new Map<Column, number>();
      for (const [column, known] of Object.entries(HEADINGS)) {
        const heading = known.split(" ").find((each) => headings.includes(each));
        if (heading) columns.set(column as Column, headings.indexOf(heading));
      }
      const isBetter = columns.has("address") && columns.size > (best?.columns.size ?? 0);
      if (isBetter) best = { delimiter, index, titles, columns };
    }
  }
  if (!best) throw new Error("The file needs a header row that names its columns, such as: address,name,password");
  if (best.titles.some((title) => /^(goto|destination|targets?|destdomain|backend)$/.test(headingOf(title)))) {
    throw new Error("The file has alias targets or back ends. Import it on the command line.");
  }
  return best;
}

/** Returns a cell; undefined if the table lacks the column. */
type CellOf = (column: Column) => string | undefined;

function cellReader({ titles, columns }: Header, cells: string[]): CellOf {
  return (column) => {
    const at = columns.get(column);
    if (at === undefined) return undefined;
    const cell = cells[at] ?? "";
    if (NULL.test(cell.trim())) return "";
    // In `address, password`, the space is not part of the password.
    return titles[at] === titles[at]?.trim() ? cell : cell.trim();
  };
}

function readAddress(text: string): string {
  if (!/^[^\s@"(),:;<>[\\\]]+@[\p{L}\p{M}\p{N}.-]+$/u.test(text))
    throw new Error("the address is missing or not valid");
  return newAddress(text);
}

function readName(cellOf: CellOf): string | undefined {
  const text = (column: Column) => withoutFormulaGuard(cellOf(column)?.trim() ?? "");
  const [name, given] = [text("name"), text("given")];
  // In German sheets, `Name` beside a given name is the surname.
  if (name && cellOf("surname") === undefined && !name.includes(given)) return `${given} ${name}`;
  return name || `${given} ${text("surname")}`.trim() || undefined;
}

function readPassword(text: string, kind: "plaintext" | "hash"): ImportedAccount["password"] {
  // Google Workspace exports `****` in place of every password.
  if (/^[\s*•]*$/.test(text)) return undefined;
  // Such a hash includes the login name, which only the command passes on.
  if (/^\s*\{DIGEST-MD5/i.test(text)) throw new Error("import DIGEST-MD5 hashes on the command line");
  if (kind === "hash") return { hash: text.trim() };
  if (HASH.test(text)) throw new Error("the password looks like a hash; choose hashes as the form of the passwords");
  if (text !== text.trim()) throw new Error("the password begins or ends with a space");
  return { plaintext: text };
}

function readQuota(text: string, title: string): number | undefined {
  if (!text) return undefined;
  if (/^(0|-1|none|unlimited)$/i.test(text)) return 0;
  const [, unit = ""] = /([kmgt]i?b|bytes)\W*$/i.exec(title) ?? [];
  const size = text.replace(/,(?=\d\d?(?!\d))/, ".") + (/\d$/.test(text) ? unit.replace(/bytes/i, "b") : "");
  try {
    return parseSize(size);
  } catch {
    throw new Error("the quota is not a size such as 500MB or 1.5GB");
  }
}

function isDisabled(cell: string | undefined, yesDisables: boolean): boolean {
  const word = cell?.trim().toLowerCase();
  if (word === undefined || (yesDisables && !word) || ENABLED.test(word)) return false;
  if (!word) throw new Error("the state is empty; specify yes or no");
  if (DISABLED.test(word)) return true;
  if (YES.test(word)) return yesDisables;
  if (NO.test(word)) return !yesDisables;
  throw new Error("the state is neither yes nor no");
}
