/** The page "Recently deleted", which restores folders and single messages. */
import { useSignal } from "@preact/signals";
import { useRef } from "preact/hooks";
import { failureReason } from "../failure-reason.ts";
import type { Arguments } from "../jmap/connection.ts";
import type { Id } from "../jmap/types.ts";
import { displayName } from "../mail/addresses.ts";
import {
  countDeleted,
  type DeletedEmail,
  listDeleted,
  type Page,
  type RestoreCounts,
  restoreDeleted,
} from "../mail/deleted-mail.ts";
import { mailboxName } from "../mail/mailbox-name.ts";
import type { MailStore } from "../mail/store.ts";
import { compareNames, formatCount, mediumDate, shortDate, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { keptNote } from "./deleted-link.tsx";
import { IconButton } from "./icons.tsx";
import { useLoaded } from "./loaded.ts";
import { Group } from "./settings-group.tsx";

const OUTCOME_TEXTS = [
  ["restored", "restoredCount"],
  ["diverted", "restoreDiverted"],
  ["present", "restorePresent"],
  ["overQuota", "restoreOverQuota"],
  ["failed", "bulkRefused"],
] as const;

interface SectionProps {
  counts: Map<string, number>;
  isBusy: boolean;
  restore: (selections: Arguments[]) => void;
}

function outcomeText(counts: RestoreCounts): string {
  const told = OUTCOME_TEXTS.filter(([key]) => key === "restored" || counts[key] > 0);
  return told.map(([key, text]) => t(text, { count: counts[key] })).join(" ");
}

/** A folder's path, with its first level as the side bar names it. */
function shownPath(store: MailStore, path: string): string {
  const [top = "", ...rest] = path.split("/");
  const all = store.mailboxes.value;
  const mailbox = all.find(({ name, role, parentId }) =>
    top === "INBOX" ? role === "inbox" : !parentId && name === top,
  );
  return [mailbox ? mailboxName(mailbox, all) : top, ...rest].join("/");
}

function LoadFailure({ retry }: { retry: () => void }) {
  return (
    <p class="reminder warning" role="alert">
      <span>{t("loadFailed")}</span>
      <button type="button" onClick={retry}>
        {t("tryAgain")}
      </button>
    </p>
  );
}

function DeletedFolders({ counts, isBusy, restore }: SectionProps) {
  const { store } = useApp();
  const withSubfolders = useSignal(false);
  const paths = [...counts.keys()];
  const isNested = paths.some((path) => path.includes("/") && counts.has(path.slice(0, path.lastIndexOf("/"))));
  return (
    <Group title={t("folders")}>
      {isNested && (
        <label class="setting">
          {t("withSubfolders")}
          <input
            type="checkbox"
            checked={withSubfolders.value}
            onChange={(event) => (withSubfolders.value = event.currentTarget.checked)}
          />
        </label>
      )}
      <ul class="sessions">
        {[...counts].map(([folder, count]) => (
          <li key={folder}>
            <span>
              <bdi>{shownPath(store, folder)}</bdi> <span class="muted">({formatCount(count)})</span>
            </span>
            <button
              type="button"
              aria-label={`${t("restoreFolder")}: ${shownPath(store, folder)}`}
              disabled={isBusy}
              onClick={() => restore([{ folder, withSubfolders: withSubfolders.value }])}
            >
              {t("restoreFolder")}
            </button>
          </li>
        ))}
      </ul>
    </Group>
  );
}

function DeletedMessages({ counts, isBusy, restore }: SectionProps) {
  const { store, connection } = useApp();
  const query = useSignal<{ folder: string; shown?: Page<DeletedEmail> }>({ folder: "" });
  const selected = useSignal<Id[]>([]);
  const { folder, shown } = query.value;
  const loaded = useLoaded(query.value, () => listDeleted(connection, folder || null, shown));
  const page = loaded ?? shown;
  const toggle = (id: Id, isOn: boolean) => {
    selected.value = isOn ? [...selected.value, id] : selected.value.filter((other) => other !== id);
  };
  const restoreSelected = () => {
    const [ids, size] = [selected.value, connection.limits.maxObjectsInSet];
    restore(ids.flatMap((_, at) => (at % size === 0 ? [{ ids: ids.slice(at, at + size) }] : [])));
  };
  return (
    <Group title={t("messages")}>
      <select
        aria-label={t("folders")}
        value={folder}
        onChange={(event) => {
          query.value = { folder: event.currentTarget.value };
          selected.value = [];
        }}
      >
        <option value="">{t("searchAllFolders")}</option>
        {[...counts.keys()].map((path) => (
          <option key={path} value={path}>
            {shownPath(store, path)}
          </option>
        ))}
      </select>
      <ul class="sessions">
        {page?.list.map(({ id, folder, from, subject, receivedAt, deletedAt }) => (
          <li key={id}>
            <label>
              <input
                type="checkbox"
                checked={selected.value.includes(id)}
                onChange={(event) => toggle(id, event.currentTarget.checked)}
              />
              <span>
                <bdi>{from[0] ? displayName(from[0]) : t("noSender")}</bdi> · <bdi>{subject || t("noSubject")}</bdi>
                <br />
                <span class="muted">
                  {shortDate(receivedAt)} · <bdi>{shownPath(store, folder)}</bdi> ·{" "}
                  {t("deletedOn", { date: mediumDate(deletedAt) })}
                </span>
              </span>
            </label>
          </li>
        ))}
      </ul>
      {loaded === null && <LoadFailure retry={() => (query.value = { ...query.value })} />}
      <p class="buttons">
        <button
          type="button"
          class="primary"
          disabled={isBusy || selected.value.length === 0}
          onClick={restoreSelected}
        >
          {t("restore")}
        </button>
        {page?.cursor && (
          <button type="button" onClick={() => (query.value = { folder, shown: page })}>
            {t("more")}
          </button>
        )}
      </p>
    </Group>
  );
}

export function DeletedView() {
  const app = useApp();
  const version = useSignal(0);
  const isBusy = useSignal(false);
  const outcome = useSignal("");
  const status = useRef<HTMLParagraphElement>(null);
  const counts = useLoaded(version.value, async () => {
    const found = await countDeleted(app.connection);
    return new Map([...found].sort(([a], [b]) => compareNames(a, b)));
  });
  async function restore(selections: Arguments[]) {
    isBusy.value = true;
    outcome.value = t("bulkRunning");
    // The pressed button is about to go.
    status.current?.focus();
    let done = "";
    try {
      const sums = await restoreDeleted(app.connection, selections, (sums) => {
        done = outcomeText(sums);
        outcome.value = `${t("bulkRunning")} ${done}`;
      });
      outcome.value = outcomeText(sums);
    } catch (error) {
      outcome.value = `${done} ${t("refused", { reason: failureReason(error) })}`;
    }
    isBusy.value = false;
    version.value++;
    app.sync().catch(() => {});
  }
  const section = counts && counts.size > 0 && { counts, isBusy: isBusy.value, restore };
  return (
    <main class="settings deleted">
      <header>
        <IconButton icon="back" label={t("back")} onClick={() => app.openMailbox("inbox")} />
        <h1>{t("recentlyDeleted")}</h1>
      </header>
      <p class="muted">{keptNote(app.store)}</p>
      <p role="status" tabIndex={-1} ref={status}>
        {outcome.value}
      </p>
      {counts === undefined && <p class="muted">{t("loadingPart")}</p>}
      {counts === null && <LoadFailure retry={() => version.value++} />}
      {counts?.size === 0 && <p>{t("nothingDeleted")}</p>}
      {section && <DeletedFolders {...section} />}
      {section && <DeletedMessages {...section} />}
    </main>
  );
}
