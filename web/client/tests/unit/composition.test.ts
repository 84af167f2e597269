import assert from "node:assert/strict";
import { test } from "node:test";
import { SignedOut } from "../../src/jmap/http.ts";
import { Canceled } from "../../src/jmap/outbox.ts";
import type { Email, GetResponse, Identity } from "../../src/jmap/types.ts";
import { Composition, DraftSuperseded, type StoredDraft } from "../../src/mail/composition.ts";
import { attachmentOf, emptyDraft } from "../../src/mail/drafts.ts";
import { LocalDrafts } from "../../src/mail/local-drafts.ts";
import { waitingMailbox } from "../../src/mail/scheduled.ts";
import { unmarkOriginal } from "../../src/mail/sent-mail.ts";
import { PerhapsSent, Submission } from "../../src/mail/submission.ts";
import { Vault } from "../../src/session/vault.ts";
import { TestAccount } from "./account.ts";

const ANNA = { id: "i1", name: "Anna", email: "anna@example.org", textSignature: "" } as Identity;

async function openDrafts() {
  const account = new TestAccount();
  const { store, outbox, connection } = account.connect();
  await store.refreshMailboxes();
  const inMailbox = store.mailboxByRole("drafts")?.id;
  const idsOfDrafts = async () =>
    (await connection.call<{ ids: string[] }>("Email/query", { filter: { inMailbox } })).ids;
  const others = await idsOfDrafts();
  /** The drafts that the test has made. */
  const drafts = async () => {
    await outbox.idle();
    const ids = (await idsOfDrafts()).filter((id) => !others.includes(id));
    const args = { ids, properties: ["subject", "attachments"] };
    return (await connection.call<GetResponse<Email>>("Email/get", args)).list;
  };
  const save = (composition: Composition, subject: string) => {
    composition.change({ subject });
    return composition.save();
  };
  return { server: account.server, store, outbox, drafts, save };
}

test("a draft that finds no room does not cost the one before", async () => {
  const { server, store, drafts, save } = await openDrafts();
  const composition = new Composition(store, [ANNA], emptyDraft(ANNA));
  const subjects = async () => (await drafts()).map(({ subject }) => subject);
  await save(composition, "one");
  server.isFull = true;
  await assert.rejects(save(composition, "two"));
  assert.deepEqual(await subjects(), ["one"]);
  server.isFull = false;
  await save(composition, "three");
  assert.deepEqual(await subjects(), ["three"]);
});

test("a draft that is written on keeps its files, however often it is saved", async () => {
  const { server, store, drafts, save } = await openDrafts();
  const file = (name: string, cid: string | null) => {
    const blobId = server.addBlob(new TextEncoder().encode(name));
    return { blobId, name, size: name.length, type: "image/png", cid };
  };
  const attachments = [file("a.png", null), file("b.png", "b@x"), file("c.png", null)];
  const first = new Composition(store, [ANNA], { ...emptyDraft(ANNA), attachments });
  first.editorText = { html: "", text: "", pictures: [{ cid: "b@x", name: "b.png", data: "" }] };
  await save(first, "one");
  const [draft] = await drafts();
  const continued = {
    ...emptyDraft(ANNA),
    attachments: (draft?.attachments ?? []).map((part) => attachmentOf(part, part.cid)),
  };
  const composition = new Composition(store, [ANNA], continued, draft?.id);
  composition.editorText = first.editorText;
  for (const subject of ["two", "three", "four"]) await save(composition, subject);
  const [saved, ...more] = await drafts();
  assert.deepEqual([saved?.subject, more], ["four", []]);
  const contents = saved?.attachments.map(({ blobId }) => new TextDecoder().decode(server.blobs.get(blobId ?? "")));
  assert.deepEqual(contents, ["a.png", "b.png", "c.png"]);
});

test("a message that is taken back at any moment, and sent again, is sent once", async () => {
  const { server, store, drafts } = await openDrafts();
  const composition = new Composition(store, [ANNA], { ...emptyDraft(ANNA), to: [ANNA], bcc: [ANNA] });
  const whileSaved = composition.send();
  assert.ok(await composition.cancel());
  await assert.rejects(whileSaved, Canceled);
  await composition.send();
  assert.deepEqual([server.sent.length, await drafts()], [1, []]);
  const [[, { create }]] = JSON.parse(server.requests.find((body) => body.includes("HOLDFOR")) ?? "").methodCalls;
  assert.deepEqual(Object.values<{ envelope: object }>(create)[0]?.envelope, {
    mailFrom: { email: ANNA.email, parameters: { HOLDFOR: "15" } },
    rcptTo: [{ email: ANNA.email }],
  });
  assert.ok(await composition.cancel());
  assert.deepEqual([server.sent.length, (await drafts()).length], [0, 1]);
  await composition.send();
  server.held.clear();
  assert.ok(!(await composition.cancel()), "its time is over");
  assert.deepEqual([server.sent.length, await drafts()], [1, []]);
});

