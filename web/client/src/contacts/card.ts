/** Contact cards (JSContact, RFC 9553), limited to the properties that the client uses. A card may have others. */
import type { EmailAddress, Id, NameSet } from "../jmap/types.ts";

export type Parameters = Record<string, string | string[]>;

/** One of a card's email addresses, phone numbers, postal addresses or links. */
export interface Entry {
  contexts?: NameSet;
  features?: NameSet;
  label?: string;
  /** 1 is the most preferred. */
  pref?: number;
  /** Parameters of the vCard property that JSContact has no place for (RFC 9555). */
  vCardParams?: Parameters;
}

/** A name or a postal address. */
export interface Composite {
  full?: string;
  components?: { kind: string; value: string }[];
  isOrdered?: boolean;
  defaultSeparator?: string;
}

export interface PartialDate {
  year?: number;
  month?: number;
  day?: number;
}

/** A vCard property that JSContact has no place for, in the form of jCard (RFC 7095). */
export type KeptProperty = [name: string, parameters: Parameters, type: string, ...values: unknown[]];

export interface Card {
  uid?: string;
  kind?: string;
  name?: Composite;
  nicknames?: Record<Id, { name: string }>;
  organizations?: Record<Id, { name?: string; units?: { name: string }[] }>;
  titles?: Record<Id, { name: string; kind?: string }>;
  emails?: Record<Id, Entry & { address: string }>;
  phones?: Record<Id, Entry & { number: string }>;
  addresses?: Record<Id, Entry & Composite>;
  links?: Record<Id, Entry & { uri: string }>;
  anniversaries?: Record<Id, { kind: string; date: PartialDate & { utc?: string } }>;
  notes?: Record<Id, { note: string }>;
  media?: Record<Id, { kind: string; uri?: string; blobId?: Id; mediaType?: string }>;
  keywords?: NameSet;
  /** The uids of a group's members. */
  members?: NameSet;
  vCardProps?: KeptProperty[];
}

export interface StoredCard extends Card {
  id: Id;
  uid: string;
}

/** The properties that map ids to objects. */
export type MapName = Exclude<keyof Card, "uid" | "kind" | "name" | "keywords" | "members" | "vCardProps">;

export type EntryType = "home" | "work" | "mobile" | "fax" | "other";

/** Kinds of name components, in the order in which they are spoken. */
export const NAME_ORDER = ["title", "given", "given2", "surname", "surname2", "generation", "credential"];

/** Kinds of address components that have a field of their own; all others belong to the street. */
export const PLACE_KINDS = ["locality", "region", "postcode", "country"];

export const valuesOf = <T>(map: Record<Id, T> | null | undefined): T[] => Object.values(map ?? {});

export const isGroup = (card: Card): boolean => card.kind === "group";

export const newUid = (): string => `urn:uuid:${crypto.randomUUID()}`;

/** A group starts with its set of members, because patches that each create the set would overwrite each other. */
export function newCard(kind: "individual" | "group"): Card {
  return { uid: newUid(), kind, ...(kind === "group" && { members: {} }) };
}

/** Adds an object to one of a card's maps, under an unused id. */
export function addTo<K extends MapName>(card: Card, name: K, value: NonNullable<Card[K]>[string]): void {
  card[name] ??= {};
  const map = card[name] as Record<Id, unknown>;
  let number = Object.keys(map).length + 1;
  while (`k${number}` in map) number += 1;
  map[`k${number}`] = value;
}

export function byPreference<T extends Entry>(map: Record<Id, T> | undefined): T[] {
  return valuesOf(map).sort((one, other) => (one.pref ?? 101) - (other.pref ?? 101));
}

/** Components for pairs of kind and value, without the empty ones. */
export function componentsOf(pairs: [kind: string, value: string | undefined][]): { kind: string; value: string }[] {
  return pairs.flatMap(([kind, value]) => (value?.trim() ? { kind, value: value.trim() } : []));
}

/** The components of these kinds, in the order of the kinds. */
export function partOf(composite: Composite | undefined, ...kinds: string[]): string {
  const components = composite?.components ?? [];
  return kinds.flatMap((kind) => components.filter((part) => part.kind === kind).map(({ value }) => value)).join(" ");
}

export function streetOf(address: Composite): string {
  if (!address.components?.length) return address.full ?? "";
  const parts = address.components.filter(({ kind }) => kind !== "separator" && !PLACE_KINDS.includes(kind));
  const isOneLine = parts.some(({ kind }) => kind === "number");
  return parts.map(({ value }) => value).join(isOneLine ? " " : "\n");
}

