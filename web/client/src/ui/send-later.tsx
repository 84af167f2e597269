/** Dialog that asks when to send a message. */

import { useSignal } from "@preact/signals";
import { localDate } from "../mail/drafts.ts";
import { presetTimes } from "../mail/scheduled.ts";
import { mediumDate, t } from "../texts/index.ts";
import { ComposerDialog } from "./composer-dialog.tsx";
import { TypedDate } from "./formats.tsx";

interface SendLaterProps {
  delayMsMax: number;
  onPick: (time: Date) => void;
  onClose: () => void;
}

const HOUR_MS = 3_600_000;

/** Value of a `datetime-local` field. */
const fieldValue = (ms: number) => localDate(new Date(ms)).slice(0, 16);

export function SendLater({ delayMsMax, onPick, onClose }: SendLaterProps) {
  const typed = useSignal(`${fieldValue(Date.now() + HOUR_MS).slice(0, -2)}00`);
  const isWrong = useSignal(false);
  const latest = Date.now() + delayMsMax;

  function pick(time: Date) {
    const delay = time.getTime() - Date.now();
    isWrong.value = !(delay > 0 && delay <= delayMsMax);
    if (!isWrong.value) onPick(time);
  }

  return (
    <ComposerDialog title={t("sendLater")} onClose={onClose} onSubmit={() => pick(new Date(typed.value))}>
      <div class="presets">
        {presetTimes(new Date(), delayMsMax).map(([name, time]) => (
          <button key={name} type="button" onClick={() => pick(time)}>
            {t(name)} <span class="muted">{mediumDate(time.toISOString())}</span>
          </button>
        ))}
      </div>
      <label>
        {t("dateAndTime")}
        <input
          type="datetime-local"
          min={fieldValue(Date.now())}
          max={fieldValue(latest)}
          defaultValue={typed.peek()}
          onInput={(event) => (typed.value = event.currentTarget.value)}
        />
        <TypedDate value={typed.value} />
      </label>
      {isWrong.value && (
        <p class="warning" role="alert">
          {t("scheduleRange", { date: mediumDate(new Date(latest).toISOString()) })}
        </p>
      )}
      <div class="buttons">
        <button type="submit" class="primary">
          {t("schedule")}
        </button>
      </div>
    </ComposerDialog>
  );
}
