/** Virtualised list of contacts: only the rows in view are in the DOM. */
import { useSignal } from "@preact/signals";
import { useLayoutEffect, useRef } from "preact/hooks";
import type { Id } from "../jmap/types.ts";
import { formatCount, t } from "../texts/index.ts";
import { useApp } from "../ui/context.ts";
import { Icon } from "../ui/icons.tsx";
import { Initials } from "../ui/initials.tsx";
import { AddressBook } from "./address-book.ts";
import {
  bareTitleOf,
  type Card,
  companyOf,
  emailsOf,
  isGroup,
  numberOf,
  partOf,
  type StoredCard,
  titleOf,
  valuesOf,
} from "./card.ts";
import { photoOf } from "./photos.ts";

const ROW_PX = 56;

/** Extra rows rendered outside the viewport, so that they are ready for a scroll step. */
const MARGIN_ROWS = 8;

export const shownName = (card: Card): string => titleOf(card) || t("unnamed");

export function Avatar({ card }: { card: Card }) {
  const photo = photoOf(card);
  if (photo) return <img class="initials" src={photo} alt="" />;
  const name = partOf(card.name, "given") && partOf(card.name, "given", "surname");
  if (!isGroup(card))
    return <Initials address={{ name: name || bareTitleOf(card), email: emailsOf(card)[0] ?? titleOf(card) }} />;
  return (
    <span class="initials group">
      <Icon name="people" />
    </span>
  );
}

/** The line below a name. */
export function Subtitle({ card }: { card: Card }) {
  const book = AddressBook.of(useApp().store);
  const details = [...emailsOf(card), ...valuesOf(card.phones).map(numberOf), companyOf(card)];
  const text = isGroup(card)
    ? t("memberCount", { count: formatCount(book.membersOf(card).length) })
    : details.find((detail) => detail !== titleOf(card));
  return (
    <small class="muted">
      <bdi>{text}</bdi>
    </small>
  );
}

interface ContactListProps {
  cards: StoredCard[];
  openId: Id | undefined;
  onOpen: (card: StoredCard) => void;
  onDelete: (card: StoredCard) => void;
}

export function ContactList({ cards, openId, onOpen, onDelete }: ContactListProps) {
  const scroller = useRef<HTMLDivElement>(null);
  const top = useSignal(0);
  const openRow = cards.findIndex(({ id }) => id === openId);
  const first = Math.max(0, top.value - MARGIN_ROWS);
  const rows = cards.slice(first, top.value + Math.ceil(screen.height / ROW_PX) + MARGIN_ROWS);

  useLayoutEffect(() => {
    const element = scroller.current;
    if (!element || openRow < 0) return;
    const lowest = (openRow + 1) * ROW_PX - element.clientHeight;
    element.scrollTop = Math.min(openRow * ROW_PX, Math.max(lowest, element.scrollTop));
  }, [openRow]);

  function onKeyDown(event: KeyboardEvent) {
    const row = { ArrowDown: openRow + 1, ArrowUp: openRow - 1, Home: 0, End: cards.length - 1 }[event.key];
    const card = cards[row ?? openRow];
    if (card && row !== undefined) onOpen(card);
    else if (card && event.key === "Delete") onDelete(card);
    else return;
    event.preventDefault();
  }

  return (
    <div
      ref={scroller}
      class="contact-list"
      role="listbox"
      tabIndex={0}
      aria-label={t("contacts")}
      aria-activedescendant={rows.some(({ id }) => id === openId) ? `contact-${openId}` : undefined}
      onScroll={(event) => (top.value = Math.floor(event.currentTarget.scrollTop / ROW_PX))}
      onKeyDown={onKeyDown}
    >
      <div style={{ height: `${cards.length * ROW_PX}px`, paddingTop: `${first * ROW_PX}px` }}>
        {rows.map((card, index) => (
          // biome-ignore lint/a11y/useFocusableInteractive lint/a11y/useKeyWithClickEvents: the list has the focus and the keys
          <div
            key={card.id}
            id={`contact-${card.id}`}
            role="option"
            aria-selected={card.id === openId}
            aria-posinset={first + index + 1}
            aria-setsize={cards.length}
            style={{ height: `${ROW_PX}px` }}
            onClick={() => onOpen(card)}
          >
            <Avatar card={card} />
            <span class="contact-name">
              <bdi>{shownName(card)}</bdi>
              <Subtitle card={card} />
            </span>
          </div>
        ))}
      </div>
    </div>
  );
}
