/** Form for the name and the signature of one sender address. */
import { useSignal } from "@preact/signals";
import { useLayoutEffect, useRef } from "preact/hooks";
import { failureReason } from "../failure-reason.ts";
import { MethodError } from "../jmap/connection.ts";
import type { Identity, SetResponse } from "../jmap/types.ts";
import { type SentText, textToHtml } from "../mail/drafts.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { Editor } from "./editor.tsx";
import { logoOf } from "./logo.ts";

/** Pictures stay `data:` URLs here, and become parts of each message that is sent. */
function signaturesOf({ html: sent, text, pictures }: SentText): Pick<Identity, "textSignature" | "htmlSignature"> {
  const html = pictures.reduce((html, { cid, data }) => html.replaceAll(`"cid:${encodeURI(cid)}"`, `"${data}"`), sent);
  const textSignature = text.trimEnd();
  return { textSignature, htmlSignature: textSignature || html.includes("<img") ? html : "" };
}

export function IdentityForm({ identity }: { identity: Identity }) {
  const app = useApp();
  const isShared = app.shared.stores.value.some(({ connection }) => connection.accountName === identity.email);
  const name = useSignal(identity.name);
  /** Null until the signature is edited, so that one from another client is not rewritten. */
  const signature = useRef<SentText | null>(null);
  const isChanged = useSignal(false);
  const warning = useSignal<string | null>(null);
  useLayoutEffect(() => {
    if (isChanged.value) app.unsavedForms.add(signature);
    return () => void app.unsavedForms.delete(signature);
  }, [isChanged.value]);
  // A name that the user has not edited follows the account's name.
  const loadedName = useRef(identity.name);
  useLayoutEffect(() => {
    if (!isChanged.value || name.value === loadedName.current) name.value = identity.name;
    loadedName.current = identity.name;
  }, [identity.name]);

  async function save() {
    const [savedName, savedSignature] = [name.value, signature.current];
    const change = { name: savedName, ...(savedSignature && signaturesOf(savedSignature)) };
    const update = { [identity.id]: change };
    const response = await app.connection.call<SetResponse<Identity>>("Identity/set", { update });
    const refusal = response.notUpdated?.[identity.id];
    if (refusal) throw MethodError.of(refusal);
    app.identities.value = app.identities.value.map((own) => (own.id === identity.id ? { ...own, ...change } : own));
    isChanged.value = name.value !== savedName || signature.current !== savedSignature;
  }

  function onSubmit(event: SubmitEvent) {
    event.preventDefault();
    warning.value = null;
    save().catch((error) => {
      const isTooLarge = error instanceof MethodError && /^(requestT|t)ooLarge$/.test(error.type);
      warning.value = isTooLarge ? t("signatureTooLarge") : t("refused", { reason: failureReason(error) });
    });
  }

  function refuse({ name }: File): null {
    warning.value = t("logoUnreadable", { name });
    return null;
  }

  return (
    <form class="identity" onSubmit={onSubmit}>
      <p class="muted">{identity.email}</p>
      {isShared && <p class="muted">{t("teamIdentityHint")}</p>}
      <label>
        {t("name")}
        <input
          name="name"
          value={name.value}
          autocomplete="name"
          dir="auto"
          onInput={(event) => {
            name.value = event.currentTarget.value;
            isChanged.value = true;
          }}
        />
      </label>
      <div class="signature">
        <span class="muted">{t("signature")}</span>
        <div>
          <Editor
            label={t("signature")}
            html={identity.htmlSignature || textToHtml(identity.textSignature)}
            onChange={(_, sent) => {
              signature.current = sent;
              isChanged.value = true;
            }}
            onImage={(file) => logoOf(file).catch(() => refuse(file))}
          />
        </div>
      </div>
      {warning.value && (
        <p class="warning" role="alert">
          {warning.value}
        </p>
      )}
      {isChanged.value && (
        <button type="submit" class="primary">
          {t("save")}
        </button>
      )}
    </form>
  );
}
