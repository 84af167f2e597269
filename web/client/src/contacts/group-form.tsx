/** Form for a group's name and members. */
import { useSignal } from "@preact/signals";
import { formatCount, t } from "../texts/index.ts";
import { useApp } from "../ui/context.ts";
import { AddressBook, searchCards } from "./address-book.ts";
import { isGroup, ownName } from "./card.ts";
import { CardForm, type EditorProps } from "./card-form.tsx";
import { Subtitle, shownName } from "./contact-list.tsx";

/** The search finds the other contacts. */
const CHOICES_SHOWN = 100;

export function GroupForm(props: EditorProps) {
  const { original } = props;
  const book = AddressBook.of(useApp().store);
  const name = useSignal(ownName(original));
  const members = useSignal(original.members);
  const typed = useSignal("");
  const found = searchCards(book.cards.value, typed.value).filter((card) => !isGroup(card));
  const wasMember = (uid: string) => Number(uid in (original.members ?? {}));
  found.sort((one, other) => wasMember(other.uid) - wasMember(one.uid));
  const edited = { ...original, members: members.value };
  if (name.value !== ownName(original)) edited.name = { full: name.value.trim() };

  function toggle(uid: string) {
    const { [uid]: isMember, ...others } = members.value ?? {};
    members.value = isMember ? others : { ...others, [uid]: true };
  }

  return (
    <CardForm {...props} title={t(original.id ? "edit" : "newGroup")} edited={edited}>
      <label>
        {t("name")}
        <input dir="auto" required value={name.value} onInput={(event) => (name.value = event.currentTarget.value)} />
      </label>
      <fieldset>
        <legend>{t("memberCount", { count: formatCount(book.membersOf(edited).length) })}</legend>
        <input
          type="search"
          dir="auto"
          aria-label={t("searchContacts")}
          placeholder={t("searchContacts")}
          onInput={(event) => (typed.value = event.currentTarget.value)}
          onKeyDown={(event) => event.key === "Enter" && event.preventDefault()}
        />
        <div class="contact-choices">
          {found.slice(0, CHOICES_SHOWN).map((card) => (
            <label key={card.id} class="checkbox">
              <input type="checkbox" checked={card.uid in (members.value ?? {})} onChange={() => toggle(card.uid)} />
              <span class="contact-name">
                <bdi>{shownName(card)}</bdi>
                <Subtitle card={card} />
              </span>
            </label>
          ))}
        </div>
        {found.length > CHOICES_SHOWN && (
          <p class="hint">{t("bulkProgress", { done: CHOICES_SHOWN, total: formatCount(found.length) })}</p>
        )}
      </fieldset>
    </CardForm>
  );
}
