/** Converts vCards to JSContact, following RFC 9555. A property without a counterpart here is kept in `vCardProps`. */
import { addTo, type Card, componentsOf, type Entry, type Parameters, parseDate, titleOf, valuesOf } from "./card.ts";
import { addEmails, addNote, asUri, type FileEntry, keepUnread } from "./file-entries.ts";
import { type Property, parseVCards, splitValue, unescapeValue, type VCard } from "./vcard-lines.ts";

/** Kinds of the components of N and ADR, by position. */
const NAME_KINDS = ["surname", "given", "given2", "title", "credential"];
const ADDRESS_KINDS = ["postOfficeBox", "apartment", "name", "locality", "region", "postcode", "country"];

/** Features of a phone, by their TYPE. */
export const PHONE_FEATURES = new Map([
  ["cell", "mobile"],
  ["main", "main-number"],
  ...["fax", "pager", "text", "textphone", "video", "voice"].map((name) => [name, name] as const),
]);

const CONTEXTS = new Map([
  ["home", "private"],
  ["work", "work"],
]);

/** Properties of one card, besides the members of a group. The richest real cards have about a hundred. */
const PROPERTIES_MAX = 1_000;

const KINDS = ["individual", "group", "org", "location", "device", "application"];

/** Properties that describe the file, or how one program draws the card. */
const DROPPED = ["version", "prodid", "rev", "x-ms-ol-design", "x-ms-cardpicture"];

/** Media types of photos, by the start of their Base64. The declared type is often missing or wrong. */
const PHOTO_TYPES = { "/9j/": "image/jpeg", iVBOR: "image/png", R0lGO: "image/gif", UklGR: "image/webp" };

export function readVCards(binary: string, encoding: string): FileEntry[] {
  return parseVCards(binary, encoding).map((vCard) => new Conversion(vCard).run());
}

const setOf = (names: string[]) => Object.fromEntries(names.map((name) => [name, true as const]));

function parametersOf({ group }: Property, parameters: Map<string, string[]>): Parameters {
  const pairs = [...parameters].filter(([, values]) => values.length > 0);
  const kept = Object.fromEntries(pairs.map(([name, values]) => [name, values.length > 1 ? values : values.join()]));
  return group ? { ...kept, group } : kept;
}

class Conversion {
  private readonly card: Card = {};
  private readonly entry: FileEntry;
  private readonly isVersion2: boolean;
  /** Apple's and Google's X-ABLabel properties, by the group that they label. */
  private readonly labels: Map<string, Property>;
  private readonly usedLabels = new Set<Property>();

  constructor(private readonly vCard: VCard) {
    const { line, properties, strayLines } = vCard;
    this.entry = { line, card: this.card, unread: [...strayLines] };
    this.isVersion2 = properties.some(({ name, value }) => name === "version" && value.trim() === "2.1");
    const labels = properties.filter(({ name, group }) => name === "x-ablabel" && group);
    this.labels = new Map(labels.map((label) => [label.group, label]));
  }

  run(): FileEntry {
    const { card, entry, vCard } = this;
    const wanted = vCard.properties.filter(({ name, value }) => !DROPPED.includes(name) && /[^;\s]/.test(value));
    if (wanted.filter(({ name }) => !name.endsWith("member")).length > PROPERTIES_MAX)
      return { ...entry, fault: "size" };
    const others = wanted.filter((property) => !this.convert(property));
    for (const property of others.filter((other) => !this.usedLabels.has(other))) {
      const value = property.parameters.has("encoding") ? property.value.replace(/\s/g, "") : property.value;
      const parameters = parametersOf(property, property.parameters);
      card.vCardProps ??= [];
      card.vCardProps.push([property.name, parameters, "unknown", value.replaceAll("\n", "\\n")]);
    }
    if (card.members) card.kind = "group";
    if (vCard.lacksBegin) entry.fault = "noStart";
    else if (!vCard.isComplete) entry.fault = "cutOff";
    else if (!titleOf(card)) entry.fault = "empty";
    return entry;
  }

  private text(value: string): string {
    return unescapeValue(value, this.isVersion2);
  }

  private list(value: string, separator: ";" | ","): string[] {
    return splitValue(value, separator).map((part) => this.text(part));
  }

  /** Returns false if the property has no counterpart. */
  private convert(property: Property): boolean {
    return this.convertIdentity(property) || this.convertEntry(property) || this.convertDetail(property);
  }

