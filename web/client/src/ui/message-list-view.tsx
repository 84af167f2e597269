/** Virtualised message list: only the rows in view are in the DOM, even with 100,000 rows. */
import { signal, useSignal, useSignalEffect } from "@preact/signals";
import { useEffect, useLayoutEffect, useMemo, useRef } from "preact/hooks";
import { MethodError } from "../jmap/connection.ts";
import type { Row, Rows } from "../mail/message-list.ts";
import { STARRED } from "../route.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { layout, rowHeightPx } from "./layout.ts";
import { MessageRow } from "./message-row.tsx";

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
  if (search === STARRED) return <p class="empty">{t("noStarred")}</p>;
  return (
    <div class="empty">
      <p>{search ? t("noResults") : isInbox ? t("inboxDone") : t("noMessages")}</p>
      {search && <p class="muted">{t("noResultsHint")}</p>}
    </div>
  );
}

export function MessageListView({ list }: { list: Rows }) {
  const app = useApp();
  const scroller = useRef<HTMLDivElement>(null);
  const anchor = useRef<(Row & { row: number }) | null>(null);
  const rowPx = rowHeightPx.value;
  const place = app.route.value.search || (app.mailbox.value?.id ?? "");
  const shownPlace = useRef<string | null>(null);
  // Another list of the same folder, such as its unread mail, starts at the top.
  const startRow = useMemo(() => (place === shownPlace.current ? 0 : (app.scrolledRows.get(place) ?? 0)), [list]);
  const first = useMemo(() => signal(Math.floor(startRow)), [list]);
  const count = useSignal(Math.ceil(innerHeight / rowPx));
  const timer = useRef<ReturnType<typeof setTimeout>>(undefined);

  function load() {
    // The first rows load faster without prefetching.
    const ahead = first.peek() > 0 ? AHEAD_ROWS : 0;
    void list.show(Math.max(0, first.peek() - ahead), first.peek() + count.peek() + ahead);
  }

  function followScroll() {
    const element = scroller.current;
    // A small screen hides the list while a message is open.
    if (!element?.clientHeight) return;
    app.scrolledRows.set(place, element.scrollTop / rowPx);
    const before = first.peek();
    first.value = Math.floor(element.scrollTop / rowPx);
    count.value = Math.ceil(element.clientHeight / rowPx);
    clearTimeout(timer.current);
    if (Math.abs(first.peek() - before) <= count.peek()) load();
    else timer.current = setTimeout(load, REST_MS);
  }

  useLayoutEffect(() => {
    shownPlace.current = place;
    anchor.current = null;
    if (scroller.current) scroller.current.scrollTop = startRow * rowPx;
    load();
    const observer = new ResizeObserver(followScroll);
    if (scroller.current) observer.observe(scroller.current);
    return () => {
      observer.disconnect();
      clearTimeout(timer.current);
    };
  }, [list]);

  // If nothing has loaded yet, the list displays the error itself. A revoked share has its own notice, which may have
  // replaced the list by the time that this effect runs.
  useEffect(() => {
    const failure = list.failure.value;
    const isRevoked = failure instanceof MethodError && failure.type === "accountNotFound";
    if (failure && !isRevoked && list === app.rows && list.total.peek() !== null) app.notify(t("loadFailed"));
  }, [list.failure.value]);

  // Keep the open message in view during keyboard navigation.
  useSignalEffect(() => {
    const element = scroller.current;
    const row = app.openRow;
    if (!element || row < 0) return;
    const top = row * rowPx;
    if (top < element.scrollTop) element.scrollTop = top;
    else if (top + rowPx > element.scrollTop + element.clientHeight) {
      element.scrollTop = top + rowPx - element.clientHeight;
    }
  });

  // New mail pushes rows down; keep the visible rows in place.
  useLayoutEffect(() => {
    const element = scroller.current;
    if (!element) return;
    const known = anchor.current;
    const row = known && element.scrollTop > 0 ? list.rowOf(known.email.id, known.list.store) : -1;
    if (known && row >= 0 && row !== known.row) element.scrollTop += (row - known.row) * rowPx;
    const firstRow = Math.floor(element.scrollTop / rowPx);
    const found = list.at(firstRow);
    anchor.current = found ? { ...found, row: firstRow } : null;
  });

  const total = list.total.value;
  const { mailbox, search, threadId } = app.route.value;
  const emailId = app.singleEmailId;
  const { isOutgoing } = app;
  app.shown.revision.value;
  const rows = [];
  const height = total ?? first.value + count.value + (first.value > 0 ? MARGIN_ROWS : 0);
  const from = Math.max(0, first.value - MARGIN_ROWS);
  const until = Math.min(height, first.value + count.value + MARGIN_ROWS);
  for (let row = from; row < until; row += 1) {
    const found = list.at(row);
    const top = row * rowPx;
    if (!found) {
      rows.push(<Placeholder key={`empty-${row}`} top={top} />);
      continue;
    }
    const { email, list: source } = found;
    const { id } = email;
    const isShown = source.store === app.shown;
    rows.push(
      <MessageRow
        key={`${source.store.sharedId}/${id}`}
        store={source.store}
        email={email}
        emails={source.rowEmails(id)}
        conversation={source.rowConversation(id)}
        snippet={source.snippets.get(id)}
        mailbox={mailbox}
        top={top}
        position={row + 1}
        total={list.size}
        isOpen={isShown && (emailId ? emailId === id : threadId === email.threadId)}
        isSelected={isShown && app.selection.has(id)}
        isLocked={!isShown && !app.selection.isEmpty}
        isOutgoing={isOutgoing}
        order={app.order.value}
        search={search}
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
    <div
      class={`list-scroller ${layout.value.isCompact ? "compact" : ""}`}
      style={{ "--row-height": `${rowPx}px` }}
      ref={scroller}
      onScroll={followScroll}
    >
      {total === 0 ? (
        <EmptyList />
      ) : (
        <ul aria-label={t("messages")} aria-busy={total === null} style={{ height: `${height * rowPx}px` }}>
          {rows}
        </ul>
      )}
    </div>
  );
}
