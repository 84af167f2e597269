/** Search results of several accounts, in one order. A JMAP query covers one account, so each has its own list. */
import { computed } from "@preact/signals";
import type { Id } from "../jmap/types.ts";
import type { MessageList, Row, Rows } from "./message-list.ts";
import { compareEmails } from "./sort-order.ts";
import type { MailStore } from "./store.ts";

/** Leaves room for other work within the four concurrent requests that RFC 8620 §2 suggests. */
const CONCURRENT_QUERIES = 3;

export class MergedList implements Rows {
  /** Ends where one list needs its next page. An account that fails or has not answered yet holds up no other. */
  private readonly rows = computed(() => {
    for (const { store } of this.lists) store.revision.value;
    const cursors = this.lists.map((list) => ({ list, next: 0 }));
    const rows: Row[] = [];
    for (;;) {
      let first: { row: Row; cursor: { next: number } } | undefined;
      for (const cursor of cursors) {
        const { list, next } = cursor;
        const row = list.at(next);
        if (!row && next < (list.total.value ?? 0) && !list.failure.value) return rows;
        if (row && (!first || compareEmails(row.email, first.row.email, list.query.order) < 0)) first = { row, cursor };
      }
      if (!first) return rows;
      rows.push(first.row);
      first.cursor.next += 1;
    }
  });

  /** Set only if no account could be searched. */
  readonly failure = computed(() => this.lists.every((list) => list.failure.value));

  /** As in a single list, one extra row stands for those that are still to come. */
  readonly total = computed(() => this.size ?? (this.rows.value.length > 0 ? this.rows.value.length + 1 : null));

  constructor(readonly lists: MessageList[]) {}

  get size(): number | null {
    const { length } = this.rows.value;
    const isLoaded = (list: MessageList) => list.failure.value || list.size !== null;
    return !this.failure.value && this.lists.every(isLoaded) ? length : null;
  }

  at(row: number): Row | undefined {
    return this.rows.value[row];
  }

  rowOf(id: Id, store: MailStore): number {
    return this.rows.peek().findIndex(({ list, email }) => email.id === id && list.store === store);
  }

  /** Loads enough of each list to fill these rows alone. */
  show(firstRow: number, lastRow: number): Promise<void> {
    const above = this.rows.peek().slice(0, firstRow);
    return this.loadEach((list) => {
      const first = above.filter((row) => row.list === list).length;
      return list.show(first, first + lastRow - firstRow);
    });
  }

  refresh(isStale: (list: MessageList) => boolean): Promise<void> {
    return this.loadEach((list) => isStale(list) && list.refresh());
  }

  private async loadEach(load: (list: MessageList) => unknown): Promise<void> {
    const queue = this.lists.values();
    const drain = async () => {
      for (const list of queue) await load(list);
    };
    await Promise.all(Array.from({ length: CONCURRENT_QUERIES }, drain));
  }
}
