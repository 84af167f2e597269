/** Decides which entries of a file are new, and which groups they belong to. */
import { foldText } from "../mail/addresses.ts";
import {
  type Card,
  companyOf,
  dateOf,
  emailsOf,
  isGroup,
  numberOf,
  partOf,
  type StoredCard,
  streetOf,
  titleOf,
  valuesOf,
} from "./card.ts";
import type { FileEntry } from "./file-entries.ts";

/** The server's limit, in the worst case of UTF-8. */
const UID_CHARS_MAX = 85;

/** Labels that Google and Android give every contact, or use for a star. */
const SYSTEM_LABEL = /^(\* .*|my ?contacts|starred( in android)?|system group: .*)$/i;

export interface PlannedGroup {
  /** Where the file first names it. */
  line: number;
  card: Card;
  existing: StoredCard | undefined;
  /** Uids of the members that the group lacks. */
  members: Set<string>;
}

export interface ImportPlan {
  /** Each card has a uid. */
  added: FileEntry[];
  existing: FileEntry[];
  groups: PlannedGroup[];
}

/** Apple names a member `urn:uuid:X`, and gives that member the uid `X`. */
const bareUid = (uid: string) => uid.replace(/^urn:uuid:/i, "").toLowerCase();

const essence = (text: string) => foldText(text).replace(/[\s,.()/-]/g, "");

const nameKey = (card: Card) => essence(titleOf(card));

/** Programs compose the full name differently, so a card is also known by its given name and surname. */
function nameKeys(card: Card): string[] {
  return [...new Set([nameKey(card), essence(partOf(card.name, "given", "surname"))])].filter(Boolean);
}

/** The details that tell two people of one name apart. */
function factsOf(card: Card): string[] {
  const addresses = valuesOf(card.addresses).map((address) => streetOf(address) + partOf(address, "locality"));
  const note = valuesOf(card.notes).map(({ note }) => note);
  const others = [...valuesOf(card.phones).map(numberOf), companyOf(card), ...addresses, note.join("")];
  return [...emailsOf(card).map((email) => email.toLowerCase()), ...others.map(essence)].filter(Boolean);
}

/** True if both cards have a birthday, job title, middle name or suffix, and it differs. */
function contradict(one: Card, other: Card): boolean {
  const traitsOf = (card: Card) => [
    dateOf(card, "birth"),
    essence(valuesOf(card.titles)[0]?.name ?? ""),
    essence(partOf(card.name, "given2")),
    essence(partOf(card.name, "credential")),
  ];
  const others = traitsOf(other);
  return traitsOf(one).some((trait, at) => trait && others[at] && trait !== others[at]);
}

/** The details of which one is enough to take two cards with one uid for the same person. */
function marksOf(card: Card): string[] {
  const numbers = valuesOf(card.phones).map((phone) => essence(numberOf(phone)));
  return [...nameKeys(card), ...emailsOf(card).map((email) => email.toLowerCase()), ...numbers];
}

/** A uid that follows from the content, so that a second import finds the card even after it has been edited. */
async function derivedUid(content: unknown): Promise<string> {
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(JSON.stringify(content)));
  const hex = [...new Uint8Array(digest, 0, 15)].map((byte) => byte.toString(16).padStart(2, "0")).join("");
  // Version 8 of RFC 9562 is for a UUID of one's own making.
  return hex.replace(/(.{8})(.{4})(.{3})(.{3})(.{12})/, "urn:uuid:$1-$2-8$3-8$4-$5");
}

/** The contacts in the address book and those about to be added. */
class KnownContacts {
  private readonly byUid = new Map<string, { uid: string; card: Card }>();
  /** By name, and by name with each fact, so that thousands of one name are not compared with each other. */
  private readonly byKey = new Map<string, { uid: string; facts: string[]; card: Card }[]>();

  add(uid: string, card: Card): void {
    this.byUid.set(bareUid(uid), { uid, card });
    const facts = factsOf(card);
    for (const key of nameKeys(card).flatMap((name) => ["", ...facts].map((fact) => `${name} ${fact}`))) {
      if (!this.byKey.get(key)?.push({ uid, facts, card })) this.byKey.set(key, [{ uid, facts, card }]);
    }
  }

