/** The user's saved searches, which the server stores; see docs/reference/jmap.md. */
import { signal } from "@preact/signals";
import { type Arguments, type Connection, FILTER_CAPABILITIES, MethodError } from "../jmap/connection.ts";
import type { GetResponse, Id, Mailbox, SetResponse } from "../jmap/types.ts";
import { compareNames } from "../texts/index.ts";
import { withRenamedFolders } from "./folders.ts";

export interface SavedSearch {
  id: Id;
  name: string;
  query: string;
}

const instances = new WeakMap<Connection, SavedSearches>();

export class SavedSearches {
  /** Sorted by name. Null until a server that supports them has answered. */
  readonly all = signal<SavedSearch[] | null>(null);
  private loads = 0;

  private constructor(private readonly connection: Connection) {}

  static of(connection: Connection): SavedSearches {
    const searches = instances.get(connection) ?? new SavedSearches(connection);
    instances.set(connection, searches);
    return searches;
  }

  async load(): Promise<void> {
    if (!(FILTER_CAPABILITIES.Forwarding in this.connection.session.capabilities)) return;
    const load = ++this.loads;
    const { list } = await this.call<GetResponse<SavedSearch>>("get", { ids: null });
    if (load === this.loads) this.all.value = list.sort((a, b) => compareNames(a.name, b.name));
  }

  create(name: string, query: string): Promise<void> {
    return this.set({ create: { search: { name, query } } });
  }

  rename(id: Id, name: string): Promise<void> {
    return this.set({ update: { [id]: { name } } });
  }

  /** Keeps the queries on their folders, as {@link withRenamedFolders} does. */
  followRename(before: Mailbox[], after: Mailbox[], kept: Mailbox[]): Promise<void> {
    return this.rewrite((query) => withRenamedFolders(query, before, after, kept));
  }

  async rewrite(edit: (query: string) => string): Promise<void> {
    const update: Record<Id, { query: string }> = {};
    for (const search of this.all.peek() ?? []) {
      const query = edit(search.query);
      if (query !== search.query) update[search.id] = { query };
    }
    if (Object.keys(update).length > 0) await this.set({ update });
  }

  remove(id: Id): Promise<void> {
    return this.set({ destroy: [id] });
  }

  private async set(args: Arguments): Promise<void> {
    const { notCreated, notUpdated, notDestroyed } = await this.call<SetResponse<SavedSearch>>("set", args);
    await this.load();
    // Another browser may have removed the search already.
    const errors = Object.values({ ...notCreated, ...notUpdated, ...notDestroyed });
    const refusal = errors.find(({ type }) => type !== "notFound");
    if (refusal) throw MethodError.of(refusal);
  }

  private call<T>(method: string, args: Arguments): Promise<T> {
    return this.connection.separateBatch().call<T>(`SavedSearch/${method}`, args).result;
  }
}
