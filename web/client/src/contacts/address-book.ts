/** The user's contacts (RFC 9610). All cards are in memory, without their photos, so that a search needs no request. */
import { computed, signal } from "@preact/signals";
import { type Arguments, MethodError } from "../jmap/connection.ts";
import { newId } from "../jmap/outbox.ts";
import type { EmailAddress, GetResponse, Id, QueryResponse, SetError, SetResponse } from "../jmap/types.ts";
import { foldText, withoutDuplicates } from "../mail/addresses.ts";
import type { Suggestion } from "../mail/contacts.ts";
import { inParts, type MailStore } from "../mail/store.ts";
import {
  bareTitleOf,
  type Card,
  emailsOf,
  isGroup,
  NAME_ORDER,
  partOf,
  recipientsOf,
  type StoredCard,
  titleOf,
  valuesOf,
} from "./card.ts";

/** Properties that the list, the search and the import's comparison need. */
const LISTED = [
  "uid",
  "kind",
  "name",
  "nicknames",
  "organizations",
  "titles",
  "emails",
  "phones",
  "addresses",
  "notes",
  "members",
];

/** Cards per call when they come with their photos. */
const WHOLE_CARDS_PER_CALL = 100;

const CALLS_PER_REQUEST = 4;

interface ChangesResponse {
  newState: string;
  hasMoreChanges: boolean;
  created: Id[];
  updated: Id[];
  destroyed: Id[];
}

export interface Deletion {
  /** Returns false if it is too late. */
  cancel: () => boolean;
  done: Promise<void>;
}

const books = new WeakMap<MailStore, AddressBook>();

const collator = new Intl.Collator(undefined, { numeric: true });

export class AddressBook {
  /** Null until the first load. */
  private readonly stored = signal<Map<Id, StoredCard> | null>(null);
  /** Cards whose deletion can still be undone. */
  private readonly deleting = signal(new Map<Id[], Promise<void>>());
  private state = "";
  private lastSync: Promise<void> = Promise.resolve();
  private nextSync: Promise<void> | null = null;

  readonly isLoaded = computed(() => this.stored.value !== null);

  /** Groups first, then by name. */
  readonly cards = computed(() => {
    const hidden = new Set([...this.deleting.value.keys()].flat());
    return [...(this.stored.value?.values() ?? [])]
      .flatMap((card) => (hidden.has(card.id) ? [] : { card, rank: isGroup(card) ? 0 : 1, title: bareTitleOf(card) }))
      .sort((one, other) => one.rank - other.rank || collator.compare(one.title, other.title))
      .map(({ card }) => card);
  });

  readonly suggestions = computed(() =>
    this.cards.value.flatMap((card): Suggestion[] =>
      isGroup(card) ? [{ name: titleOf(card), email: "", members: this.groupRecipients(card) }] : recipientsOf(card),
    ),
  );

  private readonly byUid = computed(() => new Map(this.cards.value.map((card) => [card.uid, card])));

  private constructor(private readonly store: MailStore) {}

  /** One for each store, because another user may sign in on the same page. */
  static of(store: MailStore): AddressBook {
    const book = books.get(store) ?? new AddressBook(store);
    books.set(store, book);
    return book;
  }

  /** A group keeps the uids of deleted members, which are left out here. */
  membersOf(group: Card): StoredCard[] {
    const members = Object.keys(group.members ?? {}).flatMap((uid) => this.byUid.value.get(uid) ?? []);
    return members.sort((one, other) => collator.compare(bareTitleOf(one), bareTitleOf(other)));
  }

  /** The preferred address of each member, and of the members of groups within. */
  groupRecipients(group: Card): EmailAddress[] {
    const reached = new Set([group]);
    for (const card of reached) for (const member of this.membersOf(card)) reached.add(member);
    return withoutDuplicates([...reached].flatMap((card) => (isGroup(card) ? [] : recipientsOf(card).slice(0, 1))));
  }

  withAddress(email: string): StoredCard | undefined {
    return this.cards.value.find((card) => emailsOf(card).some((own) => own.toLowerCase() === email.toLowerCase()));
  }

  /** Resolves when all changes made before the call are loaded. Calls during a sync share the next one. */
  sync(): Promise<void> {
    this.nextSync ??= this.lastSync.then(() => {
      this.nextSync = null;
      return this.stored.peek() ? this.loadChanges() : this.loadAll();
    });
    this.lastSync = this.nextSync.catch(() => {});
    return this.nextSync;
  }

  /** Waits for pending deletions, whose cards are hidden but still hold their uids, and then syncs. */
  async settle(): Promise<void> {
    await Promise.allSettled(this.deleting.peek().values());
    await this.sync();
  }

  /** Cards with all their properties. */
  fetchWhole(ids: Id[]): Promise<StoredCard[]> {
    return this.fetch(ids, null, WHOLE_CARDS_PER_CALL);
  }

  async create(card: Card): Promise<Id> {
    const { created } = await this.change({ create: { card } });
    await this.sync();
    return created?.card?.id ?? "";
  }

  async update(id: Id, patch: Arguments): Promise<void> {
    if (Object.keys(patch).length > 0) await this.change({ update: { [id]: patch } });
    await this.sync();
  }

  /** One call of an import. It bypasses the outbox, whose storage is too small for it. */
  setMany(args: Arguments): Promise<SetResponse<StoredCard>> {
    return this.store.connection.separateBatch().call<SetResponse<StoredCard>>("ContactCard/set", args).result;
  }

