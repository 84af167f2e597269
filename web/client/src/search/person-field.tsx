/** Field for a name or address. A suggestion is taken only on request, because a part of a name is a valid search. */
import { useSignal } from "@preact/signals";
import { useId } from "preact/hooks";
import { useColleagues } from "../contacts/entry-points.tsx";
import type { EmailAddress } from "../jmap/types.ts";
import { displayName } from "../mail/addresses.ts";
import { matchingAddresses } from "../mail/contacts.ts";

const OFFERS_MAX = 5;

interface PersonFieldProps {
  label: string;
  people: EmailAddress[];
  value: string;
  onChange: (value: string) => void;
}

export function PersonField({ label, people, value, onChange }: PersonFieldProps) {
  const id = useId();
  const isTyping = useSignal(false);
  const chosen = useSignal(-1);
  const typed = isTyping.value ? value : "";
  const known = matchingAddresses(people, typed, []);
  const offers = [...known, ...matchingAddresses(useColleagues(typed), typed, known)].slice(0, OFFERS_MAX);

  function change(text: string, isTyped: boolean) {
    isTyping.value = isTyped;
    chosen.value = -1;
    onChange(text);
  }

  function onKeyDown(event: KeyboardEvent) {
    const offer = offers[chosen.value];
    if (offers.length === 0 || event.isComposing) return;
    if (event.key === "ArrowDown") chosen.value = (chosen.value + 1) % offers.length;
    else if (event.key === "ArrowUp") chosen.value = (chosen.value > 0 ? chosen.value : offers.length) - 1;
    else if ((event.key === "Enter" || event.key === "Tab") && offer) change(offer.email, false);
    else if (event.key === "Escape") isTyping.value = false;
    else return;
    if (event.key !== "Tab") event.preventDefault();
  }

  return (
    <div class="person-field">
      <label>
        {label}
        <input
          dir="auto"
          autocomplete="off"
          role="combobox"
          aria-autocomplete="list"
          aria-expanded={offers.length > 0}
          aria-controls={id}
          aria-activedescendant={offers[chosen.value] && `${id}-${chosen.value}`}
          value={value}
          onInput={(event) => change(event.currentTarget.value, true)}
          onKeyDown={onKeyDown}
          onBlur={() => (isTyping.value = false)}
        />
      </label>
      {offers.length > 0 && (
        <div role="listbox" id={id} class="offers" aria-label={label}>
          {offers.map((offer, index) => (
            <div
              key={offer.email}
              id={`${id}-${index}`}
              role="option"
              tabIndex={-1}
              aria-selected={index === chosen.value}
              // Runs before blur, which would close the list.
              onMouseDown={(event) => {
                event.preventDefault();
                change(offer.email, false);
              }}
            >
              <span dir="auto">{displayName(offer)}</span>
              {offer.name && <span class="muted">{offer.email}</span>}
            </div>
          ))}
        </div>
      )}
    </div>
  );
}
