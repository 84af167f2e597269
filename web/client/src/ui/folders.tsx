/** Folder list with message counts. */
import { useComputed, useSignal } from "@preact/signals";
import { Fragment } from "preact";
import type { Id, Mailbox, MailboxRole } from "../jmap/types.ts";
import { mailboxName } from "../mail/mailbox-name.ts";
import { isTemplates } from "../mail/special-folders.ts";
import type { MailStore } from "../mail/store.ts";
import { hashOf, STARRED, START } from "../route.ts";
import { formatCount, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { Icon, type IconName } from "./icons.tsx";
import { lazyChunk, requireLazyChunk } from "./lazy-loader.ts";
import { drop, mayDrop } from "./row-drag.ts";

const ROLE_ORDER: (MailboxRole | "templates" | null)[] = [
  "inbox",
  "flagged",
  "important",
  "drafts",
  "templates",
  "scheduled",
  "sent",
  "archive",
  "all",
  "junk",
  "trash",
  null,
];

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

export interface FolderRow {
  mailbox: Mailbox;
  depth: number;
}

/** Folders in display order: those with a role first, then the rest by name, with parents before their children. */
export function folderRows(mailboxes: Mailbox[]): FolderRow[] {
  const rank = (mailbox: Mailbox) => ROLE_ORDER.indexOf(isTemplates(mailbox) ? "templates" : mailbox.role);
  const ids = new Set(mailboxes.map((mailbox) => mailbox.id));
  const within = new Map<Id | null, Mailbox[]>();
  for (const mailbox of mailboxes) {
    const parentId = mailbox.parentId && ids.has(mailbox.parentId) ? mailbox.parentId : null;
    const siblings = within.get(parentId);
    if (siblings) siblings.push(mailbox);
    else within.set(parentId, [mailbox]);
  }
  const rowsIn = (parentId: Id | null, depth: number): FolderRow[] =>
    (within.get(parentId) ?? [])
      .sort((a, b) => rank(a) - rank(b) || a.sortOrder - b.sortOrder || a.name.localeCompare(b.name))
      .flatMap((mailbox) => [{ mailbox, depth }, ...rowsIn(mailbox.id, depth + 1)]);
  return rowsIn(null, 0);
}

function Count({ mailbox }: { mailbox: Mailbox }) {
  // These show the total, because all of their mail is still to be sent.
  const count = mailbox.role === "drafts" || mailbox.role === "scheduled" ? mailbox.totalEmails : mailbox.unreadEmails;
  const isQuiet = mailbox.role === "trash" || mailbox.role === "sent" || mailbox.role === "archive";
  if (count === 0 || isQuiet) return null;
  return (
    <span class="count" title={t("unreadCount", { count: formatCount(count) })}>
      {formatCount(count)}
    </span>
  );
}

interface AccountProps {
  store: MailStore;
  onPick: () => void;
}

function FolderLink({ store, mailbox, depth, onPick }: FolderRow & AccountProps) {
  const app = useApp();
  const isCurrent = useComputed(() => {
    const { search, view } = app.route.value;
    return !search && view === "mail" && app.shown === store && app.mailbox.value?.id === mailbox.id;
  }).value;
  const account = store.isShared ? store.connection.accountId : null;
  const isDropTarget = useSignal(false);
  const allowDrop = (event: DragEvent) => {
    isDropTarget.value = mayDrop(app, event, store, mailbox);
    if (isDropTarget.value) event.preventDefault();
  };
  return (
    <a
      href={hashOf({ ...START, account, mailbox: mailbox.role ?? mailbox.id })}
      aria-current={isCurrent ? "page" : undefined}
      class={`${mailbox.unreadEmails > 0 ? "has-unread" : ""} ${isDropTarget.value ? "drop-target" : ""}`}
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
        {mailboxName(mailbox, store.mailboxes.value)}
      </span>
      {Object.keys(store.grants.value.get(mailbox.id) ?? {}).length > 0 && (
        <span class="shared-mark" role="img" aria-label={t("sharedFolder")} title={t("sharedFolder")}>
          <Icon name="shared" />
        </span>
      )}
      <Count mailbox={mailbox} />
    </a>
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

function SharedFolders({ store, onPick }: AccountProps) {
  const app = useApp();
  const isOpen = useSignal(app.shared.stores.value.length <= EXPANDED_ACCOUNTS_MAX || app.shown === store);
  const rows = folderRows(store.mailboxes.value);
  const name = store.connection.accountName;
  if (!rows[0]) return null;
  return (
    <details class="shared" open={isOpen.value} onToggle={(event) => (isOpen.value = event.currentTarget.open)}>
      <summary title={name}>
        <Icon name={isOpen.value ? "down" : "next"} />
        <span class="folder-name">{name}</span>
        {!isOpen.value && <Count mailbox={rows[0].mailbox} />}
      </summary>
      <ul aria-label={name}>
        {isOpen.value &&
          rows.map((folder) => (
            <li key={folder.mailbox.id}>
              <FolderLink {...folder} store={store} onPick={onPick} />
            </li>
          ))}
      </ul>
    </details>
  );
}

export function Folders({ onPick }: { onPick: () => void }) {
  const app = useApp();
  const rows = folderRows(app.store.mailboxes.value);
  // "Starred" follows the inbox and its subfolders.
  const second = rows.findIndex(({ depth }, row) => row > 0 && depth === 0);
  const beforeStarred = (second < 0 ? rows.length : second) - 1;
  return (
    <nav class="folders" aria-label={t("folders")}>
      <ul>
        {rows.map((folder, row) => (
          <Fragment key={folder.mailbox.id}>
            <li>
              <FolderLink {...folder} store={app.store} onPick={onPick} />
            </li>
            {row === beforeStarred && (
              <li>
                <StarredLink onPick={onPick} />
              </li>
            )}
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
      {app.shared.stores.value.map((store) => (
        <SharedFolders key={store} store={store} onPick={onPick} />
      ))}
    </nav>
  );
}
