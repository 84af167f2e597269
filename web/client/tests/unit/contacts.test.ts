/** The import's comparison, the form's patches, search and suggestions. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { searchCards } from "../../src/contacts/address-book.ts";
import { type Card, newCard, type StoredCard, titleOf } from "../../src/contacts/card.ts";
import { writeCsv } from "../../src/contacts/csv-writer.ts";
import { type FormValues, formValuesOf, patchBetween, withFormValues } from "../../src/contacts/form-values.ts";
import { planImport } from "../../src/contacts/import-plan.ts";
import { readContactFile } from "../../src/contacts/read-file.ts";
import { matchingAddresses, mergeSuggestions } from "../../src/mail/contacts.ts";

const plan = (text: string, stored: StoredCard[] = []) =>
  planImport(readContactFile(Buffer.from(text)).entries, stored);
const names = (entries: { card: Card }[]) => entries.map(({ card }) => titleOf(card));
const storedOf = (entries: { card: Card }[]) =>
  entries.map(({ card }, at) => ({ ...card, id: `c${at}` }) as StoredCard);
const vCard = (...lines: string[]) => ["BEGIN:VCARD", ...lines, "END:VCARD", ""].join("\n");

test("a second import adds nothing, also after an edit or by way of an export", async () => {
  const table = "Name,Email,Phone\nAda,a@example.org,030 1\nAda,other@example.org,\nADA,A@example.org,(030) 1\nBea,,";
  const first = await plan(table);
  assert.deepEqual([names(first.added), names(first.existing)], [["Ada", "Ada", "Bea"], ["ADA"]]);
  const stored = storedOf(first.added);
  assert.deepEqual(names((await plan(writeCsv(stored), stored)).added), []);
  stored[2] = { ...(stored[2] as StoredCard), name: { full: "Beatrix" } };
  assert.deepEqual(names((await plan(table, stored)).added), []);
});

test("different people with one uid are all added", async () => {
  const file = vCard("UID:1", "FN:Ada") + vCard("UID:1", "FN:Bea");
  const { added } = await plan(file);
  assert.deepEqual(names(added), ["Ada", "Bea"]);
  assert.deepEqual(names((await plan(file, storedOf(added))).added), []);
});

test("a stored contact's uid does not hide another person, but still finds the same one", async () => {
  const stored = storedOf((await plan(vCard("UID:1", "FN:Ada", "ORG:Acme", "EMAIL:a@example.org"))).added);
  const bea = vCard("UID:1", "FN:Bea", "ORG:Acme");
  const { added } = await plan(bea, stored);
  assert.deepEqual(names(added), ["Bea"]);
  assert.notEqual(added[0]?.card.uid, "1");
  assert.deepEqual(names((await plan(bea, [...stored, ...storedOf(added)])).added), []);
  assert.deepEqual(names((await plan(vCard("UID:1", "FN:Ada Lund", "EMAIL:a@example.org"), stored)).added), []);
});

test("a member whose uid is replaced stays in its group", async () => {
  const uid = "A".repeat(300);
  const { added, groups } = await plan(vCard(`UID:${uid}`, "FN:Ada") + vCard("FN:Team", `MEMBER:${uid}`));
  assert.deepEqual([...(groups[0]?.members ?? [])], [added[0]?.card.uid]);
});

test("the first member of a new group is patched by itself", () => {
  const group = newCard("group");
  assert.deepEqual(patchBetween(group, { ...group, members: { a: true } }), { "members/a": true });
});

test("categories and Apple's groups become groups, whose members may exist already", async () => {
  const stored: StoredCard[] = [
    { id: "c1", uid: "old", name: { full: "Bea" } },
    { id: "c2", uid: "choir", kind: "group", name: { full: "Choir" }, members: { old: true } },
  ];
  const members = ["X-ADDRESSBOOKSERVER-MEMBER:urn:uuid:A1", "X-ADDRESSBOOKSERVER-MEMBER:urn:uuid:B1"];
  const file =
    vCard("FN:Team", "X-ADDRESSBOOKSERVER-KIND:group", ...members) +
    vCard("UID:A1", "FN:Ada", "CATEGORIES:myContacts,choir,Team") +
    vCard("UID:B1", "FN:Bea", "CATEGORIES:Choir");
  const { groups } = await plan(file, stored);
  assert.deepEqual(
    groups.map(({ card, existing, members }) => [titleOf(card), existing?.id, [...members]]),
    [
      ["Team", undefined, ["A1", "old"]],
      ["choir", "c2", ["A1"]],
    ],
  );
});

const ANNA = {
  name: {
    components: [
      { kind: "title", value: "Dr." },
      { kind: "given", value: "Anna" },
      { kind: "surname", value: "Bérg" },
    ],
  },
  emails: { a: { address: "a@example.org", label: "School", "example.org:x": 1 }, b: { address: "b@example.org" } },
  phones: { p: { number: "tel:+49-30-123", features: { video: true } } },
  organizations: { o: { name: "Acme", units: [{ name: "Sales" }] } },
  addresses: { h: { full: "Weg 1, Köln" } },
  anniversaries: { w: { kind: "wedding", date: { year: 2010 } }, b: { kind: "birth", date: { month: 2, day: 3 } } },
  speakToAs: { pronouns: { p: { pronouns: "she" } } },
} as Card;

function patchFor(change: (values: FormValues) => Partial<FormValues>): unknown {
  const values = formValuesOf(ANNA);
  return JSON.parse(JSON.stringify(patchBetween(ANNA, withFormValues(ANNA, { ...values, ...change(values) }))));
}

test("the form writes only what was changed, and keeps what it does not know", () => {
  assert.deepEqual(
    patchFor(() => ({})),
    {},
  );
  assert.deepEqual(
    patchFor(() => ({ emails: [{ id: "a", type: "other", values: [" new@example.org "] }] })),
    {
      "emails/a": { address: "new@example.org", label: "School", "example.org:x": 1 },
      "emails/b": null,
    },
  );
  assert.deepEqual(
    patchFor(() => ({ company: "", birthday: "1984-02-03", note: "Hi" })),
    {
      "organizations/o": { units: [{ name: "Sales" }] },
      "anniversaries/b": { kind: "birth", date: { year: 1984, month: 2, day: 3 } },
      notes: { k1: { note: "Hi" } },
    },
  );
  assert.deepEqual(
    patchFor(() => ({ surname: "Tal" })),
    {
      "name/components": [
        { kind: "title", value: "Dr." },
        { kind: "given", value: "Anna" },
        { kind: "surname", value: "Tal" },
      ],
      "name/full": "Dr. Anna Tal",
    },
  );
});

test("a uid with a slash is escaped in a patch", () => {
  assert.deepEqual(patchBetween({ members: {} }, { members: { "a/b~": true } }), { "members/a~1b~0": true });
});

test("the search ignores case, accents, the order of words and the punctuation of numbers", () => {
  const found = ["berg ANNA", "30123", "sales koln", "anna tal"].map((text) => searchCards([ANNA], text).length);
  assert.deepEqual(found, [1, 1, 1, 0]);
});

test("suggestions are people written to, then groups, then contacts, and an exact address wins", () => {
  const [ada, bea] = [
    { name: "Ada Meier-Lénz", email: "ada@example.org" },
    { name: null, email: "ada@example.org.uk" },
  ];
  const [group, adam] = [
    { name: "Admins", email: "", members: [ada] },
    { name: "Adam", email: "x@example.org" },
  ];
  const known = mergeSuggestions([bea, { ...ada, name: null }], [group, ada, adam]);
  assert.deepEqual(matchingAddresses(known, "ad", []), [bea, ada, group, adam]);
  assert.deepEqual(matchingAddresses(known, "ad", [ada]), [bea, adam]);
  assert.deepEqual(matchingAddresses(known, "lenz, ada", []), [ada]);
  assert.deepEqual(matchingAddresses(known, "ada@example.org", []), [ada, bea]);
});
