/** Leaving a mailing list: by one click where the list offers it (RFC 8058), and else by its link. */
import { useSignal } from "@preact/signals";
import { useLayoutEffect, useMemo, useRef } from "preact/hooks";
import { fetchAnswer, SignedOut } from "../jmap/http.ts";
import type { Email } from "../jmap/types.ts";
import { offersOneClick, unsubscribeLink } from "../mail/header-fields.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { MessageLink } from "./plain-text-view.tsx";

/** Longer than the server waits for the list's DNS and web servers together. */
const TIMEOUT_MS = 45_000;

const LABELS = { offered: "unsubscribe", sending: "unsubscribing", done: "unsubscribed" } as const;

export function Unsubscribe({ email }: { email: Email }) {
  const app = useApp();
  const store = app.shown;
  const { link, isOneClick } = useMemo(
    () => ({ link: unsubscribeLink(email.headers), isOneClick: offersOneClick(email.headers) }),
    [email.id],
  );
  const step = useSignal<keyof typeof LABELS | "failed">("offered");
  const place = useRef<HTMLSpanElement>(null);
  useLayoutEffect(() => {
    // The link has replaced the button, which may have had the focus.
    if (step.value === "failed" && document.activeElement === document.body) place.current?.querySelector("a")?.focus();
  }, [step.value]);
  if (!link) return null;
  const send = async () => {
    if (step.value !== "offered" || !(await app.confirm(t("unsubscribe"), t("unsubscribeConfirm")))) return;
    step.value = "sending";
    try {
      const path = `/unsubscribe/${store.connection.accountId}/${email.id}`;
      await fetchAnswer(path, { method: "POST" }, { isSlow: true, timeoutMs: TIMEOUT_MS });
      step.value = "done";
      app.notify(t("unsubscribeAccepted"));
    } catch (error) {
      step.value = "failed";
      if (!(error instanceof SignedOut)) app.notify(t("unsubscribeFailed"));
    }
  };
  return (
    <span class="unsubscribe" ref={place}>
      {isOneClick && !store.isShared && step.value !== "failed" ? (
        <button type="button" class="quiet" aria-disabled={step.value !== "offered"} onClick={send}>
          {t(LABELS[step.value])}
        </button>
      ) : (
        <MessageLink link={link}>{t(step.value === "failed" ? "unsubscribeByHand" : "unsubscribe")}</MessageLink>
      )}
    </span>
  );
}
