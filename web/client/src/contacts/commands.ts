/** Commands on contacts that report their outcome in a notice. */
import type { App } from "../app.ts";
import { UNDO_MS } from "../commands.ts";
import { Canceled } from "../jmap/outbox.ts";
import type { EmailAddress } from "../jmap/types.ts";
import { displayName } from "../mail/addresses.ts";
import { formatCount, t } from "../texts/index.ts";
import { requireLazyChunk } from "../ui/lazy-loader.ts";
import { AddressBook } from "./address-book.ts";
import { type Card, isGroup, newUid, recipientsOf, type StoredCard, splitName, titleOf } from "./card.ts";
import { writeCsv } from "./csv-writer.ts";
import { formValuesOf, patchBetween, withFormValues } from "./form-values.ts";
import { refusalReason } from "./refusals.ts";
import { writeVCards } from "./vcard-writer.ts";

/** The deletion waits a little longer than the notice offers to undo it. */
const DELETE_DELAY_MS = UNDO_MS + 500;

function report(app: App, error: unknown): void {
  if (!(error instanceof Canceled)) app.notify(refusalReason(error));
}

export async function addToContacts(app: App, address: EmailAddress): Promise<void> {
  const book = AddressBook.of(app.store);
  try {
    await book.sync();
    const known = book.withAddress(address.email);
    if (known) return app.notify(t("contactExists", { name: titleOf(known) }));
    const name = splitName(address.name?.includes("@") ? "" : (address.name ?? ""));
    const emails = [{ id: null, type: "other" as const, values: [address.email] }];
    const id = await book.create(withFormValues({ uid: newUid() }, { ...formValuesOf({}), ...name, emails }));
    const undo = () => void book.destroy([id], 0).done.catch((error) => report(app, error));
    app.notify(t("contactAdded", { name: displayName(address) }), undo);
  } catch (error) {
    report(app, error);
  }
}

export function deleteCards(app: App, cards: StoredCard[]): void {
  const ids = cards.map(({ id }) => id);
  const { cancel, done } = AddressBook.of(app.store).destroy(ids, DELETE_DELAY_MS);
  done.catch((error) => report(app, error));
  if (ids.includes(app.route.peek().contactId ?? "")) app.go({ contactId: undefined });
  const values = { name: titleOf(cards[0] ?? {}), count: formatCount(cards.length) };
  app.notify(
    t(cards.length === 1 ? "contactDeleted" : "contactsDeleted", values),
    () => cancel() || app.notify(t("contactGone")),
  );
}

export function setMembership(app: App, group: StoredCard, member: StoredCard, isMember: boolean): void {
  const { [member.uid]: _, ...others } = group.members ?? {};
  const patch = patchBetween(group, { ...group, members: isMember ? { ...others, [member.uid]: true } : others });
  AddressBook.of(app.store)
    .update(group.id, patch)
    .catch((error) => report(app, error));
}

export function addressesToWrite(app: App, card: Card): EmailAddress[] {
  return isGroup(card) ? AddressBook.of(app.store).groupRecipients(card) : recipientsOf(card).slice(0, 1);
}

export function writeToAddresses(app: App, to: EmailAddress[]): void {
  void requireLazyChunk().then(({ writeNew }) => writeNew(app, to));
}

export async function exportCards(app: App, format: "vcf" | "csv"): Promise<void> {
  const book = AddressBook.of(app.store);
  const content = async () => {
    await book.sync();
    const cards = await book.fetchWhole(book.cards.peek().map(({ id }) => id));
    return new Blob([format === "vcf" ? writeVCards(cards) : writeCsv(cards)]);
  };
  const { saveFile } = await requireLazyChunk();
  await saveFile(content(), `contacts.${format}`).catch((error) => report(app, error));
}
