/** Virtualised message list: only the rows in view are in the DOM, even with 100,000 rows. */
import { useSignal, useSignalEffect } from "@preact/signals";
import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import type { Id } from "../jmap/types.ts";
import type { MessageList } from "../mail/message-list.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { MessageRow } from "./message-row.tsx";

/** Height of a row, as the style sheet sets it. */
export const ROW_HEIGHT_PX = 84;

/** Extra rows rendered outside the viewport, so that they are ready for a scroll step. */
const MARGIN_ROWS = 8;

/** Rows prefetched outside the viewport while scrolling: half a second of fast scrolling. */
const AHEAD_ROWS = 30;

/** Debounce delay: during fast scrolling, only the rows where the list stops are requested. */
const REST_MS = 40;

function Placeholder({ top }: { top: number }) {
  return (
    <li class="row placeholder" style={{ transform: `translateY(${top}px)` }} aria-hidden="true">
      <i />
      <i />
    </li>
  );
}

function EmptyList() {
  const app = useApp();
  const { search } = app.route.value;
  const isInbox = app.mailbox.value?.role === "inbox";
  return (
    <div class="empty">
      <p>{search ? t("noResults") : isInbox ? t("inboxDone") : t("noMessages")}</p>
      {search && <p class="muted">{t("noResultsHint")}</p>}
    </div>
  );
}

export function MessageListView({ list }: { list: MessageList }) {
  const app = useApp();
  const scroller = useRef<HTMLDivElement>(null);
  const anchor = useRef<{ id: Id; row: number } | null>(null);
  const first = useSignal(0);
  const count = useSignal(Math.ceil(innerHeight / ROW_HEIGHT_PX));
  const timer = useRef<ReturnType<typeof setTimeout>>(undefined);

  function load() {
    // The first rows load faster without prefetching.
    const ahead = first.peek() > 0 ? AHEAD_ROWS : 0;
    void list.show(Math.max(0, first.peek() - ahead), first.peek() + count.peek() + ahead);
  }

  function followScroll() {
    const element = scroller.current;
    if (!element) return;
    const before = first.peek();
    first.value = Math.floor(element.scrollTop / ROW_HEIGHT_PX);
    count.value = Math.ceil(element.clientHeight / ROW_HEIGHT_PX);
    clearTimeout(timer.current);
    if (Math.abs(first.peek() - before) <= count.peek()) load();
    else timer.current = setTimeout(load, REST_MS);
  }

  useEffect(() => {
    if (scroller.current) scroller.current.scrollTop = 0;
    first.value = 0;
    load();
    const observer = new ResizeObserver(followScroll);
    if (scroller.current) observer.observe(scroller.current);
    return () => observer.disconnect();
  }, [list]);

  // If nothing has loaded yet, the list displays the error itself.
  useEffect(() => {
    if (list.failure.value && list.total.peek() !== null) app.notify(t("loadFailed"));
  }, [list.failure.value]);

  // Keep the open message in view during keyboard navigation.
  useSignalEffect(() => {
    const { threadId, emailId } = app.route.value;
    const element = scroller.current;
    const row = emailId ? list.rowOf(emailId) : threadId ? list.rowOfThread(threadId) : -1;
    if (!element || row < 0) return;
    const top = row * ROW_HEIGHT_PX;
    if (top < element.scrollTop) element.scrollTop = top;
    else if (top + ROW_HEIGHT_PX > element.scrollTop + element.clientHeight) {
      element.scrollTop = top + ROW_HEIGHT_PX - element.clientHeight;
    }
  });

  // New mail pushes rows down; keep the visible rows in place.
  useLayoutEffect(() => {
    const element = scroller.current;
    if (!element) return;
    const known = anchor.current;
    const row = known && element.scrollTop > 0 ? list.rowOf(known.id) : -1;
    if (known && row >= 0 && row !== known.row) element.scrollTop += (row - known.row) * ROW_HEIGHT_PX;
    const firstRow = Math.floor(element.scrollTop / ROW_HEIGHT_PX);
    const id = list.idAt(firstRow);
    anchor.current = id ? { id, row: firstRow } : null;
  });

  const total = list.total.value;
  const { mailbox, threadId, emailId } = app.route.value;
  const isOutgoing = ["sent", "drafts"].includes(app.mailbox.value?.role ?? "") && !app.route.value.search;
  app.store.revision.value;
  const rows = [];
  const from = Math.max(0, first.value - MARGIN_ROWS);
  const until = Math.min(total ?? count.value, first.value + count.value + MARGIN_ROWS);
  for (let row = from; row < until; row += 1) {
    const id = list.idAt(row);
    const email = id && app.store.email(id);
    const top = row * ROW_HEIGHT_PX;
    if (!email) {
      rows.push(<Placeholder key={`empty-${row}`} top={top} />);
      continue;
    }
    rows.push(
      <MessageRow
        key={id}
        email={email}
        emails={list.rowEmails(id)}
        conversation={list.rowConversation(id)}
        snippet={list.snippets.get(id)}
        mailbox={mailbox}
        top={top}
        position={row + 1}
        total={list.size}
        isOpen={emailId ? emailId === id : threadId === email.threadId}
        isSelected={app.selection.value.has(id)}
        isOutgoing={isOutgoing}
        isFound={list.query.mailboxId === null}
      />,
    );
  }
  if (list.failure.value && total === null) {
    return (
      <div class="empty" role="alert">
        <p>{t("loadFailed")}</p>
        <button type="button" onClick={load}>
          {t("tryAgain")}
        </button>
      </div>
    );
  }
  return (
    <div class="list-scroller" ref={scroller} onScroll={followScroll}>
      {total === 0 ? (
        <EmptyList />
      ) : (
        <ul
          aria-label={t("messages")}
          aria-busy={total === null}
          style={{ height: `${(total ?? count.value) * ROW_HEIGHT_PX}px` }}
        >
          {rows}
        </ul>
      )}
    </div>
  );
}
