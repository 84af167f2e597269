/** Setting for notifications while no tab is open. */

import { signal, useSignal } from "@preact/signals";
import { settings } from "../mail/settings.ts";
import { canUseWebPush, turnOffWebPush, turnOnWebPush } from "../offline/web-push.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { mayChangeLasting } from "./stay-signed-in.ts";

/** True while a test message is awaited, which goes on if the user leaves the settings. */
const isTesting = signal(false);

export function WebPushSetting() {
  const app = useApp();
  const hasFailed = useSignal(false);
  if (!settings.value.hasNotifications || !canUseWebPush(app.connection)) return null;
  async function change(isWanted: boolean) {
    hasFailed.value = false;
    if (!isWanted) return turnOffWebPush(app.connection).catch((error) => app.reportFailure(error));
    isTesting.value = true;
    hasFailed.value = !(await turnOnWebPush(app.connection));
    isTesting.value = false;
  }
  return (
    <>
      <label class="setting">
        <span>{t("webPush")}</span>
        <input
          type="checkbox"
          checked={settings.value.hasWebPush || isTesting.value}
          aria-disabled={isTesting.value}
          onClick={(event) => isTesting.value && event.preventDefault()}
          onChange={async ({ currentTarget: box }) => (await mayChangeLasting(app, box)) && change(box.checked)}
        />
      </label>
      <div role="status">
        {isTesting.value && <p class="muted">{t("webPushTesting")}</p>}
        {hasFailed.value && <p class="warning">{t("webPushFailed")}</p>}
      </div>
    </>
  );
}
