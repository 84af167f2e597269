/** Sign-in form. Its fields have the names that browsers and password managers expect. */

import { useSignal } from "@preact/signals";
import { useRef } from "preact/hooks";
import icon from "../icon.svg";
import { endRetries, fetchReply } from "../jmap/http.ts";
import { settings } from "../mail/settings.ts";
import { finishSignOut, signOut } from "../session/sign-out.ts";
import type { Texts } from "../texts/en.ts";
import { t } from "../texts/index.ts";
import { takeFocus } from "./focus.ts";
import { startSignOn, useSignOnOffer } from "./single-sign-on.ts";

type Refusal = { type: "credentials" | "codeRequired" | "wait" | "homeElsewhere"; retryAfter?: number };

/** The server delays responses to wrong passwords, and may wait 50 s for LDAP. */
const ANSWER_TIMEOUT_MS = 60_000;

/** Time for retries, which outlasts a failover. Later, the user may have left the computer. */
const RETRY_MS_MAX = 20_000;

/** Waits for the previous session's end. Returns a signal that aborts when the time for retries is over. */
function beginSignIn(): Promise<AbortSignal> {
  const timeout = new AbortController();
  return new Promise((resolve, reject) => {
    setTimeout(() => {
      timeout.abort();
      reject(timeout.signal.reason);
    }, RETRY_MS_MAX);
    finishSignOut().then(() => resolve(timeout.signal), reject);
  });
}

async function signIn(form: FormData, staySignedIn: boolean): Promise<Refusal | null> {
  const stop = await beginSignIn();
  const headers = { "Content-Type": "application/json" };
  const body = JSON.stringify({ ...Object.fromEntries(form), staySignedIn });
  const response = await fetchReply(
    "/auth/login",
    { method: "POST", headers, body },
    { timeoutMs: ANSWER_TIMEOUT_MS, isSlow: true },
    stop,
  );
  if (response.ok) return null;
  const refusal = await response.json().catch(() => null);
  if (refusal?.type === undefined) throw new Error(`${response.status}`);
  return refusal;
}

interface Props {
  /** Text about the session that has ended. */
  note: keyof Texts | undefined;
  /** Text for a failed single sign-on. */
  failure: keyof Texts | undefined;
  onSignedIn: () => void;
}

export function SignIn({ note, failure, onSignedIn }: Props) {
  const message = useSignal(failure ? t(failure) : "");
  const offer = useSignOnOffer();
  const needsCode = useSignal(false);
  const stays = useSignal(settings.value.keepsMail || settings.value.hasWebPush);
  const isBusy = useSignal(false);
  const password = useRef<HTMLInputElement>(null);
  const opening = useRef<ReturnType<typeof setTimeout>>(undefined);

  function giveUp() {
    if (password.current) password.current.value = "";
    needsCode.value = false;
    message.value = t("signInUnanswered");
  }

  /** An outage can also begin just after the password was accepted. */
  function signOutUnlessOpen() {
    if (!password.current) return;
    endRetries();
    signOut("idle");
    void finishSignOut();
    giveUp();
  }

  async function submit(event: SubmitEvent) {
    event.preventDefault();
    const form = new FormData(event.currentTarget as HTMLFormElement);
    const hadCode = needsCode.value;
    clearTimeout(opening.current);
    isBusy.value = true;
    message.value = "";
    try {
      const refusal = await signIn(form, stays.value);
      if (!refusal) {
        opening.current = setTimeout(signOutUnlessOpen, RETRY_MS_MAX);
        return onSignedIn();
      }
      if (refusal.type === "codeRequired") {
        needsCode.value = true;
        message.value = hadCode ? t("wrongCode") : "";
      } else if (refusal.type === "wait") message.value = t("waitBeforeSignIn", { seconds: refusal.retryAfter ?? 60 });
      else if (refusal.type === "homeElsewhere") message.value = t("homeElsewhere");
      else message.value = t("wrongCredentials");
    } catch {
      giveUp();
    } finally {
      isBusy.value = false;
    }
  }

  return (
    <main class="sign-in">
      <form onSubmit={submit}>
        <img src={icon} width="48" height="48" alt="" />
        <h1>Mailrook</h1>
        {note && <p>{t(note)}</p>}
        <label>
          {t("address")}
          <input name="username" type="email" autocomplete="username" required ref={takeFocus} dir="ltr" />
        </label>
        <label>
          {t("password")}
          <input name="password" type="password" autocomplete="current-password" required ref={password} dir="ltr" />
        </label>
        {needsCode.value && (
          <label>
            {t("code")}
            <input name="code" autocapitalize="none" autocomplete="one-time-code" required ref={takeFocus} dir="ltr" />
          </label>
        )}
        <label class="stay">
          <input
            type="checkbox"
            checked={stays.value}
            onChange={(event) => (stays.value = event.currentTarget.checked)}
          />
          {t("staySignedIn")}
        </label>
        <p class="form-message" role="alert">
          {message.value}
        </p>
        <button type="submit" class="primary" disabled={isBusy.value}>
          {t("signIn")}
        </button>
        {offer && (
          <>
            <p class="divider">{t("or")}</p>
            <button
              type="button"
              onClick={() =>
                beginSignIn().then(() => startSignOn(stays.value ? offer.url : `${offer.url}?temporary`), giveUp)
              }
            >
              {t("signInWith", { name: offer.name })}
            </button>
          </>
        )}
      </form>
    </main>
  );
}
