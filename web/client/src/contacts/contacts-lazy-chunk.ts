/**
 * All code for contacts, which loads when they are first needed. It reaches the other lazy chunk only through
 * `lazy-loader.ts`: a module that both imported would become a third file, and delay the reader by a request.
 */
export { AddressBook } from "./address-book.ts";
export { addToContacts } from "./commands.ts";
export { ContactsView } from "./contacts-view.tsx";
