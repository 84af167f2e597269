/** The middle pane: search field, title or commands for the selection, and the list. */
import { useEffect } from "preact/hooks";
import { mailboxName } from "../mail/mailbox-name.ts";
import { STARRED } from "../route.ts";
import { formatCount, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { IconButton } from "./icons.tsx";
import { LabelButton } from "./label-button.tsx";
import { lazyChunk } from "./lazy-loader.ts";
import { MailboxMenu } from "./mailbox-menu.tsx";
import { MessageListView } from "./message-list-view.tsx";
import { MoveMenu } from "./move-menu.tsx";
import { Reminders } from "./reminders.tsx";
import { SearchBox } from "./search-box.tsx";
import { Splitter } from "./splitter.tsx";

/** Prefixes the page title with `text`. */
function useTabTitle(text: string): void {
  useEffect(() => {
    const own = document.title;
    if (text) document.title = `${text} – ${own}`;
    return () => {
      document.title = own;
    };
  }, [text]);
}

function SelectAll() {
  const app = useApp();
  const { selection } = app;
  const { isAll, isEmpty } = selection;
  return (
    <label class="select-all" title={t("key.selectAll")}>
      <input
        type="checkbox"
        aria-label={t("key.selectAll")}
        checked={isAll}
        indeterminate={!isAll && !isEmpty}
        disabled={!app.rows?.total.value}
        onClick={() => (isAll ? selection.clear() : app.selectAll())}
      />
    </label>
  );
}

function SelectionBar() {
  const app = useApp();
  const { size, loading } = app.selection;
  app.shown.revision.value;
  const clear = <IconButton icon="close" label={t("clearSelection")} onClick={() => app.selection.clear()} />;
  if (loading.value) {
    return (
      <div class="toolbar selection-bar">
        <span role="status">{t("selecting")}</span>
        {clear}
      </div>
    );
  }
  const count = size === null ? t("allSelected") : t("selected", { count: formatCount(size) });
  const hasUnread = app.targets.some((email) => !email.keywords.$seen);
  const { commands } = app;
  const mayRemove = commands.may("mayRemoveItems");
  return (
    <div class="toolbar selection-bar" role="toolbar" aria-label={count}>
      <span role="status">{count}</span>
      {commands.may("archive") && (
        <IconButton icon="archive" label={t("archiveAction")} shortcut="e" onClick={() => app.archive()} />
      )}
      {mayRemove && <IconButton icon="trash" label={t("deleteAction")} shortcut="#" onClick={() => app.delete()} />}
      {commands.may("junk") && (
        <IconButton icon="junk" label={t("junkAction")} shortcut="!" onClick={() => app.junk()} />
      )}
      {commands.may("maySetSeen") && (
        <IconButton
          icon={hasUnread ? "read" : "unread"}
          label={hasUnread ? t("markRead") : t("markUnread")}
          onClick={() => app.markRead(hasUnread)}
        />
      )}
      <span class="menu-anchor">
        <IconButton
          icon="move"
          label={t(mayRemove ? "moveTo" : "copyTo")}
          shortcut="v"
          onClick={() => app.startMoving()}
        />
        {app.moving.value === "selection" && <MoveMenu />}
      </span>
      {commands.may("maySetKeywords") && <LabelButton />}
      {clear}
    </div>
  );
}

/** A search is counted only as far as it was scrolled, because a full count makes the server read all mail. */
function RowCount() {
  const app = useApp();
  const list = app.rows;
  const total = list?.total.value;
  app.shown.revision.value;
  if (!list || !total) return null;
  const kind = app.list.value?.query.isByThread ? "conversations" : "messages";
  const count = list.size === null ? `${formatCount(total - 1)}+` : formatCount(total);
  return <p class="row-count">{t(total === 1 ? `count.${kind}.one` : `count.${kind}`, { count })}</p>;
}

function ListHead({ title }: { title: string }) {
  const app = useApp();
  const { search } = app.route.value;
  const mailbox = search ? undefined : app.mailbox.value;
  const isSelecting = !app.selection.isEmpty || app.selection.loading.value !== null;
  return (
    <div class="list-head">
      <SelectAll />
      {isSelecting && <SelectionBar />}
      <div class={isSelecting ? "visually-hidden" : "list-title"}>
        <div>
          <h1 dir="auto">{title}</h1>
          <div class="list-facts">
            {app.shown.isShared && !app.merged.value && <p class="list-account">{app.shown.connection.accountName}</p>}
            <RowCount />
          </div>
        </div>
        {!isSelecting && lazyChunk.value && <lazyChunk.value.SortMenu />}
        {search && search !== STARRED && !isSelecting && lazyChunk.value && (
          <>
            <lazyChunk.value.SavedSearchCommands query={search} />
            <lazyChunk.value.LabelMenu query={search} />
          </>
        )}
        {mailbox && !isSelecting && (
          <>
            <button
              type="button"
              class="quiet"
              aria-pressed={app.unreadOnly.value}
              onClick={() => (app.unreadOnly.value = !app.unreadOnly.value)}
            >
              {t("unreadOnly")}
            </button>
            <MailboxMenu key={`${app.shown.sharedId}/${mailbox.id}`} mailbox={mailbox} />
          </>
        )}
      </div>
    </div>
  );
}

export function ListPane({ onMenu }: { onMenu: () => void }) {
  const app = useApp();
  const { search } = app.route.value;
  const mailbox = app.mailbox.value;
  const label = /^label:"([^"]+)"( in:anywhere)?$/.exec(search)?.[1];
  const searchTitle = search === STARRED ? t("flagged") : (label ?? t("searchResults", { query: search }));
  const title = search ? searchTitle : mailbox ? mailboxName(mailbox, app.shown.mailboxes.value) : "";
  // A background tab shows only the first few characters of the title.
  const unread = app.store.mailboxByRole("inbox")?.unreadEmails;
  // Titles go into the browser's history, so they name no search and none of the user's own folders.
  const isStandard = search ? search === STARRED : mailbox?.role;
  useTabTitle(`${unread ? `(${formatCount(unread)}) ` : ""}${isStandard ? title : ""}`.trim());
  return (
    <section class="list-pane" aria-label={title}>
      <div class="list-top">
        <IconButton icon="menu" label={t("menu")} class="open-menu" onClick={onMenu} />
        <SearchBox />
      </div>
      <Reminders />
      <ListHead title={title} />
      {search && lazyChunk.value && <lazyChunk.value.SearchRemarks search={search} />}
      {app.rows && <MessageListView list={app.rows} />}
      <Splitter pane="list" />
    </section>
  );
}
