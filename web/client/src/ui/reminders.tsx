/** Lines above the message list, for what acts on mail unseen and is easy to forget. */
import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { firstDay, lastDay, type VacationStatus, vacationStatus } from "../mail/vacation.ts";
import { formatDay, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { lazyChunk } from "./lazy-loader.ts";

/** Interval for checking whether the out-of-office period has begun or ended. */
const CLOCK_TICK_MS = 60_000;

/** Describes the stored out-of-office setting; null if it is off. */
export function useVacationText(): { status: VacationStatus; text: string } | null {
  const vacation = useApp().filters.vacation.value;
  const ticks = useSignal(0);
  useEffect(() => {
    const timer = setInterval(() => (ticks.value += 1), CLOCK_TICK_MS);
    return () => clearInterval(timer);
  }, []);
  if (!vacation?.isEnabled) return null;
  ticks.value;
  const status = vacationStatus(vacation, Date.now());
  const { fromDate, toDate } = vacation;
  if (status === "scheduled" && fromDate) {
    return { status, text: t("vacationScheduled", { date: formatDay(firstDay(fromDate)) }) };
  }
  if (!toDate) return { status, text: t("vacationOn") };
  const date = formatDay(lastDay(toDate));
  return { status, text: t(status === "ended" ? "vacationEnded" : "vacationOnUntil", { date }) };
}

/** Says which forwarding targets are blocked or removed; null if none. The server then keeps every message. */
export function useBlockedForwardingText(): string | null {
  const { forwarding, blockedTargets } = useApp().filters;
  const removed = forwarding.value?.removedTargets ?? [];
  if (removed.length > 0) return t("forwardingRemoved", { addresses: removed.join(", ") });
  const blocked = forwarding.value?.targets.filter((address) => blockedTargets.value.has(address)) ?? [];
  return blocked.length > 0 ? t("forwardingBlocked", { addresses: blocked.join(", ") }) : null;
}

export function Reminders() {
  const role = useApp().mailbox.value?.role;
  // All of these are about the user's own account.
  if (useApp().shown.isShared) return null;
  const ScheduledLine = ["sent", "drafts", "scheduled"].includes(role ?? "") && lazyChunk.value?.ScheduledLine;
  return (
    <>
      <FilterReminders />
      {ScheduledLine && <ScheduledLine />}
    </>
  );
}

function FilterReminders() {
  const app = useApp();
  const { filters } = app;
  const vacation = useVacationText();
  const forwarding = filters.forwarding.value;
  const blocked = useBlockedForwardingText();
  const review = (
    <button type="button" onClick={() => app.go({ view: "filters" })}>
      {t("review")}
    </button>
  );
  function turnOff() {
    filters.update("VacationResponse", { isEnabled: false }).then(
      () => app.notify(t("vacationOff")),
      (error) => app.reportFailure(error),
    );
  }
  return (
    <div class="reminders" aria-live="polite">
      {lazyChunk.value && <lazyChunk.value.QuotaWarning />}
      {vacation?.status === "on" && (
        <p class="reminder">
          <span>{vacation.text}</span>
          <button type="button" onClick={turnOff}>
            {t("turnOff")}
          </button>
        </p>
      )}
      {blocked && (
        <p class="reminder warning">
          <span>{blocked}</span>
          {review}
        </p>
      )}
      {!blocked && forwarding && forwarding.targets.length > 0 && !forwarding.keepCopy && (
        <p class="reminder">
          <span>{t("forwardedWithoutCopy", { addresses: forwarding.targets.join(", ") })}</span>
          {review}
        </p>
      )}
      {filters.filesSpam.value && (
        <p class="reminder warning">
          <span>{t("rulesFileSpam")}</span>
          {review}
        </p>
      )}
      {filters.needsAttention.value && (
        <p class="reminder warning">
          <span>{t("rulesNeedAttention")}</span>
          {review}
        </p>
      )}
    </div>
  );
}