  /** Hides the cards at once, and destroys them after the delay, or when the page closes. */
  destroy(ids: Id[], delayMs: number): Deletion {
    const { connection, outbox } = this.store;
    const parts = inParts(ids, connection.limits.maxObjectsInSet).map((destroy) => ({ destroy, entryId: newId() }));
    const done = Promise.all(parts.map(({ destroy, entryId }) => this.change({ destroy }, delayMs, entryId)))
      .then(() => this.sync())
      .finally(() => {
        this.deleting.value = new Map([...this.deleting.peek()].filter(([other]) => other !== ids));
      });
    this.deleting.value = new Map(this.deleting.peek()).set(ids, done);
    return { done, cancel: () => parts.map(({ entryId }) => outbox.cancel(entryId)).every(Boolean) };
  }

  private async change(args: Arguments, delayMs = 0, entryId = newId()): Promise<SetResponse<StoredCard>> {
    const responses = await this.store.outbox.send((batch) => batch.call("ContactCard/set", args), delayMs, entryId);
    const result = responses[0]?.[1] as unknown as SetResponse<StoredCard>;
    const undeleted = valuesOf(result.notDestroyed).filter(({ type }) => type !== "notFound");
    const [error]: SetError[] = [...valuesOf(result.notCreated), ...valuesOf(result.notUpdated), ...undeleted];
    if (error) throw new MethodError(error.type);
    return result;
  }

  private async fetch(ids: Id[], properties: string[] | null, wantedPerCall = ids.length): Promise<StoredCard[]> {
    const { connection } = this.store;
    const perCall = Math.min(wantedPerCall || 1, connection.limits.maxObjectsInGet);
    const cards: StoredCard[] = [];
    for (const calls of inParts(inParts(ids, perCall), CALLS_PER_REQUEST)) {
      const batch = connection.separateBatch();
      const results = calls.map(
        (ids) => batch.call<GetResponse<StoredCard>>("ContactCard/get", { ids, properties }).result,
      );
      try {
        for (const { list } of await Promise.all(results)) cards.push(...withoutNulls(list));
      } catch (error) {
        // Unusually large cards exceed what the server returns in one response.
        if (!(error instanceof MethodError && error.type === "requestTooLarge" && perCall > 1)) throw error;
        cards.push(...(await this.fetch(calls.flat(), properties, Math.ceil(perCall / 8))));
      }
    }
    return cards;
  }

  private async loadAll(): Promise<void> {
    const batch = this.store.connection.separateBatch();
    // The state is read first, so that the next sync reports whatever changes during the load.
    const before = batch.call<GetResponse<never>>("ContactCard/get", { ids: [] });
    const query = batch.call<QueryResponse>("ContactCard/query", {});
    const cards = await this.fetch((await query.result).ids, LISTED);
    this.state = (await before.result).state;
    this.stored.value = new Map(cards.map((card) => [card.id, card]));
  }

  private async loadChanges(): Promise<void> {
    for (let hasMore = true; hasMore;) {
      const call = this.store.connection
        .separateBatch()
        .call<ChangesResponse>("ContactCard/changes", { sinceState: this.state });
      const changes = await call.result.catch((error) => {
        if (error instanceof MethodError && error.type === "cannotCalculateChanges") return null;
        throw error;
      });
      if (!changes) return this.loadAll();
      const changed = await this.fetch([...changes.created, ...changes.updated], LISTED);
      if (changed.length + changes.destroyed.length > 0) {
        const stored = new Map(this.stored.peek());
        for (const card of changed) stored.set(card.id, card);
        for (const id of changes.destroyed) stored.delete(id);
        this.stored.value = stored;
      }
      this.state = changes.newState;
      hasMore = changes.hasMoreChanges;
    }
  }
}

/** JMAP may write an absent property as null. */
function withoutNulls(cards: StoredCard[]): StoredCard[] {
  return JSON.parse(JSON.stringify(cards, (_, value) => value ?? undefined));
}

const searchTexts = new WeakMap<Card, string>();

function searchTextOf(card: Card): string {
  let text = searchTexts.get(card);
  if (text === undefined) {
    const units = valuesOf(card.organizations).flatMap((organization) => [organization, ...(organization.units ?? [])]);
    const named = [...valuesOf(card.nicknames), ...valuesOf(card.titles), ...units].map(({ name }) => name);
    const numbers = valuesOf(card.phones).flatMap(({ number }) => [number, number.replace(/\D/g, "")]);
    const places = valuesOf(card.addresses).flatMap(({ full, components }) => [
      full,
      ...(components ?? []).map(({ value }) => value),
    ]);
    const notes = valuesOf(card.notes).map(({ note }) => note);
    text = foldText(
      [card.name?.full, partOf(card.name, ...NAME_ORDER), named, emailsOf(card), numbers, places, notes]
        .flat()
        .join(" "),
    );
    searchTexts.set(card, text);
  }
  return text;
}

/** Cards that contain every word, whatever its case and accents. */
export function searchCards<T extends Card>(cards: T[], typed: string): T[] {
  const words = foldText(typed).match(/[^\s,]+/g);
  return words ? cards.filter((card) => words.every((word) => searchTextOf(card).includes(word))) : cards;
}
