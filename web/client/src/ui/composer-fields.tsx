/** The composer's sender, recipients and subject. */

import { type Signal, useSignal } from "@preact/signals";
import { useLayoutEffect, useRef } from "preact/hooks";
import { useSuggestions } from "../contacts/entry-points.tsx";
import type { EmailAddress, Id } from "../jmap/types.ts";
import { formatAddress } from "../mail/addresses.ts";
import type { Composition, RecipientField } from "../mail/composition.ts";
import { senderOf, withSignature } from "../mail/drafts.ts";
import { t } from "../texts/index.ts";
import { Recipients } from "./recipients.tsx";

export function HeaderFields({ composition }: { composition: Composition }) {
  const draft = composition.draft.value;
  const known = useSuggestions();
  const hasBcc = useSignal(draft.bcc.length > 0);
  const startedWithCc = useSignal(draft.cc.length > 0);
  // A reply's subject is in the title bar.
  const hasSubject = useSignal(draft.origin?.keyword !== "$answered");
  const fields = useRef<HTMLDivElement>(null);
  /** Shows a field, which takes the focus from the button that it replaces. */
  const reveal = (isShown: Signal<boolean>, selector: string) => {
    revealed.current = selector;
    isShown.value = true;
  };
  const revealed = useRef("");
  useLayoutEffect(() => {
    if (revealed.current) fields.current?.querySelector<HTMLElement>(revealed.current)?.focus();
  }, [revealed.current]);
  const { identity, identities } = composition;
  const listed = (addresses?: EmailAddress[] | null) => addresses?.map(formatAddress).join(", ") ?? "";
  const hasOwnReplyTo = draft.replyTo !== null && listed(draft.replyTo) !== listed(identity?.replyTo);

  function changeSender(identityId: Id) {
    const before = composition.identity?.textSignature ?? "";
    const sender = senderOf(identities.find(({ id }) => id === identityId));
    composition.change({ ...sender, ...(hasOwnReplyTo && { replyTo: draft.replyTo }) });
    // The rich-text editor replaces its signature itself.
    if (draft.text === null) return;
    composition.change({ text: withSignature(draft.text, before, composition.identity?.textSignature ?? "") });
  }

  const recipients = (key: RecipientField) => (
    <Recipients
      label={t(key)}
      name={`${key}-${composition.id}`}
      addresses={draft[key]}
      contacts={known}
      onText={(text) => composition.setTyped(key, text)}
      onChange={(addresses) => composition.change({ [key]: addresses })}
    />
  );

  return (
    <div class="composer-fields" ref={fields}>
      {(identities.length > 1 || draft.from?.email !== identity?.email) && (
        <label class="field sender-field">
          <span>{t("from")}</span>
          <select value={identity?.id ?? ""} onChange={(event) => changeSender(event.currentTarget.value)}>
            {!identity && draft.from && <option value="">{formatAddress(draft.from)}</option>}
            {identities.map((own) => (
              <option key={own.id} value={own.id}>
                {formatAddress((own === identity && draft.from) || own)}
              </option>
            ))}
          </select>
        </label>
      )}
      <div class="first-recipients">
        {recipients("to")}
        {!hasBcc.value && (
          <button
            type="button"
            class="quiet"
            onClick={() => reveal(hasBcc, `[id^=recipients-${startedWithCc.value ? "bcc" : "cc"}]`)}
          >
            {startedWithCc.value ? t("bcc") : `${t("cc")}/${t("bcc")}`}
          </button>
        )}
        {!hasSubject.value && (
          <button type="button" class="quiet" onClick={() => reveal(hasSubject, "label:last-child > input")}>
            {t("subject")}
          </button>
        )}
      </div>
      {(startedWithCc.value || hasBcc.value) && recipients("cc")}
      {hasBcc.value && recipients("bcc")}
      {hasOwnReplyTo && (
        <label class="field">
          <span>{t("replyToField")}</span>
          <input readOnly value={listed(draft.replyTo)} />
        </label>
      )}
      {hasSubject.value && (
        <label class="field">
          <span>{t("subject")}</span>
          <input
            type="text"
            dir="auto"
            value={draft.subject}
            onInput={(event) => composition.change({ subject: event.currentTarget.value })}
          />
        </label>
      )}
    </div>
  );
}
