/** Settings page: browser settings, account settings, and signed-in browsers. */

import { useSignal } from "@preact/signals";
import { changeSettings, type Settings, settings } from "../mail/settings.ts";
import { canHandleMailto, offerToHandleMailto } from "../mailto-handler.ts";
import { turnOffWebPush } from "../offline/web-push.ts";
import { t } from "../texts/index.ts";
import { LANGUAGES, languageName } from "../texts/languages.ts";
import { CompactSetting } from "./compact-setting.tsx";
import { useApp } from "./context.ts";
import { DisplayNameForm } from "./display-name-form.tsx";
import { FormatsSetting } from "./formats.tsx";
import { IconButton } from "./icons.tsx";
import { IdentityForm } from "./identity-form.tsx";
import { LabelSettings } from "./label-settings.tsx";
import { Logins } from "./logins.tsx";
import { QuotaUse } from "./quota.tsx";
import { ImageSenders } from "./remote-images-line.tsx";
import { Group } from "./settings-group.tsx";
import { mayChangeLasting } from "./stay-signed-in.ts";
import { WebPushSetting } from "./web-push-setting.tsx";

function Appearance() {
  const app = useApp();
  const { language, theme, isByThread } = settings.value;
  return (
    <Group title={t("appearance")}>
      <label class="setting">
        <span>{t("language")}</span>
        <select
          value={language ?? ""}
          onChange={(event) => changeSettings({ language: event.currentTarget.value || null })}
        >
          <option value="">{t("themeAuto")}</option>
          {LANGUAGES.map((tag) => (
            <option key={tag} value={tag} lang={tag}>
              {languageName(tag)}
            </option>
          ))}
        </select>
      </label>
      <FormatsSetting />
      <label class="setting">
        <span>{t("theme")}</span>
        <select
          value={theme}
          onChange={(event) => changeSettings({ theme: event.currentTarget.value as Settings["theme"] })}
        >
          <option value="auto">{t("themeAuto")}</option>
          <option value="light">{t("themeLight")}</option>
          <option value="dark">{t("themeDark")}</option>
        </select>
      </label>
      <CompactSetting />
      <label class="setting">
        <span>{t("shortcuts")}</span>
        <input
          type="checkbox"
          checked={settings.value.hasShortcuts}
          onChange={(event) => changeSettings({ hasShortcuts: event.currentTarget.checked })}
        />
      </label>
      <label class="setting">
        <span>{t("conversations")}</span>
        <input
          type="checkbox"
          checked={isByThread}
          onChange={(event) => changeSettings({ isByThread: event.currentTarget.checked })}
        />
      </label>
      <label class="setting">
        <span>{t("keepsMail")}</span>
        <input
          type="checkbox"
          checked={settings.value.keepsMail}
          onChange={async ({ currentTarget: box }) =>
            (await mayChangeLasting(app, box)) && changeSettings({ keepsMail: box.checked })
          }
        />
      </label>
      <Notifications />
      <WebPushSetting />
      {canHandleMailto && (
        <div class="setting">
          <span>{t("mailtoHint")}</span>
          <button type="button" onClick={offerToHandleMailto}>
            {t("mailtoHandle")}
          </button>
        </div>
      )}
    </Group>
  );
}

function Notifications() {
  const app = useApp();
  const isBlocked = useSignal(false);
  async function change(isWanted: boolean) {
    const permission = isWanted ? await Notification.requestPermission() : "default";
    isBlocked.value = isWanted && permission !== "granted";
    changeSettings({ hasNotifications: permission === "granted" });
    if (!isWanted && settings.value.hasWebPush) turnOffWebPush(app.connection).catch(() => {});
  }
  return (
    <>
      <label class="setting">
        <span>{t("notifications")}</span>
        <input
          type="checkbox"
          checked={settings.value.hasNotifications}
          onChange={(event) => void change(event.currentTarget.checked)}
        />
      </label>
      {isBlocked.value && <p class="warning">{t("notificationsBlocked")}</p>}
    </>
  );
}

export function SettingsView() {
  const app = useApp();
  return (
    <main class="settings">
      <header>
        <IconButton icon="back" label={t("back")} onClick={() => app.openMailbox("inbox")} />
        <h1>{t("settings")}</h1>
      </header>
      <Appearance />
      <LabelSettings />
      <ImageSenders />
      <DisplayNameForm />
      {app.identities.value.length > 0 && (
        <Group title={t("identities")}>
          {app.identities.value.map((identity) => (
            <IdentityForm key={identity.id} identity={identity} />
          ))}
        </Group>
      )}
      <QuotaUse />
      <Logins />
    </main>
  );
}
