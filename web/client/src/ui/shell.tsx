/** Main layout: folders, message list and reading pane. Small screens show one at a time. */
import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { formatCount, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { startWriting } from "./drafts.ts";
import { Folders, mailboxName } from "./folders.tsx";
import { Help } from "./help.tsx";
import { Icon, IconButton } from "./icons.tsx";
import { lazyChunk, requireLazyChunk } from "./lazy-loader.ts";
import { MailboxMenu } from "./mailbox-menu.tsx";
import { MessageListView } from "./message-list-view.tsx";
import { MoveMenu } from "./move-menu.tsx";
import { Reminders } from "./reminders.tsx";
import { SearchBox } from "./search-box.tsx";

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

function NoticeLine() {
  const app = useApp();
  const notice = app.notice.value;
  return (
    <div class="notice-place" role="status">
      {notice && (
        <div class="notice">
          <span>{notice.text}</span>
          {notice.undo && (
            <button type="button" title="z" onClick={() => app.undo()}>
              {t("undo")}
            </button>
          )}
          <IconButton icon="close" label={t("close")} onClick={() => app.dismiss()} />
        </div>
      )}
    </div>
  );
}

function SelectingBar() {
  const app = useApp();
  return (
    <div class="toolbar selection-bar">
      <IconButton icon="close" label={t("clearSelection")} onClick={() => (app.selection.value = new Set())} />
      <span role="status">{t("selecting")}</span>
    </div>
  );
}

function SelectionBar() {
  const app = useApp();
  const emails = app.targets;
  const hasUnread = emails.some((email) => !email.keywords.$seen);
  return (
    <div class="toolbar selection-bar" role="toolbar" aria-label={t("selected", { count: app.selection.value.size })}>
      <IconButton icon="close" label={t("clearSelection")} onClick={() => (app.selection.value = new Set())} />
      <span>{t("selected", { count: formatCount(app.selection.value.size) })}</span>
      <span class="space" />
      <IconButton icon="archive" label={t("archiveAction")} shortcut="e" onClick={() => app.archive()} />
      <IconButton icon="trash" label={t("deleteAction")} shortcut="#" onClick={() => app.delete()} />
      <IconButton icon="junk" label={t("junkAction")} shortcut="!" onClick={() => app.junk()} />
      <IconButton
        icon={hasUnread ? "read" : "unread"}
        label={hasUnread ? t("markRead") : t("markUnread")}
        onClick={() => app.markRead(hasUnread)}
      />
      <span class="menu-anchor">
        <IconButton icon="move" label={t("moveTo")} shortcut="v" onClick={() => (app.isMoving.value = true)} />
        {app.isMoving.value && <MoveMenu />}
      </span>
    </div>
  );
}

function ListPane({ onMenu }: { onMenu: () => void }) {
  const app = useApp();
  const { search } = app.route.value;
  const mailbox = app.mailbox.value;
  const title = search ? t("searchResults", { query: search }) : mailbox ? mailboxName(mailbox) : "";
  // A background tab shows only the first few characters of the title.
  const unread = app.store.mailboxByRole("inbox")?.unreadEmails;
  useTabTitle(`${unread ? `(${formatCount(unread)}) ` : ""}${title}`);
  return (
    <section class="list-pane" aria-label={title}>
      <div class="list-top">
        <IconButton icon="menu" label={t("menu")} class="open-menu" onClick={onMenu} />
        <SearchBox />
      </div>
      {app.filters.isSupported && <Reminders />}
      {app.selecting.value ? (
        <SelectingBar />
      ) : app.selection.value.size > 0 ? (
        <SelectionBar />
      ) : (
        <div class="list-title">
          <h1 dir="auto">{title}</h1>
          {!search && (
            <button
              type="button"
              class="quiet"
              aria-pressed={app.unreadOnly.value}
              onClick={() => (app.unreadOnly.value = !app.unreadOnly.value)}
            >
              {t("unreadOnly")}
            </button>
          )}
          {!search && mailbox && <MailboxMenu key={mailbox.id} mailbox={mailbox} />}
        </div>
      )}
      {app.list.value && <MessageListView list={app.list.value} />}
    </section>
  );
}

export function Shell() {
  const app = useApp();
  const isMenuOpen = useSignal(false);
  const { view, threadId, emailId } = app.route.value;
  const composition = app.composition.value;
  const editedRule = app.editedRule.value;
  const appliedRules = app.appliedRules.value;
  const { ApplyDialog, Composer, Conversation, FiltersView, RuleEditor, SettingsView } = lazyChunk.value ?? {};
  if (!lazyChunk.value && (composition || threadId || appliedRules || view !== "mail")) void requireLazyChunk();
  const open = (view: "settings" | "filters") => {
    isMenuOpen.value = false;
    app.go({ view });
  };
  const write = () => startWriting(app);
  return (
    <div class={`shell ${threadId ? "reading" : ""} ${isMenuOpen.value ? "menu-open" : ""}`}>
      <aside class="side">
        <button type="button" class="primary compose" title="c" onClick={write}>
          <Icon name="drafts" />
          {t("compose")}
        </button>
        <Folders onPick={() => (isMenuOpen.value = false)} />
        {app.filters.isSupported && (
          <button type="button" class="quiet to-settings to-filters" onClick={() => open("filters")}>
            <Icon name="filter" />
            {t("filters")}
          </button>
        )}
        <button type="button" class="quiet to-settings" onClick={() => open("settings")}>
          <Icon name="settings" />
          {t("settings")}
        </button>
      </aside>
      {isMenuOpen.value && (
        <button type="button" class="curtain" aria-label={t("close")} onClick={() => (isMenuOpen.value = false)} />
      )}
      {view === "settings" ? (
        SettingsView && <SettingsView />
      ) : view === "filters" ? (
        FiltersView && <FiltersView />
      ) : (
        <main class="panes">
          <ListPane onMenu={() => (isMenuOpen.value = true)} />
          <div class="reading-pane">
            {threadId ? (
              Conversation && <Conversation threadId={threadId} emailId={emailId} />
            ) : (
              <p class="empty muted nothing-open">{t("nothingOpen")}</p>
            )}
          </div>
        </main>
      )}
      {view === "mail" && (
        <button type="button" class="primary compose-small" aria-label={t("compose")} onClick={write}>
          <Icon name="drafts" />
        </button>
      )}
      {composition && Composer && <Composer key={composition} composition={composition} />}
      {editedRule && RuleEditor && <RuleEditor key={editedRule} {...editedRule} />}
      {appliedRules && ApplyDialog && <ApplyDialog key={appliedRules} rules={appliedRules} />}
      {app.isHelpOpen.value && <Help />}
      <NoticeLine />
    </div>
  );
}
