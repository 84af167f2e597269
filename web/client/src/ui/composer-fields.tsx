/** The composer's sender, recipients and subject. */
import { useSignal } from "@preact/signals";
import { useSuggestions } from "../contacts/entry-points.tsx";
import type { Id } from "../jmap/types.ts";
import { formatAddress } from "../mail/addresses.ts";
import type { Composition } from "../mail/composition.ts";
import { withSignature } from "../mail/drafts.ts";
import { t } from "../texts/index.ts";
import { Recipients } from "./recipients.tsx";

export function HeaderFields({ composition }: { composition: Composition }) {
  const draft = composition.draft.value;
  const known = useSuggestions();
  const hasBcc = useSignal(draft.bcc.length > 0);
  const startedWithCc = useSignal(draft.cc.length > 0);

  function changeSender(identityId: Id) {
    const before = composition.identity?.textSignature ?? "";
    composition.change({ identityId });
    // The rich-text editor replaces its signature itself.
    if (draft.text === null) return;
    composition.change({ text: withSignature(draft.text, before, composition.identity?.textSignature ?? "") });
  }

  const recipients = (key: "to" | "cc" | "bcc") => (
    <Recipients
      label={t(key)}
      name={key}
      addresses={draft[key]}
      contacts={known}
      hasFocus={key === "to" && draft.to.length === 0}
      onChange={(addresses) => composition.change({ [key]: addresses })}
    />
  );

  return (
    <>
      {composition.identities.length > 1 && (
        <label class="field">
          <span>{t("from")}</span>
          <select value={composition.identity?.id} onChange={(event) => changeSender(event.currentTarget.value)}>
            {composition.identities.map((identity) => (
              <option key={identity.id} value={identity.id}>
                {formatAddress(identity)}
              </option>
            ))}
          </select>
        </label>
      )}
      <div class="first-recipients">
        {recipients("to")}
        {!hasBcc.value && (
          <button type="button" class="quiet" onClick={() => (hasBcc.value = true)}>
            {startedWithCc.value ? t("bcc") : `${t("cc")}/${t("bcc")}`}
          </button>
        )}
      </div>
      {(startedWithCc.value || hasBcc.value) && recipients("cc")}
      {hasBcc.value && recipients("bcc")}
      <label class="field">
        <span>{t("subject")}</span>
        <input
          type="text"
          dir="auto"
          value={draft.subject}
          onInput={(event) => composition.change({ subject: event.currentTarget.value })}
        />
      </label>
    </>
  );
}
