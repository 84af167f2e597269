/** Recipient field: each address becomes a chip, and known people and groups are suggested. */
import { useSignal } from "@preact/signals";
import { useLayoutEffect, useRef } from "preact/hooks";
import { useColleagues, useEarlierRecipients, useSenders } from "../contacts/entry-points.tsx";
import type { EmailAddress } from "../jmap/types.ts";
import {
  displayName,
  formatAddress,
  isAddress,
  isRecipient,
  parseAddresses,
  withoutDuplicates,
} from "../mail/addresses.ts";
import { matchingAddresses, type Suggestion } from "../mail/contacts.ts";
import { senderOffers } from "../mail/recent-senders.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";

const OFFERS_MAX = 6;

const COLLEAGUE_OFFERS_MAX = 3;

const EARLIER_OFFERS_MAX = 3;

const SENDER_OFFERS_MAX = 3;

/** This many chips may not all be in view. */
const COUNTED_MIN = 3;

const domainOf = (email: string) => email.slice(email.lastIndexOf("@") + 1).toLowerCase();

/** Index of the offer that Enter and Tab take; -1 for a complete address that only resembles the offers. */
function defaultOffer(offers: Suggestion[], typed: string): number {
  const text = typed.trim().toLowerCase();
  const isComplete = isAddress(text) && /\.[^.]{2,}$/.test(domainOf(text));
  return isComplete ? offers.findIndex(({ email }) => email.toLowerCase() === text) : 0;
}

interface RecipientsProps {
  label: string;
  name: string;
  addresses: EmailAddress[];
  contacts: Suggestion[];
  onChange: (addresses: EmailAddress[]) => void;
  /** Reports the text that is not a chip yet. */
  onText: (text: string) => void;
}

