/** Folder list with message counts. */
import { useSignal } from "@preact/signals";
import { newId } from "../jmap/outbox.ts";
import type { Id, Mailbox, MailboxRole, SetResponse } from "../jmap/types.ts";
import { formatCount, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { takeFocus } from "./focus.ts";
import { Icon, IconButton, type IconName } from "./icons.tsx";

const ROLE_ORDER: (MailboxRole | null)[] = [
  "inbox",
  "flagged",
  "important",
  "drafts",
  "sent",
  "archive",
  "all",
  "junk",
  "trash",
];

const NAMED_ROLES = ["inbox", "archive", "drafts", "sent", "junk", "trash"] as const;

export function mailboxName({ name, role }: Mailbox): string {
  const named = NAMED_ROLES.find((known) => known === role);
  return named ? t(named) : name;
}

export function mailboxIcon({ role }: Mailbox): IconName {
  return role ?? "folder";
}

export interface FolderRow {
  mailbox: Mailbox;
  depth: number;
}

/** Folders in display order: those with a role first, then the rest by name, with parents before their children. */
export function folderRows(mailboxes: Mailbox[]): FolderRow[] {
  const rank = ({ role }: Mailbox) => (role === null ? ROLE_ORDER.length : ROLE_ORDER.indexOf(role));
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
  // Drafts shows the total, because every draft is still to be sent.
  const count = mailbox.role === "drafts" ? mailbox.totalEmails : mailbox.unreadEmails;
  const isQuiet = mailbox.role === "trash" || mailbox.role === "sent" || mailbox.role === "archive";
  if (count === 0 || isQuiet) return null;
  return (
    <span class="count" title={t("unreadCount", { count: formatCount(count) })}>
      {formatCount(count)}
    </span>
  );
}

export function Folders({ onPick }: { onPick: () => void }) {
  const app = useApp();
  const isNaming = useSignal(false);
  const { search, view } = app.route.value;
  const current = search || view !== "mail" ? undefined : app.mailbox.value;

  async function create(event: SubmitEvent) {
    event.preventDefault();
    const name = String(new FormData(event.currentTarget as HTMLFormElement).get("name")).trim();
    isNaming.value = false;
    if (!name) return;
    const creationId = newId();
    const create = { [creationId]: { name, parentId: null } };
    const response = await app.connection.call<SetResponse<Mailbox>>("Mailbox/set", { create });
    const refusal = response.notCreated?.[creationId];
    if (refusal) app.reportFailure(new Error(refusal.description ?? refusal.type));
    await app.store.refreshMailboxes();
  }

  return (
    <nav class="folders" aria-label={t("folders")}>
      <ul>
        {folderRows(app.store.mailboxes.value).map(({ mailbox, depth }) => (
          <li key={mailbox.id}>
            <a
              href={`#/${mailbox.role ?? mailbox.id}`}
              aria-current={mailbox.id === current?.id ? "page" : undefined}
              class={mailbox.unreadEmails > 0 ? "has-unread" : ""}
              style={{ paddingInlineStart: `${0.75 + depth}rem` }}
              onClick={(event) => {
                event.preventDefault();
                app.openMailbox(mailbox.role ?? mailbox.id);
                onPick();
              }}
            >
              <Icon name={mailboxIcon(mailbox)} />
              <span class="folder-name" dir="auto">
                {mailboxName(mailbox)}
              </span>
              <Count mailbox={mailbox} />
            </a>
          </li>
        ))}
      </ul>
      {isNaming.value ? (
        <form class="folder-form" onSubmit={create}>
          <input
            name="name"
            aria-label={t("folderName")}
            placeholder={t("folderName")}
            ref={takeFocus}
            maxLength={200}
          />
          <IconButton icon="close" label={t("cancel")} onClick={() => (isNaming.value = false)} />
        </form>
      ) : (
        <button type="button" class="quiet folder-new" onClick={() => (isNaming.value = true)}>
          <Icon name="plus" />
          {t("newFolder")}
        </button>
      )}
    </nav>
  );
}
