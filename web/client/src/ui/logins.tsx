/** The account's security settings: password, second factor, app passwords, signed-in browsers. */

import { type Signal, useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { renderSVG } from "uqr";
import { RequestRefused } from "../jmap/http.ts";
import { isTemporary } from "../session/lifetime.ts";
import { signOut } from "../session/sign-out.ts";
import { mediumDate, t } from "../texts/index.ts";
import {
  type AppPassword,
  type BrowserSession,
  changeAuth,
  type LoginFacts,
  readAuth,
  type SecondFactor,
} from "./auth.ts";
import { useApp } from "./context.ts";
import { describeDevice } from "./device.ts";
import { Group } from "./settings-group.tsx";
import { startSignOn, useSignOnOffer } from "./single-sign-on.ts";

/**
 * Loads a resource under `/auth/`, and provides a function that changes and then reloads it. `onProofNeeded` is called
 * if the sign-in is too old for a change.
 */
function useAuth<T>(path: string, initial: T, onProofNeeded?: () => void) {
  const app = useApp();
  const value: Signal<T> = useSignal(initial);
  async function load() {
    value.value = await readAuth<T>(path);
  }
  useEffect(() => {
    load().catch(() => {});
  }, []);
  async function change<R>(method: "POST" | "DELETE", place: string, body: object | null = null): Promise<R | null> {
    try {
      const answer = await changeAuth<R>(method, place, body);
      await load();
      return answer;
    } catch (error) {
      if (onProofNeeded && error instanceof RequestRefused && error.type === "passwordRequired") onProofNeeded();
      else app.reportFailure(error);
      return null;
    }
  }
  return { value: value.value, change, load };
}

function valuesOf(event: SubmitEvent): Record<string, string> {
  event.preventDefault();
  const form = event.currentTarget as HTMLFormElement;
  const values = Object.fromEntries(new FormData(form)) as Record<string, string>;
  form.reset();
  return values;
}

/** The server requires the current password before it changes any sign-in method. */
function PasswordField() {
  return (
    <label>
      {t("currentPassword")}
      <input name="password" type="password" autocomplete="current-password" required />
    </label>
  );
}

/** After single sign-on, a new sign-in at the provider takes the place of the password. */
function ConfirmAtProvider() {
  const offer = useSignOnOffer();
  if (!offer) return null;
  return (
    <>
      <p role="status">{t("confirmHint")}</p>
      <p class="buttons">
        <button type="button" onClick={() => startSignOn(`${offer.url}?confirm${isTemporary ? "&temporary" : ""}`)}>
          {t("confirmWith", { name: offer.name })}
        </button>
      </p>
    </>
  );
}

function Password() {
  const app = useApp();
  async function save(event: SubmitEvent) {
    try {
      await changeAuth("POST", "password", valuesOf(event));
      app.notify(t("passwordChanged"));
    } catch (error) {
      app.reportFailure(error);
    }
  }
  return (
    <Group title={t("password")}>
      <form class="identity" onSubmit={(event) => void save(event)}>
        <input type="text" autocomplete="username" value={app.connection.session.username} readOnly hidden />
        <PasswordField />
        <label>
          {t("newPassword")}
          <input name="newPassword" type="password" autocomplete="new-password" required minLength={8} />
        </label>
        <button type="submit">{t("changePassword")}</button>
      </form>
    </Group>
  );
}

/** Secrets that the server reveals only once. */
function Secrets({ text, hint }: { text: string; hint: string }) {
  return (
    <div class="secrets">
      <p>{hint}</p>
      <pre dir="ltr">{text}</pre>
    </div>
  );
}

function CodeField() {
  return (
    <label>
      {t("code")}
      <input name="code" inputmode="numeric" autocomplete="one-time-code" required dir="ltr" />
    </label>
  );
}

function SecondFactorSettings() {
  const { value, change } = useAuth<SecondFactor>("second-factor", { enabled: false, recoveryCodesLeft: 0 });
  const offer = useSignal<{ key: string; uri: string } | null>(null);
  const recoveryCodes = useSignal<string[]>([]);
  async function turnOn(event: SubmitEvent) {
    const body = { key: offer.value?.key, ...valuesOf(event) };
    const answer = await change<{ recoveryCodes: string[] }>("POST", "second-factor", body);
    if (!answer) return;
    offer.value = null;
    recoveryCodes.value = answer.recoveryCodes;
  }
  return (
    <Group title={t("secondFactor")}>
      {recoveryCodes.value.length > 0 && <Secrets text={recoveryCodes.value.join("\n")} hint={t("recoveryCodes")} />}
      {value.enabled ? (
        <form class="identity" onSubmit={(event) => void change("DELETE", "second-factor", valuesOf(event))}>
          <p>{t("secondFactorOn", { count: value.recoveryCodesLeft })}</p>
          <CodeField />
          <button type="submit">{t("turnOff")}</button>
        </form>
      ) : offer.value ? (
        <form class="identity" onSubmit={(event) => void turnOn(event)}>
          <p>{t("scanKey")}</p>
          <img class="qr" alt="" src={`data:image/svg+xml,${encodeURIComponent(renderSVG(offer.value.uri))}`} />
          <code dir="ltr">{offer.value.key}</code>
          <CodeField />
          <PasswordField />
          <button type="submit" class="primary">
            {t("turnOn")}
          </button>
        </form>
      ) : (
        <>
          <p class="muted">{t("secondFactorHint")}</p>
          <p class="buttons">
            <button
              type="button"
              onClick={async () => {
                offer.value = await change<{ key: string; uri: string }>("POST", "second-factor/key");
              }}
            >
              {t("setUp")}
            </button>
          </p>
        </>
      )}
    </Group>
  );
}

function AppPasswords({ login, onProofNeeded }: { login: LoginFacts; onProofNeeded: () => void }) {
  const { value, change } = useAuth<AppPassword[]>("app-passwords", [], onProofNeeded);
  const added = useSignal<string | null>(null);
  async function add(event: SubmitEvent) {
    const answer = await change<{ password: string }>("POST", "app-passwords", valuesOf(event));
    added.value = answer?.password ?? null;
  }
  return (
    <Group title={t("appPasswords")}>
      <p class="muted">{t("appPasswordsHint")}</p>
      {added.value && <Secrets text={added.value} hint={t("shownOnce")} />}
      <ul class="sessions">
        {value.map(({ name, created, lastUse }) => (
          <li key={name}>
            <span>
              <span dir="auto">{name}</span>
              <br />
              <span class="muted">
                {lastUse
                  ? t("lastUsed", { date: mediumDate(lastUse.at) })
                  : t("neverUsed", { date: mediumDate(created) })}
              </span>
            </span>
            <button
              type="button"
              onClick={() => {
                added.value = null;
                void change("DELETE", `app-passwords/${encodeURIComponent(name)}`);
              }}
            >
              {t("remove")}
            </button>
          </li>
        ))}
      </ul>
      {login.isSingleSignOn && !login.isRecent ? (
        <ConfirmAtProvider />
      ) : (
        <form class="identity" onSubmit={(event) => void add(event)}>
          <label>
            {t("deviceName")}
            <input name="name" required maxLength={60} />
          </label>
          {!login.isSingleSignOn && <PasswordField />}
          <button type="submit">{t("add")}</button>
        </form>
      )}
    </Group>
  );
}

function Sessions() {
  const { value, change } = useAuth<BrowserSession[]>("sessions", []);
  return (
    <Group title={t("sessions")}>
      <ul class="sessions">
        {value.map((session) => (
          <li key={session.id}>
            <span>
              {describeDevice(session.device)} {session.current && <em>({t("thisSession")})</em>}
              <br />
              <span class="muted">
                {session.address} · {t("lastUsed", { date: mediumDate(session.lastUsed) })}
              </span>
            </span>
            {!session.current && (
              <button type="button" onClick={() => void change("DELETE", `sessions/${encodeURIComponent(session.id)}`)}>
                {t("endSession")}
              </button>
            )}
          </li>
        ))}
      </ul>
      <p class="buttons">
        <button type="button" onClick={() => signOut()}>
          {t("signOut")}
        </button>
        {value.length > 1 && (
          <button type="button" onClick={() => void change("DELETE", "sessions/all")}>
            {t("endOtherSessions")}
          </button>
        )}
      </p>
    </Group>
  );
}

const PASSWORD_LOGIN: LoginFacts = { hasPassword: true, isSynced: false, isSingleSignOn: false, isRecent: false };

export function Logins() {
  const { value: login, load } = useAuth("login", PASSWORD_LOGIN);
  return (
    <>
      {login.hasPassword && !login.isSynced && <Password />}
      {login.isSynced && (
        <Group title={t("password")}>
          <p class="muted">{t("passwordElsewhere")}</p>
        </Group>
      )}
      {login.hasPassword && <SecondFactorSettings />}
      <AppPasswords login={login} onProofNeeded={() => void load().catch(() => {})} />
      <Sessions />
    </>
  );
}
