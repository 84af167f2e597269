/** The account's quotas (RFC 9425): their usage in Settings, and a warning above the list while one is nearly used up. */
import { useSignal } from "@preact/signals";
import { Fragment } from "preact";
import { useEffect } from "preact/hooks";
import type { GetResponse, Quota } from "../jmap/types.ts";
import { formatSize, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { Group } from "./settings-group.tsx";

/** The thresholds of `mailrook doctor`. Mail is deferred before the last byte is used. */
const NEARLY_FULL = 0.95;
const FULL = 0.99;

/** A change of the limit is not pushed. */
const POLL_MS = 60_000;

/** Follows the quotas. Mail that comes or goes changes the state of the mailboxes. */
function useQuotas(): Quota[] {
  const { connection, store } = useApp();
  const quotas = useSignal<Quota[]>([]);
  store.mailboxes.value;
  useEffect(() => {
    if (!connection.supports("quota")) return;
    const stopped = new AbortController();
    const load = async () => {
      const call = connection.separateBatch().call<GetResponse<Quota>>("Quota/get", { ids: null });
      const response = await call.result.catch(() => null);
      if (response && !stopped.signal.aborted) quotas.value = response.list;
      clearTimeout(timer);
      if (!stopped.signal.aborted) timer = setTimeout(load, POLL_MS);
    };
    let timer = setTimeout(load);
    addEventListener("focus", load, { signal: stopped.signal });
    return () => {
      stopped.abort();
      clearTimeout(timer);
    };
  }, [store.mailboxState]);
  return quotas.value;
}

function usageOf({ resourceType, used, hardLimit }: Quota): string {
  if (resourceType === "count") return t("quotaMessages", { used, limit: hardLimit });
  return t("quotaUsed", { used: formatSize(used), limit: formatSize(hardLimit) });
}

const shareOf = ({ used, hardLimit }: Quota) => (hardLimit > 0 ? used / hardLimit : 1);

export function QuotaUse() {
  const quotas = useQuotas();
  if (quotas.length === 0) return null;
  return (
    <Group title={t("quota")}>
      {quotas.map((quota) => (
        <Fragment key={quota.id}>
          <p>{usageOf(quota)}</p>
          <progress value={quota.used} max={quota.hardLimit} aria-label={t("quota")} />
        </Fragment>
      ))}
    </Group>
  );
}

export function QuotaWarning() {
  const { store, commands } = useApp();
  const [fullest] = useQuotas().toSorted((a, b) => shareOf(b) - shareOf(a));
  const trash = store.mailboxByRole("trash");
  if (!fullest || shareOf(fullest) < NEARLY_FULL) return null;
  const empty = () => trash && commands.emptyMailbox(trash, t("emptyTrashConfirm", { count: trash.totalEmails }));
  return (
    <p class="reminder warning quota-warning">
      <span>{t(shareOf(fullest) < FULL ? "quotaNearlyFull" : "quotaFull", { usage: usageOf(fullest) })}</span>
      <button type="button" disabled={!trash?.totalEmails} onClick={empty}>
        {t("emptyTrash")}
      </button>
    </p>
  );
}
