/** A message's header fields, as a table. */
import type { Email, EmailAddress } from "../jmap/types.ts";
import { formatAddress, isSameAddress } from "../mail/addresses.ts";
import { longDate, t } from "../texts/index.ts";

/** The Reply-To addresses, unless they only repeat From. */
export function otherReplyTo({ from, replyTo }: Email): EmailAddress[] {
  const differs = replyTo?.some((address) => !from?.some((sender) => isSameAddress(sender, address)));
  return differs && replyTo ? replyTo : [];
}

function Field({ label, value }: { label: string; value: string | null | undefined }) {
  if (!value) return null;
  return (
    <>
      <dt>{label}</dt>
      <dd>
        <bdi>{value}</bdi>
      </dd>
    </>
  );
}

export function MessageDetails({ email, hasSubject = false }: { email: Email; hasSubject?: boolean }) {
  const list = (addresses: EmailAddress[] | null) => addresses?.map(formatAddress).join(", ");
  const date = email.sentAt ?? email.receivedAt;
  return (
    <dl class="details">
      <Field label={t("from")} value={list(email.from)} />
      <Field label={t("replyToField")} value={list(otherReplyTo(email))} />
      <Field label={t("to")} value={list(email.to)} />
      <Field label={t("cc")} value={list(email.cc)} />
      <Field label={t("bcc")} value={list(email.bcc)} />
      <Field label={t("date")} value={Number.isNaN(Date.parse(date)) ? null : longDate(date)} />
      {hasSubject && <Field label={t("subject")} value={email.subject} />}
    </dl>
  );
}
