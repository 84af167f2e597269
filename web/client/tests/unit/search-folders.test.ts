import assert from "node:assert/strict";
import { test } from "node:test";
import { SavedSearches } from "../../src/search/saved-searches.ts";
import { followFolders } from "../../src/search/search-folders.ts";
import { TestAccount } from "./account.ts";

test("a saved search follows a folder that another program has renamed", async (context) => {
  const account = new TestAccount();
  const { store, connection } = account.connect();
  const create = { own: { name: "Trips", parentId: null } };
  const { created } = await connection.call<{ created: { own: { id: string } } }>("Mailbox/set", { create });
  await store.refreshMailboxes();
  const searches = SavedSearches.of(connection);
  searches.all.value = [{ id: "s", name: "Hotels", query: "hotel -in:Voyages" }];
  context.mock.method(searches, "rewrite", async (edit: (query: string) => string) => {
    searches.all.value = (searches.all.value ?? []).map((search) => ({ ...search, query: edit(search.query) }));
  });
  const folder = { accountId: connection.accountId, mailboxId: created.own.id };
  account.failures.push([["SearchFolder/get", { list: [{ id: "f", name: "voyages", ...folder }] }, "c0"]]);
  // The server in memory knows no `SearchFolder/set`.
  await assert.rejects(followFolders(searches, store, []));
  assert.equal(searches.all.value[0]?.query, 'hotel -in:"Trips"');
  const [[, stored]] = JSON.parse(account.requests.at(-1) ?? "").methodCalls;
  assert.deepEqual([stored.create, stored.destroy], [{ f0: { name: "trips", ...folder } }, ["f"]]);
});
