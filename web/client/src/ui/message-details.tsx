/** A message's header fields, as a table. */
import type { ComponentChildren } from "preact";
import { addToContacts } from "../contacts/entry-points.tsx";
import type { Email, EmailAddress } from "../jmap/types.ts";
import { displayName, formatAddress, isAddress, isSameAddress } from "../mail/addresses.ts";
import { longDate, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { IconButton } from "./icons.tsx";

/** The Reply-To addresses, unless they only repeat From. */
export function otherReplyTo({ from, replyTo }: Email): EmailAddress[] {
  const differs = replyTo?.some((address) => !from?.some((sender) => isSameAddress(sender, address)));
  return differs && replyTo ? replyTo : [];
}

function Field({ label, value }: { label: string; value: ComponentChildren }) {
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

function Address({ address }: { address: EmailAddress }) {
  const app = useApp();
  const label = t("addToContacts", { name: displayName(address) });
  return (
    <>
      <bdi>{formatAddress(address)}</bdi>
      {app.connection.supports("contacts") && isAddress(address.email) && (
        <IconButton icon="plus" label={label} onClick={() => addToContacts(app, address)} />
      )}
    </>
  );
}

export function MessageDetails({ email, hasSubject = false }: { email: Email; hasSubject?: boolean }) {
  const list = (addresses: EmailAddress[] | null) =>
    addresses?.length
      ? addresses.map((address, index) => [index > 0 && ", ", <Address key={index} address={address} />])
      : null;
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
