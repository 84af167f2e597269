/** The accounts that others share with the user (RFC 8620 §2). Each has its own store, which lives only in memory. */
import { signal } from "@preact/signals";
import { Connection, MAIL, MethodError, ownAccountId } from "../jmap/connection.ts";
import { isSignedOut } from "../jmap/http.ts";
import { sessionState } from "../jmap/post-calls.ts";
import { fetchSession } from "../jmap/session.ts";
import type { Id, Session } from "../jmap/types.ts";
import type { MailStore } from "./store.ts";

export class SharedAccounts {
  /** Sorted by name. */
  readonly stores = signal<MailStore[]>([]);
  private session: Session;
  /** Asks for the folders of many accounts in one request, apart from the requests for the user's own mail. */
  private readonly common: Connection;
  private reloading = Promise.resolve();

  constructor(
    session: Session,
    private readonly open: (connection: Connection) => MailStore,
    /** Called for each new session, with the names of the accounts that it has lost. */
    private readonly onSession: (revoked: string[]) => void,
  ) {
    this.session = session;
    this.common = new Connection(session);
    this.stores.value = this.storesOf(session);
  }

  byId(id: Id | null): MailStore | undefined {
    return this.stores.value.find(({ connection }) => connection.accountId === id);
  }

  /** Reloads the folders of these accounts, or of all. After a failure, the next push tries again. */
  refresh(ids: Id[] | null): void {
    if (ids?.some((id) => !(id in this.session.accounts))) this.reload();
    for (const store of this.stores.peek()) {
      if (ids && !ids.includes(store.connection.accountId)) continue;
      store.refreshMailboxes(this.common).catch((error) => {
        if (error instanceof MethodError && error.type === "accountNotFound") this.reload();
      });
    }
  }

  /** Fetches the session again if a response has named another state (RFC 8620 §3.4). To be run in an effect. */
  followSession(): void {
    if ((sessionState.value ?? this.session.state) !== this.session.state) this.reload();
  }

  private reload(): void {
    const read = async () => this.take(await fetchSession());
    this.reloading = this.reloading.then(read).catch(() => {});
  }

  private take(session: Session): void {
    // Another user has signed in from another tab.
    if (ownAccountId(session) !== this.common.accountId) {
      isSignedOut.value = true;
      return;
    }
    const isNew = session.state !== this.session.state;
    this.session = session;
    sessionState.value = session.state;
    if (!isNew) return;
    const [before, after] = [this.stores.peek(), this.storesOf(session)];
    this.stores.value = after;
    this.refresh(null);
    this.onSession(before.filter((store) => !after.includes(store)).map(({ connection }) => connection.accountName));
  }

  private storesOf(session: Session): MailStore[] {
    const storeOf = (id: Id) => {
      const store = this.byId(id) ?? this.open(new Connection(session, id));
      store.connection.session = session;
      return store;
    };
    return Object.entries(session.accounts)
      .filter(([id, { accountCapabilities }]) => id !== this.common.accountId && MAIL in accountCapabilities)
      .sort(([, one], [, other]) => one.name.localeCompare(other.name))
      .map(([id]) => storeOf(id));
  }
}
