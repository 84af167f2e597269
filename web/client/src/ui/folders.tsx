/** The side bar's folder tree, with message counts. */
import { useComputed, useSignal } from "@preact/signals";
import { Fragment } from "preact";
import type { Id, Mailbox } from "../jmap/types.ts";
import { mailboxName } from "../mail/mailbox-name.ts";
import { isTemplates } from "../mail/special-folders.ts";
import type { MailStore } from "../mail/store.ts";
import { hashOf, STARRED, START } from "../route.ts";
import { formatCount, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { useFolderKeys } from "./folder-keys.ts";
import {
  expansions,
  folderRows,
  setExpanded,
  type TreeRow,
  unreadOf,
  visibleRows,
  WHOLE_ACCOUNT,
} from "./folder-tree.ts";
import { Icon, type IconName } from "./icons.tsx";
import { lazyChunk, requireLazyChunk } from "./lazy-loader.ts";
import { drop, mayDrop } from "./row-drag.ts";

/** With more shared accounts than this, they start collapsed. */
const EXPANDED_ACCOUNTS_MAX = 3;

/** The name of a folder that mail is moved to, with its account if that is not `shown`. */
export function destinationName(store: MailStore, mailbox: Mailbox, shown: MailStore): string {
  const name = mailboxName(mailbox, store.mailboxes.peek());
  return store === shown ? name : `${name} (${store.connection.accountName})`;
}

export function mailboxIcon(mailbox: Mailbox): IconName {
  if (isTemplates(mailbox)) return "document";
  return mailbox.role === "scheduled" ? "clock" : (mailbox.role ?? "folder");
}

function Count({ count }: { count: number }) {
  if (count === 0) return null;
  return (
    <span class="count" title={t("unreadCount", { count: formatCount(count) })}>
      {formatCount(count)}
    </span>
  );
}

/** The open folder, if it is one of this account. */
function useOpenId(store: MailStore): Id | undefined {
  const app = useApp();
  return useComputed(() => {
    const { search, view } = app.route.value;
    return !search && view === "mail" && app.shown === store ? app.mailbox.value?.id : undefined;
  }).value;
}

interface AccountProps {
  store: MailStore;
  onPick: () => void;
}

function FolderItem({ store, mailbox, depth, isExpanded, hiddenUnread, onPick }: TreeRow & AccountProps) {
  const app = useApp();
  const isCurrent = useOpenId(store) === mailbox.id;
  const name = mailboxName(mailbox, store.mailboxes.value);
  // These show the total, because all of their mail is still to be sent.
  const count = mailbox.role === "drafts" || mailbox.role === "scheduled" ? mailbox.totalEmails : unreadOf(mailbox);
  const account = store.isShared ? store.connection.accountId : null;
  const isDropTarget = useSignal(false);
  const allowDrop = (event: DragEvent) => {
    isDropTarget.value = mayDrop(app, event, store, mailbox);
    if (isDropTarget.value) event.preventDefault();
  };
  return (
    // biome-ignore lint/a11y/useAriaPropsSupportedByRole: WAI-ARIA 1.2 supports it on a list item
    <li aria-level={depth + 1}>
      <a
        aria-expanded={isExpanded}
        href={hashOf({ ...START, account, mailbox: mailbox.role ?? mailbox.id })}
        aria-current={isCurrent ? "page" : undefined}
        class={`${mailbox.unreadEmails + hiddenUnread > 0 ? "has-unread" : ""} ${isDropTarget.value ? "drop-target" : ""}`}
        style={{ paddingInlineStart: `${0.75 + depth}rem` }}
        onClick={(event) => {
          event.preventDefault();
          // A click shows the newest mail; going back returns to the old place.
          app.scrolledRows.delete(mailbox.id);
          if (isCurrent) document.querySelector(".list-scroller")?.scrollTo(0, 0);
          app.openMailbox(mailbox.role ?? mailbox.id, account);
          onPick();
        }}
        onDragEnter={allowDrop}
        onDragOver={allowDrop}
        onDragLeave={() => (isDropTarget.value = false)}
        onDrop={(event) => {
          event.preventDefault();
          isDropTarget.value = false;
          drop(app, store, mailbox, destinationName(store, mailbox, app.shown));
        }}
      >
        <Icon name={mailboxIcon(mailbox)} />
        <span class="folder-name" dir="auto">
          {name}
        </span>
        {Object.keys(store.grants.value.get(mailbox.id) ?? {}).length > 0 && (
          <span class="shared-mark" role="img" aria-label={t("sharedFolder")} title={t("sharedFolder")}>
            <Icon name="shared" />
          </span>
        )}
        <Count count={count + hiddenUnread} />
      </a>
      {isExpanded !== undefined && (
        <button
          type="button"
          class="icon-button"
          tabIndex={-1}
          aria-label={t("subfolders", { name })}
          aria-expanded={isExpanded}
          onClick={() => setExpanded(store, mailbox.id, !isExpanded)}
          onDragEnter={() => setExpanded(store, mailbox.id, true)}
        >
          <Icon name={isExpanded ? "down" : "next"} />
        </button>
      )}
    </li>
  );
}

function StarredLink({ onPick }: { onPick: () => void }) {
  const app = useApp();
  const { account, search, view } = app.route.value;
  return (
    <a
      href={`#/search/${STARRED}`}
      aria-current={view === "mail" && !account && search === STARRED ? "page" : undefined}
      onClick={(event) => {
        event.preventDefault();
        app.search(STARRED, null);
        onPick();
      }}
    >
      <Icon name="star" />
      <span class="folder-name">{t("flagged")}</span>
    </a>
  );
}

function useRows(store: MailStore): TreeRow[] {
  const expanded = expansions(store);
  return visibleRows(folderRows(store.mailboxes.value), (id) => expanded[id] ?? true, useOpenId(store));
}

function SharedFolders({ store, onPick }: AccountProps) {
  const app = useApp();
  const rows = useRows(store);
  const openId = useOpenId(store);
  const isExpanded = expansions(store)[WHOLE_ACCOUNT] ?? app.shared.stores.value.length <= EXPANDED_ACCOUNTS_MAX;
  const name = store.connection.accountName;
  if (rows.length === 0) return null;
  const open = store.mailbox(openId ?? "");
  const unread = store.mailboxes.value.reduce((sum, mailbox) => sum + (mailbox === open ? 0 : unreadOf(mailbox)), 0);
  const shown = isExpanded ? rows : open ? [{ mailbox: open, depth: 0, hiddenUnread: 0 }] : [];
  return (
    <div class="shared">
      <button
        type="button"
        class="quiet"
        title={name}
        aria-expanded={isExpanded}
        onClick={() => setExpanded(store, WHOLE_ACCOUNT, !isExpanded)}
      >
        <Icon name={isExpanded ? "down" : "next"} />
        <span class="folder-name">{name}</span>
        {!isExpanded && <Count count={unread} />}
      </button>
      <ul aria-label={name}>
        {shown.map((folder) => (
          <FolderItem key={folder.mailbox.id} {...folder} store={store} onPick={onPick} />
        ))}
      </ul>
    </div>
  );
}

export function Folders({ onPick }: { onPick: () => void }) {
  const app = useApp();
  const rows = useRows(app.store);
  const endOfTree = (start: number) => {
    const next = rows.findIndex(({ depth }, row) => row > start && depth === 0);
    return (next < 0 ? rows.length : next) - 1;
  };
  // "Starred" follows the inbox and its subfolders, and "Recently deleted" the trash.
  const beforeStarred = endOfTree(0);
  const trash = rows.findIndex(({ mailbox }) => mailbox.role === "trash");
  const beforeDeleted = endOfTree(trash < 0 ? rows.length : trash);
  return (
    <nav class="folders" aria-label={t("folders")} {...useFolderKeys()}>
      <ul>
        {rows.map((folder, row) => (
          <Fragment key={folder.mailbox.id}>
            <FolderItem {...folder} store={app.store} onPick={onPick} />
            {row === beforeStarred && (
              <li>
                <StarredLink onPick={onPick} />
              </li>
            )}
            {row === beforeDeleted && lazyChunk.value && <lazyChunk.value.DeletedLink onPick={onPick} />}
          </Fragment>
        ))}
      </ul>
      <button
        type="button"
        class="quiet folder-new"
        onClick={() =>
          requireLazyChunk()
            .then(({ createFolder }) => createFolder(app, app.store, null))
            .catch((error) => app.reportFailure(error))
        }
      >
        <Icon name="plus" />
        {t("newFolder")}
      </button>
      {lazyChunk.value && <lazyChunk.value.SidebarLabels onPick={onPick} />}
      {lazyChunk.value && <lazyChunk.value.SavedSearchLinks onPick={onPick} />}
      <div>
        {app.shared.stores.value.map((store) => (
          <SharedFolders key={store} store={store} onPick={onPick} />
        ))}
      </div>
    </nav>
  );
}