  /** A uid as the contact that has it spells it. */
  spelling(uid: string): string | undefined {
    return this.byUid.get(bareUid(uid))?.uid;
  }

  /** True if a contact has the uid, but none of the card's marks. */
  isAnothers(uid: string, card: Card): boolean {
    const [holder, marks] = [this.byUid.get(bareUid(uid)), marksOf(card)];
    return holder !== undefined && !marksOf(holder.card).some((mark) => marks.includes(mark));
  }

  /** The uid of a contact that has this uid, or the card's name and all its facts. */
  find(uid: string, card: Card): string | undefined {
    const facts = factsOf(card);
    const candidates = nameKeys(card).flatMap((name) => this.byKey.get(`${name} ${facts[0] ?? ""}`) ?? []);
    return (
      this.spelling(uid) ??
      candidates.find((known) => facts.every((fact) => known.facts.includes(fact)) && !contradict(card, known.card))
        ?.uid
    );
  }
}

/** `entries` have no faults. Their categories become groups. */
export async function planImport(entries: FileEntry[], stored: StoredCard[]): Promise<ImportPlan> {
  const known = new KnownContacts();
  for (const card of stored) if (!isGroup(card)) known.add(card.uid, card);
  const plan: ImportPlan = { added: [], existing: [], groups: [] };
  const categorised: { line: number; name: string; uid: string }[] = [];
  const people = entries.filter(({ card }) => !isGroup(card));
  const derived = await Promise.all(people.map(({ card: { keywords: _, ...card } }) => derivedUid(card)));
  /** The uid in the address book, by the one that the file uses. */
  const fromFile = new Map<string, string>();
  for (const [index, entry] of people.entries()) {
    const { keywords, uid: own, ...card } = entry.card;
    // Some programs give all their cards one uid, or number them from 1.
    const isFirst = own && !fromFile.has(bareUid(own));
    const isUsable = isFirst && own.length <= UID_CHARS_MAX && !known.isAnothers(own, card);
    const uid = isUsable ? own : (derived[index] as string);
    const found = known.find(uid, card);
    if (isFirst) fromFile.set(bareUid(own), found ?? uid);
    if (found) plan.existing.push(entry);
    else {
      plan.added.push({ ...entry, card: { ...card, uid } });
      known.add(uid, card);
    }
    const names = Object.keys(keywords ?? {}).filter((name) => !SYSTEM_LABEL.test(name));
    categorised.push(...names.map((name) => ({ line: entry.line, name, uid: found ?? uid })));
  }
  const groups = new PlannedGroups(stored.filter(isGroup));
  const listed = entries.flatMap(({ line, card }) => (isGroup(card) ? { card, group: groups.of(line, card) } : []));
  for (const { card, group } of listed) if (card.uid) fromFile.set(bareUid(card.uid), group.existing?.uid ?? card.uid);
  for (const { card, group } of listed) {
    for (const uid of Object.keys(card.members ?? {}))
      addMember(group, fromFile.get(bareUid(uid)) ?? known.spelling(uid) ?? uid);
  }
  for (const { line, name, uid } of categorised)
    addMember(groups.of(line, { kind: "group", name: { full: name } }), uid);
  return { ...plan, groups: [...groups.planned.values()] };
}

function addMember(group: PlannedGroup, uid: string): void {
  if (!group.existing?.members?.[uid]) group.members.add(uid);
}

/** Groups with the same uid or the same name are one group. */
class PlannedGroups {
  readonly planned = new Map<string, PlannedGroup>();

  constructor(private readonly stored: StoredCard[]) {}

  of(line: number, card: Card): PlannedGroup {
    const key = titleOf(card).toLowerCase();
    const group = this.planned.get(key) ?? { line, card, existing: this.find(key, card.uid), members: new Set() };
    this.planned.set(key, group);
    return group;
  }

  private find(name: string, uid = ""): StoredCard | undefined {
    const same = this.stored.find((group) => bareUid(group.uid) === bareUid(uid));
    return same ?? this.stored.find((group) => titleOf(group).toLowerCase() === name);
  }
}