export function formatPostalAddress(address: Composite): string {
  const lines = [streetOf(address), partOf(address, "postcode", "locality"), partOf(address, "region")];
  return address.full || [...lines, partOf(address, "country")].filter(Boolean).join("\n");
}

/** The name of a person or group; empty if the card has none. */
export function ownName({ name }: Card): string {
  const order = name?.isOrdered
    ? name.components?.map(({ kind }) => kind).filter((kind) => kind !== "separator")
    : null;
  return name?.full?.trim() || partOf(name, ...new Set(order ?? NAME_ORDER));
}

export const companyOf = (card: Card): string => valuesOf(card.organizations)[0]?.name ?? "";

export const emailsOf = (card: Card): string[] => byPreference(card.emails).map(({ address }) => address);

export const numberOf = (phone: { number: string }): string => phone.number.replace(/^tel:/i, "");

/** Text that stands for a card in a list; empty if nothing identifies it. */
export function titleOf(card: Card): string {
  const name = ownName(card) || valuesOf(card.nicknames)[0]?.name || companyOf(card);
  return name || emailsOf(card)[0] || valuesOf(card.phones).map(numberOf)[0] || "";
}

/** The title without a form of address such as "Dr.", for sorting and initials. */
export function bareTitleOf(card: Card): string {
  const [title, prefix] = [titleOf(card), partOf(card.name, "title")];
  return title.startsWith(`${prefix} `) ? title.slice(prefix.length + 1) : title;
}

/** The card's addresses as recipients, the preferred one first. */
export function recipientsOf(card: Card): EmailAddress[] {
  const name = (ownName(card) || companyOf(card)).replace(/\s+/g, " ");
  return emailsOf(card).map((email) => ({ name: name && name !== email ? name : null, email }));
}

export function typeOf({ contexts, features }: Entry): EntryType {
  if (features?.fax) return "fax";
  if (features?.mobile) return "mobile";
  return contexts?.work ? "work" : contexts?.private ? "home" : "other";
}

export function entryOfType(type: EntryType): Entry {
  if (type === "fax" || type === "mobile") return { features: { [type]: true } };
  return type === "other" ? {} : { contexts: { [type === "home" ? "private" : type]: true } };
}

/** Guesses the parts of "Anna Berg" or "Berg, Anna". */
export function splitName(full: string): { given: string; surname: string } {
  const [before = "", after, ...more] = full.split(",").map((part) => part.trim());
  if (after && more.length === 0) return { given: after, surname: before };
  const words = full.trim().split(/\s+/);
  return { surname: (words.length > 1 && words.pop()) || "", given: words.join(" ") };
}

/** Reads a date of ISO 8601, with or without its year; null if the text is none, or the day does not exist. */
export function parseDate(text: string): PartialDate | null {
  const [, year, month, day] = /^(\d{4}|--)-?(\d\d)-?(\d\d)(?:[T ].*)?$/.exec(text.trim()) ?? [];
  const date = { month: Number(month), day: Number(day) };
  // Apple writes 1604 for an unknown year.
  const hasYear = Number(year) > 0 && year !== "1604";
  const checked = new Date(Date.UTC(hasYear ? Number(year) : 2000, date.month - 1, date.day));
  if (checked.getUTCMonth() !== date.month - 1) return null;
  return hasYear ? { year: Number(year), ...date } : date;
}

/** The first date of a kind as "1984-03-29", "--03-29" or "1984"; empty if the card has none. */
export function dateOf(card: Card, kind: string): string {
  const { year, month, day, utc } = valuesOf(card.anniversaries).find((known) => known.kind === kind)?.date ?? {};
  if (utc || !(year || month)) return utc?.slice(0, 10) ?? "";
  const rest = [month, day].flatMap((part) => (part ? String(part).padStart(2, "0") : []));
  return [year ? String(year).padStart(4, "0") : "-", ...rest].join("-");
}

/** Names of each member's groups, by the member's uid. */
export function groupNamesByMember(cards: Card[]): Map<string, string[]> {
  const names = new Map<string, string[]>();
  for (const group of cards.filter(isGroup)) {
    for (const uid of Object.keys(group.members ?? {})) names.set(uid, [...(names.get(uid) ?? []), titleOf(group)]);
  }
  return names;
}

/** The server does not check `vCardProps`, so another client may have stored anything there. */
export function keptProperties({ vCardProps }: Card): KeptProperty[] {
  const all = Array.isArray(vCardProps) ? vCardProps : [];
  return all.filter((kept) => Array.isArray(kept) && typeof kept[0] === "string" && kept[1] instanceof Object);
}

/** A key as a segment of a patch's path (RFC 6901). */
export const pathSegment = (key: string): string => key.replaceAll("~", "~0").replaceAll("/", "~1");
