/** Creating, renaming and deleting labels, together with the rules and saved searches that use them. */
import type { App } from "../app.ts";
import type { EmailSummary, GetResponse } from "../jmap/types.ts";
import { queryExisting } from "../mail/bulk-change.ts";
import { define, removeDefinition } from "../mail/label-definitions.ts";
import { definitionOf, type LabelDefinition, labelName } from "../mail/labels.ts";
import { addsLabel, withoutLabel } from "../mail/rule-checks.ts";
import { isLabelQuery, labelTerm, replaceLabel, usesLabel } from "../search/label-terms.ts";
import { SavedSearches } from "../search/saved-searches.ts";
import { t } from "../texts/index.ts";
import { forgetKeyword } from "./account-labels.ts";

/** Keeps the spelling of a name, unless the label has a definition already. */
export function createLabel(app: App, keyword: string, name: string): void {
  if (!definitionOf(keyword))
    define(app.store, { keyword, name, color: "none" }).catch((error) => app.reportFailure(error));
}

/** Changes no message, because the keyword stays. */
export async function saveLabel(app: App, label: LabelDefinition): Promise<void> {
  const { keyword } = label;
  const searches = SavedSearches.of(app.connection);
  const { search } = app.route.peek();
  // The old name resolves only until the change.
  const queries = [search, ...(searches.all.peek() ?? []).map(({ query }) => query)];
  const affected = label.name === labelName(keyword) ? [] : queries.filter((query) => usesLabel(query, keyword));
  const byKeyword = new Map(affected.map((query) => [query, replaceLabel(query, keyword, `keyword:${keyword}`)]));
  const renamed = (query: string) =>
    byKeyword.has(query) ? replaceLabel(byKeyword.get(query) ?? "", keyword, labelTerm(keyword)) : query;
  const stored = define(app.store, label);
  if (byKeyword.has(search)) app.go({ search: renamed(search) });
  await stored;
  await searches.rewrite(renamed);
}

/** Takes the label off all of the user's own mail. The definition goes last, so a stopped deletion can be repeated. */
export async function deleteLabel(app: App, keyword: string): Promise<void> {
  const { store, filters } = app;
  const searches = SavedSearches.of(app.connection);
  await Promise.all([filters.isSupported && filters.load(), searches.load()]);
  const rules = filters.scripts.peek()?.rules.filter((rule) => addsLabel(rule, keyword)) ?? [];
  const using = searches.all.peek()?.filter(({ query }) => usesLabel(query, keyword)) ?? [];
  const removed = using.filter(({ query }) => isLabelQuery(query, keyword));
  const sentence = (key: "labelInRules" | "labelIsSearch" | "labelInSearches", items: { name: string }[]) =>
    items.length > 0 ? ` ${t(key, { names: items.map(({ name }) => name).join(", ") })}` : "";
  const question = [
    t("deleteLabelConfirm", { name: labelName(keyword) }),
    sentence("labelInRules", rules),
    sentence("labelIsSearch", removed),
    sentence(
      "labelInSearches",
      using.filter((search) => !removed.includes(search)),
    ),
  ];
  if (!(await app.confirm(t("deleteLabel"), question.join("")))) return;
  // Rules first, or new mail would bring the label back.
  if (rules.length > 0) await filters.changeRules((all) => all.map((rule) => withoutLabel(rule, keyword)));
  for (const { id } of removed) await searches.remove(id);
  const { view, search } = app.route.peek();
  if (view === "mail" && isLabelQuery(search, keyword)) app.openMailbox("inbox");
  const { state } = await store.connection.call<GetResponse<EmailSummary>>("Email/get", {
    ids: [],
    properties: ["id"],
  });
  app.jobs.start({
    store,
    ids: queryExisting(store, { hasKeyword: keyword }, state),
    includes: () => true,
    plan: () => ({ keywords: { [keyword]: false } }),
    text: t("labelDeleted"),
    undoLoaded: null,
    onComplete: () => {
      forgetKeyword(store, keyword);
      removeDefinition(store, keyword).catch((error) => app.reportFailure(error));
    },
  });
}
