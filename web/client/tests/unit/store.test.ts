import assert from "node:assert/strict";
import { test } from "node:test";
import type { NameSet } from "../../src/jmap/types.ts";
import { removalFrom } from "../../src/mail/changes.ts";
import { loadContacts } from "../../src/mail/contacts.ts";
import { MessageList } from "../../src/mail/message-list.ts";
import { TestAccount } from "./account.ts";

async function openInbox(account = new TestAccount()) {
  const { store, outbox } = account.connect();
  await store.refreshMailboxes();
  const mailboxId = store.mailboxByRole("inbox")?.id ?? "";
  const query = { mailboxId, filter: { inMailbox: mailboxId }, isByThread: true };
  const list = new MessageList(store, query);
  store.onChanged = () => list.refresh();
  await list.show(0, 10);
  const settled = async () => {
    while (!outbox.isEmpty) await new Promise((resolve) => setTimeout(resolve, 1));
    await list.refresh();
  };
  return { account, store, list, settled };
}

test("one request brings the first rows, whatever the folder holds", async () => {
  const { account, list } = await openInbox();
  assert.equal(account.requests.length, 2);
  assert.ok(list.idAt(0) && list.idAt(39) && !list.idAt(40));
  assert.ok((list.total.value ?? 0) > 100);
  await list.show(95, 105);
  assert.ok(list.idAt(100) && !list.idAt(60));
});

test("a large account shows its first rows before they are counted", async (context) => {
  const { account, list: counted } = await openInbox();
  const { store } = account.connect();
  store.mailboxes.value = counted.store.mailboxes.value.map((mailbox) => ({ ...mailbox, totalEmails: 10_000 }));
  context.mock.timers.enable({ apis: ["setTimeout"] });
  const list = new MessageList(store, counted.query);
  await list.show(0, 10);
  assert.deepEqual([list.size, list.loadedIds], [null, counted.loadedIds]);
  const refresh = context.mock.method(list, "refresh");
  context.mock.timers.tick(250);
  await refresh.mock.calls[0]?.result;
  assert.deepEqual([list.size, list.loadedIds], [counted.size, counted.loadedIds]);
  const next = new MessageList(store, counted.query);
  await next.show(0, 10);
  assert.equal(next.size, counted.size, "later lists are counted at once");
});

test("a search goes on only as far as its rows are looked at", async () => {
  const { store, account } = await openInbox();
  const search = new MessageList(store, { mailboxId: null, filter: {}, isByThread: false });
  await search.show(0, 10);
  assert.deepEqual([search.total.value, search.size, search.loadedIds.length], [41, null, 40]);
  for (let row = 40; search.size === null; row += 40) await search.show(row - 10, row);
  const { ids } = await store.connection.call<{ ids: string[] }>("Email/query", {});
  assert.deepEqual(search.loadedIds, ids);
  await search.show(0, 10);
  await search.refresh();
  assert.equal(search.size, ids.length);
  assert.deepEqual(search.loadedIds, ids.slice(0, 40), "the others may have changed");
  assert.ok(account.requests.at(-1)?.includes('"calculateTotal":false'));
});

test("a conversation is one row, with those who wrote it", async () => {
  const { list } = await openInbox();
  const id = list.idAt(0) ?? "";
  assert.equal(list.rowEmails(id).length, 2);
  assert.equal(list.rowConversation(id).length, 3);
});

test("archived mail leaves the list at once, stays away, and comes back by its opposite", async () => {
  const { store, list, settled, account } = await openInbox();
  const [first = "", second] = [list.idAt(0), list.idAt(1)];
  const total = list.total.value ?? 0;
  const [inbox, archive] = [store.mailboxByRole("inbox")?.id ?? "", store.mailboxByRole("archive")?.id ?? ""];
  const change = { mailboxIds: { [inbox]: false, [archive]: true } };
  const changes = new Map(list.rowEmails(first).map((email) => [email.id, change]));
  const inverse = store.inverseOf(changes);
  const unread = store.mailbox(inbox)?.unreadEmails ?? 0;
  store.change(changes);
  list.withdrawMoved();
  assert.equal(list.idAt(0), second);
  assert.equal(store.mailbox(inbox)?.unreadEmails, unread - 1);
  // An answer that knows nothing of the change does not bring it back.
  await list.refresh();
  await settled();
  assert.equal(list.idAt(0), second);
  assert.equal(list.total.value, total - 1);
  store.change(inverse);
  list.returnMoved();
  assert.equal(list.idAt(0), first);
  await settled();
  assert.equal(list.idAt(0), first);
  assert.deepEqual(account.refusals, []);
});

test("mail that another folder has, too, only leaves the one that is emptied", () => {
  const emails: { id: string; mailboxIds: NameSet }[] = [
    { id: "M1", mailboxIds: { trash: true } },
    { id: "M2", mailboxIds: { trash: true, plans: true } },
  ];
  const { destroyed, leaving } = removalFrom("trash", emails);
  assert.deepEqual(destroyed, ["M1"]);
  assert.deepEqual([...leaving], [["M2", { mailboxIds: { trash: false } }]]);
});

