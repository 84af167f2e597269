/** The contact form's view of a card. Only what the user has changed is written back, so all else is kept. */

import type { Arguments } from "../jmap/connection.ts";
import { newId } from "../jmap/outbox.ts";
import type { Id } from "../jmap/types.ts";
import {
  addTo,
  type Card,
  type Composite,
  companyOf,
  componentsOf,
  dateOf,
  type Entry,
  type EntryType,
  entryOfType,
  type MapName,
  NAME_ORDER,
  numberOf,
  ownName,
  PLACE_KINDS,
  parseDate,
  partOf,
  pathSegment,
  splitName,
  streetOf,
  typeOf,
  valuesOf,
} from "./card.ts";
import { asUri } from "./file-entries.ts";
import { photoOf } from "./photos.ts";

export type ListName = "emails" | "phones" | "addresses" | "links";

export interface Row {
  /** Null for a row that the user has added. */
  id: Id | null;
  type: EntryType;
  /** For a postal address, the street and then `PLACE_KINDS`; otherwise one value. */
  values: string[];
}

export type TextName = "given" | "surname" | "company" | "job" | "birthday" | "note";

export type FormValues = Record<TextName | "photo", string> & Record<ListName, Row[]>;

const isSame = (one: unknown, other: unknown) => JSON.stringify(one) === JSON.stringify(other);

export function formValuesOf(card: Card): FormValues {
  const rows = <T extends Entry>(map: Record<Id, T> | undefined, values: (entry: T) => string[]) =>
    Object.entries(map ?? {}).map(([id, entry]) => ({ id, type: typeOf(entry), values: values(entry) }));
  const birthday = dateOf(card, "birth");
  return {
    ...(card.name?.components?.length
      ? { given: partOf(card.name, "given"), surname: partOf(card.name, "surname") }
      : splitName(ownName(card))),
    photo: photoOf(card) ?? "",
    company: companyOf(card),
    job: valuesOf(card.titles)[0]?.name ?? "",
    // A date field cannot show a date without a year.
    birthday: birthday.length === 10 ? birthday : "",
    note: valuesOf(card.notes)[0]?.note ?? "",
    emails: rows(card.emails, ({ address }) => [address]),
    phones: rows(card.phones, (phone) => [numberOf(phone)]),
    addresses: rows(card.addresses, (address) => [
      streetOf(address),
      ...PLACE_KINDS.map((kind) => partOf(address, kind)),
    ]),
    links: rows(card.links, ({ uri }) => [uri]),
  };
}

/** The card with the form's changes. */
export function withFormValues(original: Card, values: FormValues): Card {
  const card = structuredClone(original);
  const before = formValuesOf(original);
  const changed = (name: TextName) => values[name] !== before[name];
  if (changed("given") || changed("surname")) card.name = renamed(card.name, values);
  const [company, job, note] = [values.company.trim(), values.job.trim(), values.note.trim()];
  if (changed("company")) {
    const hasUnits = valuesOf(card.organizations)[0]?.units;
    setFirst(card, "organizations", company || hasUnits ? { name: company || undefined } : null);
  }
  if (changed("job")) setFirst(card, "titles", job ? { name: job } : null);
  if (changed("note")) setFirst(card, "notes", note ? { note } : null);
  if (values.photo !== before.photo) {
    card.media = Object.fromEntries(Object.entries(card.media ?? {}).filter(([, { kind }]) => kind !== "photo"));
    if (values.photo) addTo(card, "media", { kind: "photo", mediaType: "image/jpeg", uri: values.photo });
  }
  if (changed("birthday")) {
    const date = parseDate(values.birthday);
    setFirst(card, "anniversaries", date && { kind: "birth", date }, "birth");
  }
  for (const name of ["emails", "phones", "addresses", "links"] as const)
    setRows(card, name, before[name], values[name]);
  return card;
}

function renamed(name: Composite | undefined, { given, surname }: FormValues): Composite | undefined {
  const typed = componentsOf([
    ["given", given],
    ["surname", surname],
  ]);
  const others = (name?.components ?? []).filter(({ kind }) => !["given", "surname", "separator"].includes(kind));
  // An ordered name, such as one with the surname first, keeps its order.
  const order = [...(name?.isOrdered ? (name.components ?? []).map(({ kind }) => kind) : []), ...NAME_ORDER];
  const components = [...typed, ...others].sort((one, other) => order.indexOf(one.kind) - order.indexOf(other.kind));
  if (components.length === 0) return undefined;
  return { ...name, components, full: components.map(({ value }) => value).join(" ") };
}

/** Changes, adds or (with null) removes the first object of a map, or its first of a kind. */
function setFirst<K extends MapName>(
  card: Card,
  name: K,
  change: NonNullable<Card[K]>[string] | null,
  kind?: string,
): void {
  const map = (card[name] ?? {}) as Record<Id, { kind?: string }>;
  const id = Object.keys(map).find((id) => !kind || map[id]?.kind === kind);
  if (id === undefined) {
    if (change) addTo(card, name, change);
  } else if (change) map[id] = { ...map[id], ...change };
  else delete map[id];
}

function contentOf(name: ListName, values: string[], old: Composite | undefined): object {
  const [value = "", ...places] = values.map((each) => each.trim());
  if (name === "emails") return { address: value };
  if (name === "phones") return { number: value };
  if (name === "links") return { uri: asUri(value) };
  const isSameStreet = old?.components?.length && streetOf(old) === value;
  const street = isSameStreet
    ? (old.components ?? []).filter(({ kind }) => kind !== "separator" && !PLACE_KINDS.includes(kind))
    : componentsOf([["name", value]]);
  const components = [...street, ...componentsOf(PLACE_KINDS.map((kind, at) => [kind, places[at]]))];
  return { components, full: undefined, isOrdered: undefined, defaultSeparator: undefined };
}

function setRows(card: Card, name: ListName, before: Row[], rows: Row[]): void {
  const old = (card[name] ?? {}) as Record<Id, Entry & Composite>;
  const entries = rows
    .filter(({ values }) => values.some((value) => value.trim()))
    .map(({ id, type, values }) => {
      const [shown, entry] = [before.find((row) => row.id === id), id === null ? undefined : old[id]];
      const retyped = { contexts: undefined, features: undefined, label: undefined, ...entryOfType(type) };
      const content = isSame(shown?.values, values) ? {} : contentOf(name, values, entry);
      // A random id cannot collide with one that another client adds meanwhile.
      return [id ?? `k${newId()}`, { ...entry, ...(shown?.type !== type && retyped), ...content }];
    });
  if (entries.length > 0 || card[name]) card[name] = Object.fromEntries(entries);
}

/** A patch (RFC 8620 §5.3) of single entries, so that another client's changes to other entries survive. */
export function patchBetween(before: Card, after: Card): Arguments {
  const differences = (old: object, fresh: object, prefix: string): [string, unknown][] =>
    [...new Set([...Object.keys(old), ...Object.keys(fresh)])].flatMap((key) => {
      const [was, is] = [old, fresh].map((each) => (each as Arguments)[key]);
      if (isSame(was, is)) return [];
      const isMap = !prefix && [was, is].every((each) => each && typeof each === "object" && !Array.isArray(each));
      return isMap ? differences(was as object, is as object, `${key}/`) : [[prefix + pathSegment(key), is ?? null]];
    });
  return Object.fromEntries(differences(before, after, ""));
}
