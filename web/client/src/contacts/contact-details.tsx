/** One contact or group, with its commands. */
import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { formatDate, t } from "../texts/index.ts";
import { CommandMenu } from "../ui/command-menu.tsx";
import { useApp } from "../ui/context.ts";
import { IconButton } from "../ui/icons.tsx";
import { AddressBook } from "./address-book.ts";
import {
  byPreference,
  type Card,
  dateOf,
  type Entry,
  formatPostalAddress,
  isGroup,
  numberOf,
  parseDate,
  recipientsOf,
  type StoredCard,
  typeOf,
  valuesOf,
} from "./card.ts";
import { addressesToWrite, deleteCards, setMembership, writeToAddresses } from "./commands.ts";
import { Avatar, Subtitle, shownName } from "./contact-list.tsx";

/** A larger group shows the rest of its members on request. */
const MEMBERS_SHOWN = 200;

export function ContactDetails({ listed, onEdit }: { listed: StoredCard; onEdit: () => void }) {
  const app = useApp();
  const book = AddressBook.of(app.store);
  const whole = useSignal<StoredCard | undefined>(undefined);
  useEffect(() => {
    book.fetchWhole([listed.id]).then(
      ([card]) => (whole.value = card),
      () => app.notify(t("loadFailed")),
    );
  }, [listed]);
  const card = { ...listed, ...whole.value };
  const to = addressesToWrite(app, listed);
  const units = valuesOf(card.organizations).flatMap((organization) => [...(organization.units ?? []), organization]);
  const work = [...valuesOf(card.titles), ...units].flatMap(({ name }) => (name !== shownName(card) && name) || []);
  return (
    <>
      <header>
        <Avatar card={card} />
        <div>
          <h2 dir="auto">{shownName(card)}</h2>
          {isGroup(card) ? <Subtitle card={listed} /> : <p class="muted">{work.join(" · ")}</p>}
        </div>
      </header>
      <p class="buttons">
        {to.length > 0 && (
          <button type="button" class="primary" onClick={() => writeToAddresses(app, to)}>
            {t("writeMessage")}
          </button>
        )}
        <button type="button" onClick={onEdit}>
          {t("edit")}
        </button>
        <button type="button" onClick={() => deleteCards(app, [listed])}>
          {t("deleteAction")}
        </button>
      </p>
      <dl class="details">
        <Properties card={card} />
        {!isGroup(card) && <Groups card={listed} />}
      </dl>
      {isGroup(card) && <Members group={listed} />}
    </>
  );
}

function Property({ label, entry, children }: { label: string; entry?: Entry; children: ComponentChildren }) {
  const type = entry && typeOf(entry);
  const kind = entry?.label || (type && type !== "other" && t(`type.${type}`));
  return children ? (
    <>
      <dt>{label}</dt>
      <dd>
        <bdi>{children}</bdi> {kind && <small class="muted">{kind}</small>}
      </dd>
    </>
  ) : null;
}

function formatAnniversary(text: string): string {
  const date = parseDate(text);
  if (!date) return text;
  const options = { day: "numeric", month: "long", year: date.year ? "numeric" : undefined } as const;
  return formatDate(new Date(date.year ?? 2000, (date.month ?? 1) - 1, date.day), options);
}

function Properties({ card }: { card: Card }) {
  const app = useApp();
  const emails = byPreference(card.emails);
  return (
    <>
      {recipientsOf(card).map((address, index) => (
        <Property key={index} label={t("contact.emails")} entry={emails[index]}>
          <a
            href={`mailto:${encodeURIComponent(address.email).replace("%40", "@")}`}
            onClick={(event) => {
              event.preventDefault();
              writeToAddresses(app, [address]);
            }}
          >
            {address.email}
          </a>
        </Property>
      ))}
      {byPreference(card.phones).map((phone, index) => (
        <Property key={index} label={t("contact.phones")} entry={phone}>
          {/* The zero in "+49 (0)30" is not dialled. */}
          <a
            href={`tel:${
              phone.number
                .replace(/^(\+[\d ]+)\(0\)/, "$1")
                .match(/[+\d][\d ()./-]*/)?.[0]
                .replace(/[^+\d]/g, "") ?? ""
            }`}
          >
            {numberOf(phone)}
          </a>
        </Property>
      ))}
      {byPreference(card.addresses).map((address, index) => (
        <Property key={index} label={t("contact.addresses")} entry={address}>
          {formatPostalAddress(address)}
        </Property>
      ))}
      {byPreference(card.links).map((link, index) => (
        <Property key={index} label={t("contact.links")} entry={link}>
          {/^https?:\/\//i.test(link.uri) ? (
            <a href={link.uri} target="_blank" rel="noreferrer">
              {link.uri}
            </a>
          ) : (
            link.uri
          )}
        </Property>
      ))}
      <Property label={t("contact.nickname")}>
        {valuesOf(card.nicknames)
          .map(({ name }) => name)
          .join(", ")}
      </Property>
      <Property label={t("contact.birthday")}>{formatAnniversary(dateOf(card, "birth"))}</Property>
      <Property label={t("contact.anniversary")}>{formatAnniversary(dateOf(card, "wedding"))}</Property>
      <Property label={t("contact.note")}>
        {valuesOf(card.notes)
          .map(({ note }) => note)
          .join("\n")}
      </Property>
    </>
  );
}

function Groups({ card }: { card: StoredCard }) {
  const app = useApp();
  const groups = AddressBook.of(app.store).cards.value.filter(isGroup);
  const others = groups.filter((group) => !group.members?.[card.uid]);
  if (groups.length === 0) return null;
  return (
    <>
      <dt>{t("groups")}</dt>
      <dd class="buttons">
        {groups
          .filter((group) => !others.includes(group))
          .map((group) => (
            <span key={group.id} class="chip">
              <button type="button" class="chip-name" onClick={() => app.go({ contactId: group.id })}>
                <span dir="auto">{shownName(group)}</span>
              </button>
              <button
                type="button"
                aria-label={t("removeItem", { name: shownName(group) })}
                title={t("removeItem", { name: shownName(group) })}
                onClick={() => setMembership(app, group, card, false)}
              >
                ×
              </button>
            </span>
          ))}
        {others.length > 0 && (
          <CommandMenu
            class="quiet"
            commands={others.map((group) => [shownName(group), () => setMembership(app, group, card, true)])}
          >
            {t("addToGroup")}
          </CommandMenu>
        )}
      </dd>
    </>
  );
}

function Members({ group }: { group: StoredCard }) {
  const app = useApp();
  const isWhole = useSignal(false);
  const members = AddressBook.of(app.store).membersOf(group);
  const unreachable = members.filter((member) => addressesToWrite(app, member).length === 0);
  return (
    <>
      {unreachable.length > 0 && <p class="warning">{t("membersWithoutEmail", { count: unreachable.length })}</p>}
      <ul>
        {members.slice(0, isWhole.value ? undefined : MEMBERS_SHOWN).map((member) => (
          <li key={member.id}>
            <Avatar card={member} />
            <span class="contact-name">
              <a href={`#/contacts/${encodeURIComponent(member.id)}`}>
                <bdi>{shownName(member)}</bdi>
              </a>
              <Subtitle card={member} />
            </span>
            <IconButton
              icon="close"
              label={t("removeItem", { name: shownName(member) })}
              onClick={() => setMembership(app, group, member, false)}
            />
          </li>
        ))}
      </ul>
      {members.length > MEMBERS_SHOWN && !isWhole.value && (
        <button type="button" onClick={() => (isWhole.value = true)}>
          {t("more")}
        </button>
      )}
    </>
  );
}