test("a message that is refused after the server has queued it is not called unsent", async () => {
  const account = new TestAccount();
  const { outbox, connection } = account.connect();
  const [draftId = ""] = (await connection.call<{ ids: string[] }>("Email/query", {})).ids;
  const { fetch } = globalThis;
  let isRefused = false;
  globalThis.fetch = async (url, init) => {
    const answer = await (await fetch(url, init)).json();
    const [[, result]] = answer.methodResponses;
    for (const [creation, { id }] of Object.entries<{ id: string }>(isRefused ? {} : result.created)) {
      Object.assign(result, { created: null, notCreated: { [creation]: { type: "alreadyExists", existingId: id } } });
      isRefused = true;
    }
    return Response.json(answer);
  };
  const email = { draftId, onSent: {}, onCanceled: {} };
  const submission = new Submission(outbox, { identity: ANNA, recipients: [ANNA], email });
  await assert.rejects(submission.accepted, PerhapsSent);
  assert.equal(account.server.sent.length, 1);
  assert.ok(await submission.cancel());
  assert.equal(account.server.sent.length, 0);
});

test("a draft that is discarded while it is saved can be taken back", async () => {
  const { store, outbox, drafts, save } = await openDrafts();
  const composition = new Composition(store, [ANNA], emptyDraft(ANNA));
  const saved = save(composition, "kept");
  const discarded = composition.discard();
  composition.restore();
  await Promise.all([saved, discarded]);
  assert.ok(outbox.isEmpty);
  assert.deepEqual(
    (await drafts()).map(({ subject }) => subject),
    ["kept"],
  );
});

test("a page that dies before or after any write to its storage leaves one sent message and no draft", async () => {
  for (let fatal = 1, hasDied = true; hasDied; fatal += 1) {
    const { server, store, drafts, save } = await openDrafts();
    let [stored, steps, die] = [null as StoredDraft | null, 0, (_: boolean) => {}];
    const step = () => (steps > 0 || stored?.sending) && ++steps === fatal && new Promise(() => die(true));
    const write = async (_: string, record: StoredDraft | null) => {
      const copy = structuredClone(record);
      await step();
      stored = copy;
      await step();
    };
    const host = { unsaved: new Set<object>(), shared: [] };
    const draft = { ...emptyDraft(ANNA), to: [ANNA] };
    const first = new Composition(store, [ANNA], draft, null, { ...host, local: { write, writeFile() {} } });
    await save(first, "one");
    first.change({ subject: "two" });
    const finished = first.send().then(() => first.settle());
    hasDied = await Promise.race([new Promise<boolean>((resolve) => (die = resolve)), finished.then(() => false)]);
    if (stored) {
      const next = Composition.fromStored(store, [ANNA], stored, host);
      await next.send().then(() => next.settle());
    }
    assert.deepEqual(
      [server.sent.map((id) => server.email(id)?.subject), await drafts()],
      [["two"], []],
      `step ${fatal}`,
    );
    assert.ok(hasDied || fatal > 8);
  }
});

const newHost = () => ({ unsaved: new Set<object>(), shared: [], isStopped: false });

test("typing while the session ends leaves one draft", async (t) => {
  const { store, drafts, save } = await openDrafts();
  const host = newHost();
  const first = new Composition(store, [ANNA], emptyDraft(ANNA), null, host);
  const expired = t.mock.method(globalThis, "fetch", async () => Response.json({}, { status: 401 }));
  await assert.rejects(save(first, "one"), SignedOut);
  host.isStopped = true;
  await assert.rejects(save(first, "two"), SignedOut);
  expired.mock.restore();
  await Composition.fromStored(store, [ANNA], first.stored(), newHost()).save();
  const subjects = (await drafts()).map(({ subject }) => subject);
  assert.deepEqual(subjects, ["two"]);
});

test("the next session gets an interrupted upload, and saves no untouched message", async (t) => {
  const { store, drafts } = await openDrafts();
  const first = new Composition(store, [ANNA], emptyDraft(ANNA), null, { ...newHost(), isStopped: true });
  await Composition.fromStored(store, [ANNA], first.stored(), newHost()).save();
  t.mock.method(store.connection, "upload", () => Promise.reject(new SignedOut()));
  await assert.rejects(first.attach(new File(["a"], "a.txt")), SignedOut);
  assert.deepEqual([(await drafts()).length, first.stored().uploads[0]?.name], [0, "a.txt"]);
});

test("browser storage that hangs is waited for only once", async (t) => {
  Object.assign(globalThis, { indexedDB: { open: () => ({}) } });
  const delays: number[] = [];
  t.mock.method(globalThis, "setTimeout", (run: () => void, ms: number) => delays.push(ms) && queueMicrotask(run));
  const local = new LocalDrafts(new Vault("a", null));
  assert.deepEqual([await local.ids(), await local.ids(), delays], [[], [], [10_000, 0]]);
});

