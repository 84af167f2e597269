/** The syntax of vCard 2.1, 3.0 (RFC 2426) and 4.0 (RFC 6350): folded lines, parameters, encodings and charsets. */
import { decodeText, UnknownEncoding } from "../text-encoding.ts";
import { LINE_END } from "./file-entries.ts";

export interface Property {
  /** In lower case, like the parameters' names. */
  name: string;
  group: string;
  parameters: Map<string, string[]>;
  /** Decoded, but with its backslash escapes. Base64 stays as it is. */
  value: string;
}

export interface VCard {
  line: number;
  properties: Property[];
  /** Lines that are no property. */
  strayLines: string[];
  isComplete: boolean;
  /** True for properties outside BEGIN and END. */
  lacksBegin?: boolean;
}

/** The name and parameters of a property. */
const HEAD_CHARS_MAX = 10_000;

const HEAD = /^\s*(?:([\w-]+)\.)?([\w-]+)[ \t]*((?:;(?:"[^"]*"|[^":;])*)*):/;

/** Valid UTF-8 wins over a value's CHARSET, which an editor that converts the file does not update. */
function fromBinary(binary: string, encoding: string, charset = encoding): string {
  const isEscaped = /2022/.test(charset);
  if (!/[\x80-\xff]/.test(binary) && !isEscaped) return binary;
  const bytes = Uint8Array.from(binary, (byte) => byte.charCodeAt(0));
  const text =
    decodeText(bytes, isEscaped ? charset : "utf-8") ?? decodeText(bytes, charset) ?? decodeText(bytes, encoding);
  if (text === null) throw new UnknownEncoding();
  return text;
}

interface LogicalLine {
  line: number;
  parts: string[];
  encoding: string;
}

function unfold(binary: string): LogicalLine[] {
  const lines: LogicalLine[] = [];
  let isSoftBreak = false;
  for (const [index, text] of binary.split(LINE_END).entries()) {
    const last = lines.at(-1);
    // Files that were joined have a byte order mark before each card.
    const marker = /^(?:\xef\xbb\xbf|[ \t])*((?:BEGIN|END):[ \t]*VCARD)(?:\s*(BEGIN:VCARD))?\s*$/i.exec(text);
    if (marker) {
      for (const part of marker.slice(1)) if (part) lines.push({ line: index + 1, parts: [part], encoding: "marker" });
    } else if (last && isSoftBreak) last.parts.push(text);
    else if (last && last.encoding !== "marker" && /^[ \t]/.test(text)) last.parts.push(text.slice(1));
    else if (last?.encoding.startsWith("b") && /^[\w+/=]+\s*$/.test(text)) last.parts.push(text);
    else if (text.trim()) {
      const [, encoding = ""] = /^[^:]*[;=](QUOTED-PRINTABLE|BASE64|B)[;:]/i.exec(text) ?? [];
      lines.push({ line: index + 1, parts: [text], encoding: encoding.toLowerCase() });
    }
    const current = lines.at(-1);
    isSoftBreak = current?.encoding === "quoted-printable" && text.trimEnd().endsWith("=");
    if (isSoftBreak) current?.parts.push((current.parts.pop() ?? "").trimEnd().slice(0, -1));
  }
  return lines;
}

/** Undoes the escapes of RFC 6868. */
const withoutCarets = (text: string) =>
  text.replace(/\^([n'^])/g, (_, letter) => (letter === "n" ? "\n" : letter === "'" ? '"' : "^"));

function parseParameters(text: string): Map<string, string[]> {
  const parameters = new Map<string, string[]>();
  for (const parameter of text.match(/(?:"[^"]*"|[^";])+/g) ?? []) {
    // vCard 2.1 writes only the value of a type or an encoding.
    const implied = /^(quoted-printable|base64|[78]bit)$/i.test(parameter) ? "encoding" : "type";
    const [, given = implied, value = parameter] = /^\s*([\w-]+)\s*=(.*)$/s.exec(parameter) ?? [];
    const name = given.toLowerCase();
    const bare = withoutCarets(value.replaceAll('"', "")).trim();
    // Nextcloud escapes the commas between types.
    const values = name === "type" ? bare.toLowerCase().split(/\\?,/) : [bare];
    parameters.set(name, [...(parameters.get(name) ?? []), ...values]);
  }
  return parameters;
}

function parseProperty(binary: string, fileEncoding: string): Property | null {
  const [head, group = "", name = "", rest = ""] = HEAD.exec(binary.slice(0, HEAD_CHARS_MAX)) ?? [];
  if (!head) return null;
  const parameters = parseParameters(fromBinary(rest, fileEncoding));
  let value = binary.slice(head.length);
  if (parameters.get("encoding")?.[0]?.toLowerCase() === "quoted-printable") {
    value = value.replace(/=([\da-f]{2})/gi, (_, hex) => String.fromCharCode(Number.parseInt(hex, 16)));
    parameters.delete("encoding");
  }
  value = fromBinary(value, fileEncoding, parameters.get("charset")?.[0]).replace(/\r\n?/g, "\n");
  parameters.delete("charset");
  return { name: name.toLowerCase(), group: group.toLowerCase(), parameters, value };
}

/** True if the property belongs to a card whose BEGIN is missing. A card has one VERSION (RFC 6350 §6.7.9). */
function beginsCard({ name }: Property, open: VCard | undefined): boolean {
  if (!open) return ["version", "fn", "n", "email", "tel"].includes(name);
  const has = (wanted: RegExp) => open.properties.some((known) => wanted.test(known.name));
  return name === "version" && has(/^version$/) && has(/^f?n$/);
}

/** `binary` has one character for each byte, because a fold may split a character. */
export function parseVCards(binary: string, fileEncoding: string): VCard[] {
  const cards: VCard[] = [];
  const open: VCard[] = [];
  for (const { line, parts, encoding } of unfold(binary)) {
    const text = parts.join("");
    const card = open.at(-1);
    if (encoding === "marker" && /^BEGIN/i.test(text)) {
      // vCard 2.1 nests the card of an AGENT, which becomes a contact of its own.
      if (card?.properties.at(-1)?.name !== "agent") open.pop();
      const begun = { line, properties: [], strayLines: [], isComplete: false };
      cards.push(begun);
      open.push(begun);
    } else if (card && encoding === "marker") {
      card.isComplete = true;
      open.pop();
    } else {
      const property = parseProperty(text, fileEncoding);
      if (property && beginsCard(property, card)) {
        const begun = { line, properties: [property], strayLines: [], isComplete: false, lacksBegin: true };
        cards.push(begun);
        open.splice(-1, 1, begun);
      } else if (property) card?.properties.push(property);
      else card?.strayLines.push(fromBinary(text, fileEncoding));
    }
  }
  return cards;
}

/** Splits a value at the separators that are not escaped. The parts keep their escapes. */
export function splitValue(value: string, separator: ";" | ","): string[] {
  const parts = [""];
  for (const token of value.match(/\\.?|[;,]|[^\\;,]+/gs) ?? []) {
    if (token === separator) parts.push("");
    else parts[parts.length - 1] += token;
  }
  return parts;
}

/** vCard 2.1 escapes only the semicolon, so that a path such as `C:\new` is literal there. */
export function unescapeValue(value: string, isVersion2: boolean): string {
  const escapes = isVersion2 ? /\\([;,])/g : /\\([nN\\;,:"])/g;
  return value.replace(escapes, (_, letter) => (/n/i.test(letter) ? "\n" : letter)).trim();
}
