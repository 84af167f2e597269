/** Writes cards as vCard 3.0 (RFC 2426), the version that phones and mail programs all read. */
import {
  type Card,
  dateOf,
  type Entry,
  groupNamesByMember,
  isGroup,
  keptProperties,
  numberOf,
  ownName,
  type Parameters,
  PLACE_KINDS,
  partOf,
  streetOf,
  titleOf,
  valuesOf,
} from "./card.ts";
import { PHONE_FEATURES } from "./vcard-reader.ts";

const LINE_BYTES_MAX = 75;

/** Photos must be `data:` or web URIs. Groups are written in both common ways: as categories, and as Apple's cards. */
export function writeVCards(cards: Card[]): string {
  const groupNames = groupNamesByMember(cards);
  const lines = cards.flatMap((card) => linesOf(card, groupNames.get(card.uid ?? "") ?? []));
  return lines.map((line) => `${fold(line)}\r\n`).join("");
}

const escaped = (text: string) => text.replace(/[\\;,]/g, "\\$&").replace(/\r\n?|\n/g, "\\n");

const oneLine = (text: string) => text.replace(/\r\n?|\n/g, "\\n");

const token = (text: string) => text.replace(/[^\w-]/g, "");

function fold(line: string): string {
  if (!/[^ -~]/.test(line)) return line.length > LINE_BYTES_MAX ? line.replace(/.{74}(?=.)/g, "$&\r\n ") : line;
  let [folded, bytes] = ["", 0];
  for (const letter of line) {
    const size = letter.length > 1 ? 4 : letter > "\u07ff" ? 3 : letter > "\x7f" ? 2 : 1;
    if (bytes + size > LINE_BYTES_MAX) [folded, bytes] = [`${folded}\r\n `, 1];
    folded += letter;
    bytes += size;
  }
  return folded;
}

function parameterValue(value: string): string {
  const text = value
    .replaceAll("^", "^^")
    .replaceAll('"', "^'")
    .replace(/\r\n?|\n/g, "^n");
  return /[:;,]/.test(text) ? `"${text}"` : text;
}

function contentLine(name: string, { group, ...parameters }: Parameters, value: string): string {
  const written = Object.entries(parameters).flatMap(([key, values]) =>
    [values].flat().map((each) => `;${token(key).toUpperCase()}=${parameterValue(String(each))}`),
  );
  return `${group ? `${token(String(group))}.` : ""}${token(name).toUpperCase()}${written.join("")}:${value}`;
}

/** Lines for email addresses, phone numbers, postal addresses and links. */
function entryLines(card: Card): string[] {
  const entries = [card.emails, card.phones, card.addresses, card.links].flatMap((map) => valuesOf<Entry>(map));
  const parameters = [...entries.map((entry) => entry.vCardParams), ...keptProperties(card).map((kept) => kept[1])];
  const groups = new Set(parameters.map((each) => each?.group));
  const newGroup = () => {
    let number = 1;
    while (groups.has(`item${number}`)) number += 1;
    groups.add(`item${number}`);
    return `item${number}`;
  };
  const lines = (name: string, { contexts, features, label, pref, vCardParams }: Entry, value: string) => {
    const type = [
      ...[...PHONE_FEATURES].flatMap(([known, feature]) => (features?.[feature] ? known : [])),
      ...[contexts?.private && "home", contexts?.work && "work", pref === 1 && "pref"].flatMap((each) => each || []),
      ...[vCardParams?.type ?? []].flat(),
    ].map((each) => String(each).toUpperCase());
    const group = vCardParams?.group ?? (label ? newGroup() : "");
    const line = contentLine(name, { ...vCardParams, type, group }, value);
    return label ? [line, contentLine("X-ABLabel", { group }, escaped(label))] : [line];
  };
  return [
    ...valuesOf(card.emails).flatMap((email) => lines("EMAIL", email, escaped(email.address))),
    ...valuesOf(card.phones).flatMap((phone) => lines("TEL", phone, escaped(numberOf(phone)))),
    ...valuesOf(card.links).flatMap((link) => lines("URL", link, oneLine(link.uri))),
    ...valuesOf(card.addresses).flatMap((address) => {
      const own = ["postOfficeBox", "apartment"];
      const street = streetOf({
        ...address,
        components: address.components?.filter(({ kind }) => !own.includes(kind)),
      });
      const fields = [...own, "", ...PLACE_KINDS].map((kind) => (kind ? partOf(address, kind) : street));
      return lines("ADR", address, fields.map(escaped).join(";"));
    }),
  ];
}