test("a change of more emails than one call takes is cut into several", async () => {
  const { store, list, settled, account } = await openInbox();
  store.connection.limits.maxObjectsInSet = 16;
  store.change(new Map(list.loadedIds.map((id) => [id, { keywords: { $flagged: true } }])));
  await settled();
  const { methodCalls } = JSON.parse(account.requests.find((request) => request.includes("Email/set")) ?? "");
  assert.equal(methodCalls.length, 3);
  const { ids } = await store.connection.call<{ ids: string[] }>("Email/query", { filter: { hasKeyword: "$flagged" } });
  assert.ok(list.loadedIds.every((id) => ids.includes(id)));
});

test("what the server refuses is shown as it was", async () => {
  const { store, list, account } = await openInbox();
  const id = list.idAt(1) ?? "";
  const execute = account.server.execute.bind(account.server);
  account.server.execute = (body) => {
    const answer = execute(body.replace("Email/set", "Core/echo"));
    if (!body.includes("Email/set")) return answer;
    return { methodResponses: [["Email/set", { notUpdated: { [id]: { type: "overQuota" } } }, "c0"]] };
  };
  store.change(new Map([[id, { keywords: { $flagged: true } }]]));
  assert.ok(store.email(id)?.keywords.$flagged);
  while (account.refusals.length === 0) await new Promise((resolve) => setTimeout(resolve, 1));
  assert.ok(!store.email(id)?.keywords.$flagged);
});

test("a text that is fetched ahead is not asked for again when it is opened", async () => {
  const { account, store, list } = await openInbox();
  const id = list.idAt(1) ?? "";
  account.requests.length = 0;
  const loads = [store.loadFullEmails([id]), store.loadFullEmails([id])];
  await loads[1];
  assert.ok(store.fullEmail(id));
  assert.equal(account.requests.length, 1);
});

test("the next user of a page is not offered the recipients of the one before", async () => {
  const before = new TestAccount().connect();
  await before.store.refreshMailboxes();
  assert.ok((await loadContacts(before.store)).length > 0);
  const next = new TestAccount().connect();
  await next.store.refreshMailboxes();
  const filter = { inMailbox: next.store.mailboxByRole("sent")?.id };
  const { ids } = await next.connection.call<{ ids: string[] }>("Email/query", { filter });
  await next.connection.call("Email/set", { destroy: ids });
  assert.deepEqual(await loadContacts(next.store), []);
});

test("a change of more emails than one request takes is cut into several", async () => {
  const { store, list, account } = await openInbox();
  Object.assign(store.connection.limits, { maxObjectsInSet: 4, maxCallsInRequest: 5 });
  const changed = new Promise<void>((resolve) => {
    store.onChanged = async () => resolve();
  });
  store.change(new Map(list.loadedIds.map((id) => [id, { keywords: { $flagged: true } }])));
  await changed;
  const requests = account.requests.filter((request) => request.includes("Email/set"));
  assert.deepEqual(
    requests.map((request) => JSON.parse(request).methodCalls.length),
    [5, 5],
  );
  assert.ok(list.loadedIds.every((id) => account.server.email(id)?.keywords.$flagged));
});

test("a pending deletion spares mail that has left the folder, and mail that is taken out of it", async () => {
  const { account, store, list, settled } = await openInbox();
  const ids = [0, 1, 2].map((row) => list.idAt(row) ?? "");
  const [moved = "", spared = ""] = ids;
  store.destroy(ids, 60_000, "deletion", store.mailboxByRole("inbox")?.id);
  store.spare(spared);
  assert.ok(!account.storage.getItem("outbox")?.includes(`"${spared}\\"`), "a closing page would send it");
  const update = { [moved]: { mailboxIds: { [store.mailboxByRole("drafts")?.id ?? ""]: true } } };
  await store.connection.call("Email/set", { update });
  await store.outbox.finish();
  await settled();
  assert.deepEqual(
    ids.filter((id) => account.server.email(id)),
    [moved, spared],
  );
});

test("a deletion spares mail that leaves the folder just after the client's check", async () => {
  const { account, store, list, settled } = await openInbox();
  const [moved = "", deleted = ""] = list.loadedIds;
  const readPlaces = store.readPlaces.bind(store);
  store.readPlaces = async (ids) => {
    const places = await readPlaces(ids);
    const update = { [moved]: { mailboxIds: { [store.mailboxByRole("drafts")?.id ?? ""]: true } } };
    await store.connection.call("Email/set", { update });
    return places;
  };
  store.destroy([moved, deleted], 60_000, "deletion", store.mailboxByRole("inbox")?.id);
  await store.outbox.finish();
  await settled();
  assert.deepEqual(
    [moved, deleted].filter((id) => account.server.email(id)),
    [moved],
  );
});

test("the deletion that a closing page sends spares mail that has left the folder", async () => {
  const { account, store, list } = await openInbox();
  const [moved = "", deleted = ""] = list.loadedIds;
  store.destroy([moved, deleted], 60_000, "deletion", store.mailboxByRole("inbox")?.id);
  store.outbox.close();
  const update = { [moved]: { mailboxIds: { [store.mailboxByRole("drafts")?.id ?? ""]: true } } };
  await store.connection.call("Email/set", { update });
  account.server.execute(JSON.parse(account.storage.getItem("outbox") ?? "")[0].body);
  assert.deepEqual(
    [moved, deleted].filter((id) => account.server.email(id)),
    [moved],
  );
});
