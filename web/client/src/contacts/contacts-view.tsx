/** The Contacts page: the list, and beside it a contact, a form or an import. Small screens show one at a time. */
import { type Signal, signal, useComputed, useSignal, useSignalEffect } from "@preact/signals";
import { useRef } from "preact/hooks";
import type { App } from "../app.ts";
import type { Id } from "../jmap/types.ts";
import { contactChanges } from "../push.ts";
import { formatCount, t } from "../texts/index.ts";
import { CommandMenu, type MenuCommand } from "../ui/command-menu.tsx";
import { useApp } from "../ui/context.ts";
import { Icon, IconButton } from "../ui/icons.tsx";
import { AddressBook, searchCards } from "./address-book.ts";
import { isGroup, newCard, type StoredCard } from "./card.ts";
import type { EditorProps } from "./card-form.tsx";
import { deleteCards, exportCards } from "./commands.ts";
import { ContactDetails } from "./contact-details.tsx";
import { ContactForm } from "./contact-form.tsx";
import { ContactList } from "./contact-list.tsx";
import { GroupForm } from "./group-form.tsx";
import { ImportJob } from "./import-job.ts";
import { ImportResult } from "./import-result.tsx";

/** An import goes on while the user reads mail, and its report waits. */
const imports = new WeakMap<App, Signal<ImportJob | null>>();

function importOf(app: App): Signal<ImportJob | null> {
  const job = imports.get(app) ?? signal(null);
  imports.set(app, job);
  return job;
}

/** What the pane beside the list shows, and the ways to change that. */
function usePane(app: App, book: AddressBook) {
  const edited = useSignal<EditorProps["original"] | null>(null);
  const job = importOf(app);
  /** Runs `next` unless the user wants to keep a form with changes. */
  async function leave(next: () => void) {
    if (app.unsavedForms.size > 0 && !(await app.confirm(t("discardTitle"), t("discardChanges")))) return;
    edited.value = null;
    if (job.value?.progress.value === null) job.value = null;
    next();
  }
  return {
    edited,
    job,
    open: (contactId: Id | undefined) => void leave(() => app.go({ contactId })),
    create: (kind: "individual" | "group") => void leave(() => (edited.value = newCard(kind))),
    edit: async (id: Id) => {
      const found = await book.fetchWhole([id]).catch(() => null);
      if (found?.[0]) edited.value ??= found[0];
      else app.notify(t(found ? "contactGone" : "loadFailed"));
    },
    startImport: (files: File[], encoding?: string) =>
      void leave(() => {
        const started = new ImportJob(book);
        job.value = started;
        app.unsaved.add(started);
        void started.run(files, encoding).then(() => app.unsaved.delete(started));
      }),
  };
}

type Pane = ReturnType<typeof usePane>;

export function ContactsView() {
  const app = useApp();
  const book = AddressBook.of(app.store);
  const pane = usePane(app, book);
  const { contactId } = app.route.value;
  const open = book.cards.value.find(({ id }) => id === contactId);
  const [edited, job] = [pane.edited.value, pane.job.value];
  const Form = edited && isGroup(edited) ? GroupForm : ContactForm;
  function closeForm(id?: Id) {
    pane.edited.value = null;
    if (id) app.go({ contactId: id });
    document.querySelector<HTMLElement>(".contact-list")?.focus();
  }
  const content = edited ? (
    <Form key={edited} original={edited} onClose={closeForm} />
  ) : job ? (
    <ImportResult key={job} job={job} onRetry={pane.startImport} onClose={() => (pane.job.value = null)} />
  ) : (
    open && <ContactDetails key={open.id} listed={open} onEdit={() => void pane.edit(open.id)} />
  );
  return (
    <main class={`panes ${content ? "reading" : ""}`}>
      <ListSide book={book} pane={pane} />
      <div class="reading-pane">
        {content && (
          <div class="contact">
            <h1 class="to-list visually-hidden">{t("contacts")}</h1>
            <IconButton class="to-list" icon="back" label={t("contacts")} onClick={() => pane.open(undefined)} />
            {content}
          </div>
        )}
      </div>
    </main>
  );
}

function ListSide({ book, pane }: { book: AddressBook; pane: Pane }) {
  const app = useApp();
  const typed = useSignal("");
  const hasFailed = useSignal(false);
  const cards = useComputed(() => searchCards(book.cards.value, typed.value)).value;
  function load() {
    hasFailed.value = false;
    book.sync().catch(() => (hasFailed.value = true));
  }
  useSignalEffect(() => {
    contactChanges.value;
    load();
  });
  return (
    <section class="list-pane" aria-label={t("contacts")}>
      <div class="list-top">
        <IconButton icon="back" label={t("back")} onClick={() => app.openMailbox("inbox")} />
        <div class="search">
          <Icon name="search" />
          <input
            type="search"
            dir="auto"
            aria-label={t("searchContacts")}
            placeholder={t("searchContacts")}
            onInput={(event) => (typed.value = event.currentTarget.value)}
            onKeyDown={(event) => event.key === "Enter" && cards[0] && pane.open(cards[0].id)}
          />
        </div>
      </div>
      <ListHead cards={cards} pane={pane} />
      {hasFailed.value && (
        <p class="reminder warning" role="alert">
          <span>{t("loadFailed")}</span>
          <button type="button" onClick={load}>
            {t("tryAgain")}
          </button>
        </p>
      )}
      {cards.length > 0 ? (
        <ContactList
          key={typed.value}
          cards={cards}
          openId={app.route.value.contactId}
          onOpen={({ id }) => pane.open(id)}
          onDelete={(card) => deleteCards(app, [card])}
        />
      ) : (
        !hasFailed.value && (
          <p class="empty muted">
            {t(!book.isLoaded.value ? "loadingPart" : typed.value ? "noResults" : "noContacts")}
          </p>
        )
      )}
    </section>
  );
}

function ListHead({ cards, pane }: { cards: StoredCard[]; pane: Pane }) {
  const app = useApp();
  const picker = useRef<HTMLInputElement>(null);
  const count = t("contactCount", { count: formatCount(cards.length) });
  const deleteAll = async () => (await app.confirm(t("deleteListed"), count)) && deleteCards(app, cards);
  const commands: MenuCommand[] = [
    [t("newGroup"), () => pane.create("group")],
    [t("exportAs", { format: "vCard" }), () => void exportCards(app, "vcf")],
    [t("exportAs", { format: "CSV" }), () => void exportCards(app, "csv")],
  ];
  const isImporting = typeof pane.job.value?.progress.value === "number";
  if (!isImporting) commands.splice(1, 0, [`${t("importContacts")}…`, () => picker.current?.click()]);
  if (cards.length > 0) commands.push([t("deleteListed"), () => void deleteAll()]);
  return (
    <div class="list-head">
      <div class="list-title">
        <div>
          <h1>{t("contacts")}</h1>
          <span class="row-count" role="status">
            {cards.length > 0 && count}
          </span>
        </div>
        <button type="button" onClick={() => pane.create("individual")}>
          {t("newContact")}
        </button>
      </div>
      <CommandMenu class="icon-button" label={t("more")} commands={commands}>
        <Icon name="more" />
      </CommandMenu>
      <input
        ref={picker}
        type="file"
        multiple
        hidden
        onChange={({ currentTarget }) => {
          if (currentTarget.files?.length) pane.startImport([...currentTarget.files]);
          currentTarget.value = "";
        }}
      />
    </div>
  );
}
