/** Saved searches in the side bar, and their commands above the results. */
import { useEffect } from "preact/hooks";
import { t } from "../texts/index.ts";
import { useApp } from "../ui/context.ts";
import { Icon, IconButton } from "../ui/icons.tsx";
import { SavedSearches } from "./saved-searches.ts";
import { followFolders } from "./search-folders.ts";
import { SearchLink } from "./search-link.tsx";

/** Length of the query's start that is proposed as a name. */
const PROPOSED_NAME_CHARS = 60;

export function SavedSearchLinks({ onPick }: { onPick: () => void }) {
  const { connection, store, shared } = useApp();
  const searches = SavedSearches.of(connection);
  const paths = [store, ...shared.stores.value].map(({ mailboxes }) =>
    mailboxes.value.map(({ id, name, parentId }) => [id, name, parentId]),
  );
  // A string, so that a refused rewrite is not repeated until something changes.
  const inputs = JSON.stringify([searches.all.value, paths]);
  useEffect(() => void followFolders(searches, store, shared.stores.peek()).catch(() => {}), [inputs]);
  // Changes are not pushed, but a user who has made one in another browser has left this window.
  useEffect(() => {
    const load = () => void searches.load().catch(() => {});
    load();
    addEventListener("focus", load);
    return () => removeEventListener("focus", load);
  }, [searches]);
  if (!searches.all.value?.length) return null;
  return (
    <ul class="saved-searches" aria-label={t("savedSearches")}>
      {searches.all.value.map(({ id, name, query }) => (
        <li key={id}>
          <SearchLink query={query} onPick={onPick}>
            <Icon name="search" />
            <span class="folder-name" dir="auto">
              {name}
            </span>
          </SearchLink>
        </li>
      ))}
    </ul>
  );
}

export function SavedSearchCommands({ query }: { query: string }) {
  const app = useApp();
  const searches = SavedSearches.of(app.connection);
  if (!searches.all.value) return null;
  const saved = searches.all.value.find((search) => search.query === query);
  const title = t(saved ? "renameSearch" : "saveSearch");
  const report = (error: unknown) => app.reportFailure(error);

  async function save() {
    const value = saved?.name ?? [...query].slice(0, PROPOSED_NAME_CHARS).join("");
    const name = await app.ask({ title, text: "", action: t("save"), field: { label: t("name"), value } });
    if (name === null) return;
    await (saved ? searches.rename(saved.id, name || value) : searches.create(name || value, query));
    app.notify(t("saved"));
  }

  async function remove() {
    if (!saved) return;
    await searches.remove(saved.id);
    app.notify(t("searchRemoved"), () => searches.create(saved.name, query).catch(report));
  }

  return (
    <>
      <IconButton
        icon={saved ? "drafts" : "plus"}
        label={title}
        caption={saved ? undefined : t("save")}
        onClick={() => save().catch(report)}
      />
      {saved && <IconButton icon="close" label={t("removeSearch")} onClick={() => remove().catch(report)} />}
    </>
  );
}