  private convertIdentity({ name, value }: Property): boolean {
    const { card } = this;
    const text = this.text(value);
    if (name === "uid") card.uid = text;
    else if (name === "fn" && !card.name?.full) card.name = { ...card.name, full: text };
    else if (name === "n" && !card.name?.components) {
      const fields = splitValue(value, ";").map((field) =>
        this.isVersion2 ? [this.text(field)] : this.list(field, ","),
      );
      const pairs = NAME_KINDS.flatMap((kind, at) => (fields[at] ?? []).map((part): [string, string] => [kind, part]));
      const components = componentsOf(pairs);
      if (components.length > 0) card.name = { ...card.name, components };
    } else if (/^(x-addressbookserver-)?kind$/.test(name) && KINDS.includes(text.toLowerCase())) {
      card.kind = text.toLowerCase();
    } else if (/^(x-addressbookserver-)?member$/.test(name))
      card.members = Object.assign(card.members ?? {}, setOf([text]));
    else if (name === "categories")
      card.keywords = { ...card.keywords, ...setOf(this.list(value, ",").filter(Boolean)) };
    else if (name === "nickname") {
      for (const nickname of this.list(value, ",").filter(Boolean)) addTo(card, "nicknames", { name: nickname });
    } else return false;
    return true;
  }

  private convertEntry(property: Property): boolean {
    const { card } = this;
    const { name, value } = property;
    const text = this.text(value);
    if (name === "email") addEmails(this.entry, "EMAIL", text, this.entryOf(property));
    else if (name === "tel") addTo(card, "phones", { ...this.entryOf(property), number: text });
    else if (name === "url") addTo(card, "links", { ...this.entryOf(property), uri: asUri(text) });
    else if (name === "adr") {
      const fields = this.list(value, ";");
      const components = componentsOf(ADDRESS_KINDS.map((kind, at) => [kind, fields[at]]));
      if (components.length === 0) return false;
      addTo(card, "addresses", { ...this.entryOf(property), components });
    } else return false;
    return true;
  }

  private convertDetail(property: Property): boolean {
    const { card } = this;
    const { name, value } = property;
    const text = this.text(value);
    if (name === "org") {
      const [company, ...rest] = this.list(value, ";");
      const units = rest.filter(Boolean).map((unit) => ({ name: unit }));
      addTo(card, "organizations", { ...(company && { name: company }), ...(units.length > 0 && { units }) });
    } else if (name === "title" || name === "role") addTo(card, "titles", { kind: name, name: text });
    else if (name === "note") addNote(card, text);
    else if (name === "bday") return this.convertDate(property, "birth");
    else if (/^(x-(ms-|evolution-)?)?anniversary$/.test(name)) return this.convertDate(property, "wedding");
    else if (name === "x-abdate" && this.labels.get(property.group)?.value === "_$!<Anniversary>!$_") {
      return this.convertDate(property, "wedding") && this.takeLabel(property) !== "";
    } else if (name === "photo") return this.convertPhoto(property);
    else return false;
    return true;
  }

  private convertDate({ name, value }: Property, kind: string): boolean {
    if (valuesOf(this.card.anniversaries).some((known) => known.kind === kind)) return false;
    const date = parseDate(value);
    if (date) addTo(this.card, "anniversaries", { kind, date });
    else keepUnread(this.entry, name.toUpperCase(), this.text(value));
    return true;
  }

  private convertPhoto({ value }: Property): boolean {
    const text = value.replace(/[\s\\]/g, "");
    if (/^https?:/i.test(text)) {
      addTo(this.card, "media", { kind: "photo", uri: text });
      return true;
    }
    const data = text.replace(/^data:[^,]*,/i, "").replace(/={1,4}$/, "");
    const [, mediaType] = Object.entries(PHOTO_TYPES).find(([start]) => data.startsWith(start)) ?? [];
    if (!mediaType || /[^A-Za-z\d+/]/.test(data) || data.length % 4 === 1) return false;
    const uri = `data:${mediaType};base64,${btoa(atob(data))}`;
    addTo(this.card, "media", { kind: "photo", mediaType, uri });
    return true;
  }

  private takeLabel({ group }: Property): string {
    const label = this.labels.get(group);
    if (label) this.usedLabels.add(label);
    return this.text(label?.value ?? "").replace(/^_\$!<(.*)>!\$_$/, "$1");
  }

  private entryOf(property: Property): Entry {
    const types = property.parameters.get("type") ?? [];
    const features = property.name === "tel" ? types.flatMap((type) => PHONE_FEATURES.get(type) ?? []) : [];
    const contexts = types.flatMap((type) => CONTEXTS.get(type) ?? []);
    const pref = types.includes("pref") ? 1 : Number(property.parameters.get("pref")?.[0]);
    // A postal address has no label in JSContact.
    const label = property.name === "adr" ? "" : this.takeLabel(property);
    const isMapped = (type: string) =>
      CONTEXTS.has(type) || PHONE_FEATURES.has(type) || /^(pref|internet|)$/.test(type);
    const rest = new Map([...property.parameters].filter(([name]) => !/^(pref|value|encoding)$/.test(name)));
    rest.set(
      "type",
      types.filter((type) => !isMapped(type)),
    );
    const vCardParams = parametersOf(property, rest);
    return {
      ...(contexts.length > 0 && { contexts: setOf(contexts) }),
      ...(features.length > 0 && { features: setOf(features) }),
      ...(Number.isInteger(pref) && pref >= 1 && pref <= 100 && { pref }),
      ...(label && { label }),
      ...(Object.keys(vCardParams).length > 0 && { vCardParams }),
    };
  }
}