export function Recipients({ label, name, addresses, contacts, onChange, onText }: RecipientsProps) {
  const typed = useSignal("");
  const picked = useSignal<Suggestion | null>(null);
  const input = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => onText(typed.value), [typed.value]);
  useLayoutEffect(() => {
    if (document.activeElement === input.current) input.current?.scrollIntoView({ block: "nearest" });
  }, [addresses.length]);
  const colleagues = useColleagues(typed.value);
  // Colleagues arrive late, and follow the contacts so that the default offer stays in its place.
  const offers = matchingAddresses(contacts, typed.value, addresses).slice(0, OFFERS_MAX);
  offers.push(...matchingAddresses(colleagues, typed.value, [...addresses, ...offers]).slice(0, COLLEAGUE_OFFERS_MAX));
  const earlier = useEarlierRecipients(typed.value);
  offers.push(...matchingAddresses(earlier, typed.value, [...addresses, ...offers]).slice(0, EARLIER_OFFERS_MAX));
  // Anyone can become a sender, so a hasty Enter or Tab never takes one.
  const preset = offers.length > 0 ? defaultOffer(offers, typed.value) : -1;
  const senders = senderOffers(useSenders(typed.value), typed.value, [
    ...addresses,
    ...contacts,
    ...colleagues,
    ...earlier,
  ]);
  offers.push(...senders.slice(0, SENDER_OFFERS_MAX));
  const pick = picked.value;
  const chosen = pick
    ? offers.findIndex((offer) => (pick.members ? offer === pick : offer.email === pick.email))
    : preset;
  const { connection, identities } = useApp();
  const ownDomains = [connection.session.username, ...identities.value.map(({ email }) => email)].map(domainOf);
  const isExternal = ({ email }: EmailAddress) => isRecipient(email) && !ownDomains.includes(domainOf(email));

  function add(added: EmailAddress[]) {
    typed.value = "";
    picked.value = null;
    if (added.length > 0) onChange(withoutDuplicates([...addresses, ...added]));
  }

  /** Puts a chip back into the field as text. */
  function edit(address: EmailAddress) {
    onChange(withoutDuplicates([...addresses.filter((other) => other !== address), ...parseAddresses(typed.value)]));
    typed.value = formatAddress(address);
  }

  function onKeyDown(event: KeyboardEvent) {
    const offer = offers[chosen];
    const last = typed.value === "" ? addresses.at(-1) : undefined;
    // Before the address, a comma is part of a name such as "Winter, Anna".
    const ends = typed.value.includes("@") ? ["Enter", ",", ";"] : ["Enter", ";"];
    const steps: Record<string, number> = { ArrowDown: 1, ArrowUp: -1 };
    const step = steps[event.key];
    if (step && offers.length > 0) picked.value = offers.at(Math.max(chosen + step, -1) % offers.length) ?? null;
    else if ((event.key === "Enter" || event.key === "Tab") && offer) add(offer.members ?? [offer]);
    else if (ends.includes(event.key) && typed.value.trim()) add(parseAddresses(typed.value));
    else if (event.key === "Backspace" && last && !isRecipient(last.email)) edit(last);
    else if (event.key === "Backspace" && last) onChange(addresses.slice(0, -1));
    else if (event.key === "Escape" && offers.length > 0) typed.value = "";
    else return;
    event.preventDefault();
    event.stopPropagation();
  }

  return (
    // biome-ignore lint/a11y/noStaticElementInteractions lint/a11y/useKeyWithClickEvents: a click beside the chips means the field in it
    <div class="field recipients" onClick={() => input.current?.focus()}>
      <label for={`recipients-${name}`}>{label}</label>
      <div class="chips">
        {addresses.map((address) => (
          <span key={address.email} class={`chip ${isRecipient(address.email) ? "" : "invalid"}`} title={address.email}>
            <button
              type="button"
              class="chip-name"
              tabIndex={-1}
              aria-label={t("editItem", { name: formatAddress(address) })}
              // Keeps the focus in the field: its blur would move the chips under the pointer.
              onMouseDown={(event) => event.preventDefault()}
              onClick={() => edit(address)}
            >
              <span dir="auto">{displayName(address)}</span>
              {displayName(address) !== address.email && <span class="chip-address"> {address.email}</span>}
            </button>
            {isExternal(address) && <small class="chip-external">{t("external")}</small>}
            <button
              type="button"
              aria-label={t("removeItem", { name: displayName(address) })}
              title={t("removeItem", { name: displayName(address) })}
              onClick={() => onChange(addresses.filter((other) => other !== address))}
            >
              ×
            </button>
          </span>
        ))}
        <input
          id={`recipients-${name}`}
          ref={input}
          type="text"
          class={typed.value ? "typing" : ""}
          inputmode="email"
          autocomplete="off"
          role="combobox"
          aria-expanded={offers.length > 0}
          aria-controls={`offers-${name}`}
          aria-activedescendant={offers[chosen] ? `offer-${name}-${chosen}` : undefined}
          value={typed.value}
          onKeyDown={onKeyDown}
          onInput={(event) => {
            typed.value = event.currentTarget.value;
            picked.value = null;
          }}
          onPaste={(event) => {
            const pasted = parseAddresses(event.clipboardData?.getData("text/plain") ?? "");
            // A single address may complete what is typed.
            if (!pasted.some(({ email }) => isAddress(email)) || (typed.value && pasted.length === 1)) return;
            event.preventDefault();
            add([...parseAddresses(typed.value), ...pasted]);
          }}
          onBlur={() => add(parseAddresses(typed.value))}
        />
      </div>
      {addresses.length >= COUNTED_MIN && <small class="muted">({addresses.length})</small>}
      {offers.length > 0 && (
        <div role="listbox" id={`offers-${name}`} class="offers" aria-label={label}>
          {offers.map((offer, index) => (
            <div
              key={index}
              id={`offer-${name}-${index}`}
              role="option"
              tabIndex={-1}
              aria-selected={index === chosen}
              // Runs before blur, which would commit the typed text as an address.
              onPointerDown={(event) => {
                event.preventDefault();
                add(offer.members ?? [offer]);
              }}
            >
              <span dir="auto">{displayName(offer)}</span>
              {offer.name && (
                <span class="muted">
                  {offer.members ? t("memberCount", { count: offer.members.length }) : offer.email}
                </span>
              )}
            </div>
          ))}
        </div>
      )}
    </div>
  );
}
