/** Status line, shown in every view while the server is not responding. */
import { useSignal, useSignalEffect } from "@preact/signals";
import { unansweredSince } from "../jmap/http.ts";
import { t } from "../texts/index.ts";

/** Shorter waits are not shown. */
const SILENT_WAIT_MS = 2_000;

export function WaitingLine() {
  const isLong = useSignal(false);
  useSignalEffect(() => {
    const since = unansweredSince.value;
    if (since === null) {
      isLong.value = false;
      return;
    }
    const timer = setTimeout(() => (isLong.value = true), since + SILENT_WAIT_MS - Date.now());
    return () => clearTimeout(timer);
  });
  return (
    <p class="waiting" role="status">
      {isLong.value && t("waiting")}
    </p>
  );
}
