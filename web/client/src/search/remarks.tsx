/** Notes above the results: what was not understood, and what was left out. */
import type { QueryResponse } from "../jmap/types.ts";
import type { MessageList } from "../mail/message-list.ts";
import { sortOf } from "../mail/sort-order.ts";
import { STARRED } from "../route.ts";
import { t } from "../texts/index.ts";
import { useApp } from "../ui/context.ts";
import { useLoaded } from "../ui/loaded.ts";
import { SearchLink } from "./search-link.tsx";

type OmittedRole = "trash" | "junk";

export function SearchRemarks({ search }: { search: string }) {
  const app = useApp();
  const merged = app.merged.value;
  // A folder needs to exist in only one of the accounts.
  const [first = [], ...others] = app.results.value.map(({ query }) => query.search?.unknown ?? []);
  const unknown = first.filter((term) => others.every((terms) => terms.includes(term)));
  const failed =
    merged?.lists.flatMap(({ failure, store }) => (failure.value ? store.connection.accountName : [])) ?? [];
  const isPartlySelected =
    app.selection.isAll && merged?.lists.some(({ store, total }) => store !== app.shown && total.value);
  // The results themselves load first.
  const hasLoaded = typeof app.rows?.total.value === "number";
  return (
    <div class="search-remarks" role="status">
      {failed.length > 0 && <p class="warning">{t("searchIncomplete", { names: failed.join(", ") })}</p>}
      {app.results.value.some((list) => list.isIndexing.value) && <p class="muted">{t("searchIndexing")}</p>}
      {isPartlySelected && <p class="muted">{t("oneAccountOnly")}</p>}
      {unknown.length > 0 && <p class="warning">{t("searchUnknown", { terms: unknown.join(", ") })}</p>}
      {hasLoaded &&
        search !== STARRED &&
        (["trash", "junk"] as const).map((role) => <OmittedMatches key={role} folder={role} search={search} />)}
    </div>
  );
}

function OmittedMatches({ folder, search }: { folder: OmittedRole; search: string }) {
  const lists = useApp().results.value;
  if (!useLoaded(lists, () => hasOmittedMatches(lists, folder))) return null;
  return (
    <p>
      <SearchLink query={`in:${folder} ${search}`}>{t("searchElsewhere", { folder: t(folder) })}</SearchLink>
    </p>
  );
}

async function hasOmittedMatches(lists: MessageList[], role: OmittedRole): Promise<boolean> {
  for (const { store, query } of lists) {
    const mailbox = query.search?.omitted.find((omitted) => omitted.role === role);
    if (!mailbox) continue;
    const args = { filter: query.search?.filterIn(mailbox.id), sort: sortOf(), limit: 1 };
    const found = await store.connection.call<QueryResponse>("Email/query", args).catch(() => null);
    if (found?.ids.length) return true;
  }
  return false;
}