function nameLines(card: Card): string[] {
  const kinds = [["surname", "surname2"], ["given"], ["given2"], ["title"], ["generation", "credential"]];
  const fields = kinds.map((each) => escaped(partOf(card.name, ...each)));
  // Apple takes a group's name from N.
  if (isGroup(card)) fields[0] = escaped(ownName(card));
  return [`FN:${escaped(titleOf(card))}`, `N:${fields.join(";")}`];
}

function dateLines(card: Card, kind: string, name: string): string[] {
  const date = dateOf(card, kind);
  if (date.startsWith("--")) return [`${name};X-APPLE-OMIT-YEAR=1604:1604${date.slice(1)}`];
  return date ? [`${name}:${date}`] : [];
}

function photoLine(uri: string): string {
  const [head, type = ""] = /^data:image\/(\w+);base64,/.exec(uri) ?? [];
  const value = oneLine(uri.slice(head?.length ?? 0));
  return head ? `PHOTO;ENCODING=b;TYPE=${type.toUpperCase()}:${value}` : `PHOTO;VALUE=uri:${value}`;
}

function keptLines(card: Card): string[] {
  const kept = keptProperties(card).filter(([name]) => !/^(begin|end|version)$/i.test(token(name)));
  return kept.map(([name, parameters, type, ...values]) => {
    const write = (part: unknown) => (type === "text" ? escaped : oneLine)(String(part));
    return contentLine(name, parameters, values.map((value) => [value].flat().map(write).join(";")).join(","));
  });
}

function linesOf(card: Card, groupNames: string[]): string[] {
  const categories = [...new Set([...groupNames, ...Object.keys(card.keywords ?? {})])];
  const member = (uid: string) => `X-ADDRESSBOOKSERVER-MEMBER:${escaped(uid.includes(":") ? uid : `urn:uuid:${uid}`)}`;
  return [
    "BEGIN:VCARD",
    "VERSION:3.0",
    ...(card.uid ? [`UID:${escaped(card.uid)}`] : []),
    ...nameLines(card),
    ...(isGroup(card) ? ["X-ADDRESSBOOKSERVER-KIND:group", ...Object.keys(card.members ?? {}).map(member)] : []),
    ...valuesOf(card.nicknames).map(({ name }) => `NICKNAME:${escaped(name)}`),
    ...valuesOf(card.organizations).map(
      ({ name = "", units = [] }) => `ORG:${[name, ...units.map((unit) => unit.name)].map(escaped).join(";")}`,
    ),
    ...valuesOf(card.titles).map(({ kind, name }) => `${kind === "role" ? "ROLE" : "TITLE"}:${escaped(name)}`),
    ...entryLines(card),
    ...dateLines(card, "birth", "BDAY"),
    ...dateLines(card, "wedding", "X-ANNIVERSARY"),
    ...valuesOf(card.notes).map(({ note }) => `NOTE:${escaped(note)}`),
    ...(categories.length > 0 ? [`CATEGORIES:${categories.map(escaped).join(",")}`] : []),
    ...valuesOf(card.media).flatMap(({ kind, uri }) => (kind === "photo" && uri ? photoLine(uri) : [])),
    ...keptLines(card),
    "END:VCARD",
  ];
}