test("a draft in the first format of browser storage is sent", async () => {
  const { server, store } = await openDrafts();
  const stored = JSON.parse(`{"id":"d","draft":{"identityId":"i1","from":{"name":null,"email":"anna@example.org"},
    "replyTo":null,"headers":{},"to":[{"name":null,"email":"ben@example.org"}],"cc":[],"bcc":[],"subject":"Old","html":"Hi",
    "text":null,"quote":null,"pendingQuote":null,"attachments":[],"inReplyTo":null,"references":null,"origin":null,
    "threadId":null},"editorText":{"html":"Hi","text":"Hi","pictures":[]},"emailId":null,"earlierIds":[],"isOpen":false,
    "isSuperseded":false,"uploads":[],"unanswered":null,"sending":{"id":"s","since":0,"sendAt":null,"plan":null}}`);
  await Composition.fromStored(store, [ANNA], stored, { unsaved: new Set(), shared: [] }).send();
  assert.equal(server.email(server.sent[0] ?? "")?.bodyValues.text?.value, "Hi");
});

test("an interrupted Send stops if another client has deleted the previous draft", async () => {
  const { server, store, save } = await openDrafts();
  let [stored, die] = [null as StoredDraft | null, () => {}];
  const write = async (_: string, record: StoredDraft | null) => {
    if (stored?.sending && stored.unanswered && !record?.unanswered) await new Promise(() => die());
    stored = structuredClone(record);
  };
  const host = { ...newHost(), local: { write, writeFile() {} } };
  const first = new Composition(store, [ANNA], { ...emptyDraft(ANNA), to: [ANNA] }, null, host);
  await save(first, "one");
  first.change({ subject: "two" });
  await Promise.race([new Promise<void>((resolve) => (die = resolve)), first.send()]);
  assert.ok(stored);
  await store.connection.call("Email/set", { destroy: [stored.emailId] });
  await assert.rejects(Composition.fromStored(store, [ANNA], stored, newHost()).send(), DraftSuperseded);
  assert.deepEqual(server.sent, []);
});

test("an interrupted Send asks if another client has sent the message and left the draft", async () => {
  for (const isSubmitted of [false, true]) {
    const account = new TestAccount();
    const { server } = account;
    const { store, connection } = account.connect();
    await store.refreshMailboxes();
    const first = new Composition(store, [ANNA], { ...emptyDraft(ANNA), to: [ANNA] });
    first.change({ subject: "one" });
    await first.save();
    const draftId = first.stored().emailId ?? "";
    const plan = { identity: ANNA, recipients: [ANNA], email: { draftId, onSent: {}, onCanceled: {} } };
    const sending = { id: "s", since: Date.now(), sendAt: null, plan: isSubmitted ? plan : null };
    const copy = { mailboxIds: {}, keywords: {}, bodyValues: {}, from: [ANNA], to: [ANNA], subject: "one" };
    await connection.call("Email/set", { create: { copy } });
    const create = { s: { emailId: draftId, envelope: { mailFrom: {} } } };
    const body = JSON.stringify({ methodCalls: [["EmailSubmission/set", { create }, "c0"]] });
    const page = account.connect(isSubmitted ? [{ id: "s", body, notBefore: 0, draftId }] : []);
    await page.store.refreshMailboxes();
    const next = Composition.fromStored(page.store, [ANNA], { ...first.stored(), sending }, newHost());
    await assert.rejects(next.send(), DraftSuperseded);
    assert.equal(server.sent.length, 0);
    await next.send();
    assert.equal(server.sent.length, 1, "a second click sends it");
  }
});

test("the user's own folder Scheduled is taken over only if it is empty", async () => {
  for (const isEmpty of [true, false]) {
    const { store } = await openDrafts();
    await store.connection.call("Mailbox/set", { create: { own: { name: "Scheduled", parentId: null } } });
    await store.refreshMailboxes();
    const own = store.mailboxes.value.find(({ name }) => name === "Scheduled")?.id ?? "";
    const email = { mailboxIds: { [own]: true }, keywords: {}, bodyValues: {} };
    if (!isEmpty) await store.connection.call("Email/set", { create: { email } });
    const { id, name, role } = await waitingMailbox(store);
    assert.deepEqual([id === own, name, role], [isEmpty, isEmpty ? "Scheduled" : "Scheduled 2", "scheduled"]);
  }
});

test("a canceled reply takes back the original's mark, unless an earlier reply was sent", async () => {
  for (const hasEarlier of [false, true]) {
    const { server, store } = await openDrafts();
    const add = async (fields: object) => {
      const create = { x: { mailboxIds: {}, keywords: {}, bodyValues: {}, from: [ANNA], ...fields } };
      return (await store.connection.call<{ created: { x: Email } }>("Email/set", { create })).created.x.id;
    };
    const original = await add({ keywords: { $answered: true } });
    const references = server.email(original)?.messageId;
    if (hasEarlier) await add({ references, inReplyTo: references });
    await unmarkOriginal(store, [], await add({ references, inReplyTo: references, keywords: { $draft: true } }));
    assert.equal(Boolean(server.email(original)?.keywords.$answered), hasEarlier);
  }
});
