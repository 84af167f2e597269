import assert from "node:assert/strict";
import { test } from "node:test";
import type { Invocation } from "../../src/jmap/connection.ts";
import { EventParser } from "../../src/jmap/events.ts";
import { isSignedOut, SignedOut, unansweredSince } from "../../src/jmap/http.ts";
import { Canceled, type StoredEntry } from "../../src/jmap/outbox.ts";
import type { Email, GetResponse, SetResponse } from "../../src/jmap/types.ts";
import { TestAccount } from "./account.ts";

test("calls made at the same time travel together", async () => {
  const account = new TestAccount();
  const { connection } = account.connect();
  const answers = [connection.call("Core/echo", { a: 1 }), connection.call("Core/echo", { b: 2 })];
  assert.deepEqual(await Promise.all(answers), [
    { a: 1, accountId: "a1" },
    { b: 2, accountId: "a1" },
  ]);
  assert.equal(account.requests.length, 1);
});

test("a call that fails leaves the others alone", async () => {
  const { connection } = new TestAccount().connect();
  const unknown = connection.call("Calendar/get", {});
  const known = connection.call("Core/echo", {});
  await assert.rejects(unknown, { type: "unknownMethod" });
  await known;
});

test("a change whose answer was lost is sent again, byte for byte, and creates nothing twice", async () => {
  const account = new TestAccount();
  const { outbox } = account.connect();
  account.lostAnswers = 2;
  const create = { f1: { name: "Plans", parentId: null } };
  const [response] = await outbox.send((batch) => batch.call("Mailbox/set", { create }));
  const { created } = (response?.[1] ?? {}) as Partial<SetResponse<object>>;
  assert.ok(created?.f1);
  assert.equal(account.requests.length, 3);
  assert.equal(new Set(account.requests).size, 1);
  assert.equal(unansweredSince.value, null);
  assert.ok(outbox.isEmpty && ![...account.storage.items.keys()].some((key) => key.includes("outbox")));
});

test("calls are sent again until each has reached the store", async () => {
  const account = new TestAccount();
  const { connection } = account.connect();
  const away = { type: "serverUnavailable" };
  const echo: Invocation = ["Core/echo", {}, "c0"];
  account.failures.push([echo, ["error", away, "c1"]], [echo, ["Mailbox/set", { notUpdated: { m1: away } }, "c1"]]);
  const [, second] = await Promise.all([connection.call("Core/echo", {}), connection.call("Core/echo", { b: 2 })]);
  assert.deepEqual(second, { b: 2, accountId: "a1" });
  assert.equal(account.requests.length, 3);
});

const SENT_BUT_NOT_MOVED: Record<string, Invocation[]> = {
  "the store was away in between": [
    ["EmailSubmission/set", { created: { one: {} } }, "c0"],
    ["error", { type: "serverUnavailable" }, "c0"],
  ],
  "its repetition was refused": [
    ["EmailSubmission/set", { notCreated: { one: { type: "alreadyExists", existingId: "S1" } } }, "c0"],
  ],
};

for (const [reason, responses] of Object.entries(SENT_BUT_NOT_MOVED)) {
  test(`mail that was sent leaves the drafts, though ${reason}`, async () => {
    const account = new TestAccount();
    const { connection, outbox } = account.connect();
    const drafts = () => connection.call<{ ids: string[] }>("Email/query", { filter: { hasKeyword: "$draft" } });
    const [emailId = ""] = (await drafts()).ids;
    assert.ok(emailId);
    account.failures.push(responses);
    const args = { create: { one: { emailId } }, onSuccessUpdateEmail: { "#one": { "keywords/$draft": null } } };
    await outbox.send((batch) => batch.call("EmailSubmission/set", args));
    assert.equal(account.requests.filter((request) => request.includes("EmailSubmission/set")).length, 1);
    assert.ok(!(await drafts()).ids.includes(emailId));
  });
}

test("a page whose cookie has become another user's is signed out, and keeps its changes", async () => {
  const account = new TestAccount();
  const { outbox } = account.connect();
  account.failures.push([["error", { type: "accountNotFound" }, "c0"]]);
  await assert.rejects(
    outbox.send((batch) => batch.call("Email/set", {})),
    SignedOut,
  );
  assert.ok(isSignedOut.value && !outbox.isEmpty);
  isSignedOut.value = false;
});

test("changes outlive the page, but a message that has left with it is not sent again", async () => {
  const account = new TestAccount();
  const { outbox: before, connection } = account.connect();
  const { list } = await connection.call<GetResponse<Email>>("Email/get", { ids: null, properties: ["keywords"] });
  for (const isDraft of [true, false]) {
    const draftId = list.find((email) => "$draft" in email.keywords === isDraft)?.id ?? "";
    before.send((batch) => batch.call("Core/echo", { isDraft }), 60_000, draftId, draftId).catch(() => {});
  }
  const stored: StoredEntry[] = JSON.parse(account.storage.getItem("outbox") ?? "[]");
  before.close();
  account.requests.length = 0;
  const { outbox } = account.connect(stored.map((entry) => ({ ...entry, notBefore: 0 })));
  await outbox.idle();
  assert.deepEqual(
    account.requests.filter((request) => request.includes("echo")).map((request) => request.includes("true")),
    [true],
  );
});

test("what waits for its time can be taken back", async () => {
  const account = new TestAccount();
  const { outbox } = account.connect();
  const delayed = outbox.send((batch) => batch.call("Core/echo", {}), 60_000, "mine");
  assert.ok(outbox.cancel("mine"));
  await assert.rejects(delayed, Canceled);
  assert.ok(!outbox.cancel("mine"));
  assert.equal(account.requests.length, 0);
});

test("what has left with a page that comes back cannot be taken back", async () => {
  const account = new TestAccount();
  const { outbox } = account.connect();
  void outbox.send((batch) => batch.call("Core/echo", {}), 60_000, "mine");
  globalThis.navigator ??= {} as Navigator;
  outbox.flush();
  assert.ok(!outbox.cancel("mine"));
  await outbox.finish();
});

test("events are read however the stream is cut", () => {
  const stream = ': hello\r\n\r\nevent: state\r\ndata: {"a":\r\ndata: 1}\r\n\r\nevent: ping\ndata: {}\n\n';
  for (const size of [1, 2, 3, 7, stream.length]) {
    const parser = new EventParser();
    const events = [];
    for (let at = 0; at < stream.length; at += size) events.push(...parser.push(stream.slice(at, at + size)));
    assert.deepEqual(events, [
      { name: "state", data: '{"a":\n1}' },
      { name: "ping", data: "{}" },
    ]);
  }
});
