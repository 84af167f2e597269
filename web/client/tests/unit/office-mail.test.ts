/** What office mail needs: Outlook's quotations, phrases for attachments, templates, filed mail and earlier recipients. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Email, Identity } from "../../src/jmap/types.ts";
import { Composition } from "../../src/mail/composition.ts";
import { findRecipients, loadContacts } from "../../src/mail/contacts.ts";
import { emptyDraft, isAttachmentForgotten } from "../../src/mail/drafts.ts";
import { markerOf } from "../../src/mail/list-markers.ts";
import { MessageList } from "../../src/mail/message-list.ts";
import { textBlocks } from "../../src/mail/plain-text.ts";
import { forTemplate, withCurrentSignature, withoutSignature } from "../../src/mail/template-signature.ts";
import { Query } from "../../src/search/query.ts";
import { TestAccount } from "./account.ts";

const HEADER = "From: Ben\nSent: Monday\nTo: Anna\nSubject: Plan\n\n";

const folded = (text: string) => textBlocks(text).flatMap((block) => (block.isFolded ? block.text : []));

test("Outlook's plain quotation is folded from its first line, in each language", () => {
  for (const head of [
    ` -----Original Message-----\nFrom: \tBen\nSent:\tMonday\n\n`,
    "-----Ursprüngliche Nachricht-----\nVon: Ben\n\n",
    "-----Message d'origine-----\nDe : Ben\n\n",
    "----- Mensaje original -----\n",
    `________________________________\n${HEADER}`,
    `-----Eredeti üzenet-----\n${HEADER}`,
    HEADER,
    "Von: Ben\nGesendet: Montag\nAn: Anna;\nClara\nBetreff: Plan\n\n",
    "De\u00a0: Ben\nEnvoyé\u00a0: lundi\nÀ\u00a0: Anna\nObjet\u00a0: Plan\n\n",
    "*De:* Ben\n*Enviado el:* lunes\n*Para:* Anna\n*Asunto:* Plan\n\n",
  ]) {
    const quote = `${head}[EXTERNAL] Old\n> Older\n-- \nBen\n\n${HEADER}> Oldest\nText`;
    assert.deepEqual(folded(`Yes.\r\n\r\n-- \r\nAnna\r\n${quote}`), [quote]);
  }
});

test("forwarded text and answers within Outlook's quotation stay visible", () => {
  const quote = `-----Original Message-----\n${HEADER}`;
  for (const text of [
    `\n${quote}Only this`,
    `____________\n${HEADER}Only this`,
    `FYI\n---------- Forwarded message ---------\n${HEADER}New`,
    `Hello Ben,\n${quote}When?\nToday.`,
    `My answers are below.\n${quote}When?\nToday.`,
    `Antworten siehe unten\n${quote}Wann?\nHeute.`,
    `Mes remarques en rouge\n${quote}Quand ?\nDemain.`,
    `Thanks.\n${quote}When?\n[Anna] Today.`,
    `Thanks.\n${quote}> When?\nToday.`,
    "Your train:\nSeat 4\nFrom: Bonn\nDate: Monday\nTo: Ulm",
  ]) {
    assert.deepEqual(folded(text), [], text);
  }
  assert.ok(textBlocks(`Look\n${quote}New`, false).every(({ isFolded }) => !isFolded));
});

test("the attachment reminder knows office phrases, but not their other meanings", () => {
  const mentions = `I enclose the offer|PFA the report|Den Vertrag erhalten Sie als Anlage.|siehe Anlage|Gruß\nAnlagen: 2
    |Anliegend die Rechnung|die beiliegenden Unterlagen|Ich füge das Angebot bei.|Die Rechnung liegt bei.
    |Voici le devis joint.|les factures jointes|le bon de commande joint|l’offre signée jointe|en annexe|voir PJ
    |Nous vous joignons le plan|Je vous ai joint le plan|Está en el anexo.|Le anexo la factura|Se adjuntan los datos`;
  const others = `No strings attached|a joint venture|https://a.example/attachment/1|Die Anlage läuft wieder.
    |Mein Anliegen|Der Preis liegt bei 5 Euro.|Das hängt davon ab.|Le joint est usé.|un compte joint
    |Je les ai joints hier.|J’ai joint le client par téléphone.|Je me joins à vous.|el director adjunto
    |el edificio anexo|Tel. 555, anexo 204`;
  const draft = emptyDraft(undefined);
  const reminded = (texts: string, isWanted: boolean) =>
    texts.split(/\s*\|/).filter((text) => isAttachmentForgotten(draft, text) === isWanted);
  assert.deepEqual([reminded(mentions, false), reminded(others, true)], [[], []]);
});

const signer = (textSignature: string) => ({ textSignature, htmlSignature: "" }) as Identity;
const plain = (text: string) => ({ ...emptyDraft(undefined), text });

test("a plain template from an earlier version gets the current signature, and keeps its own words", () => {
  const now = "Anna Winter\nSales\n\n+49 40 222";
  const old = "Anna Winter\nSupport\n\n+49 (30) 111-1";
  for (const [saved, expected] of [
    [`Hello\n\n${old}\n`, `Hello\n\n${now}\n`],
    [`Hello\nRegards\n${old}\nP.S. Soon\n`, `Hello\nRegards\n\n${now}\n\nP.S. Soon\n`],
    [`Hello\n\n${old}\n\nBen wrote:\n> Anna Winter\n`, `Hello\n\n${now}\n\nBen wrote:\n> Anna Winter\n`],
    ["Hello\n-- \nSomeone else\n", `Hello\n\n${now}\n`],
    ...["Anna Winter will call.", "Total\n100.00", "Ask\nSales\n\nor not", "One\n--\nTwo"].map((text) => [
      `${text}\n`,
      `${text}\n\n${now}\n`,
    ]),
  ]) {
    assert.equal(withCurrentSignature(plain(saved ?? ""), signer(now)).text, expected);
  }
  assert.equal(withoutSignature(plain(`Hello\n\n${old}\n`), signer(now)).text, "Hello\n");
});

test("a new plain template loses its signature however much that has changed", () => {
  const [saved] = forTemplate(plain("Hello\n\nAnna\n"), { html: "", text: "", pictures: [] }, signer("Anna"));
  assert.equal(withCurrentSignature(saved, signer("The board")).text, "Hello\n\nThe board\n");
});

test("a template keeps the block after its separator if the identity has no signature", () => {
  const text = "Hello\n-- \nSales team\nTel. 040 111\n";
  for (const use of [withCurrentSignature, withoutSignature]) assert.equal(use(plain(text), signer("")).text, text);
});

async function openAccount() {
  const account = new TestAccount();
  const { store } = account.connect();
  await store.refreshMailboxes();
  const add = (folders: string[], subject: string, text: string, more: Partial<Email> = {}) => {
    const email = account.server.email(account.server.deliver(subject, text)) as Email;
    const places = store.mailboxes.value.filter(({ name }) => folders.includes(name));
    return Object.assign(email, { mailboxIds: Object.fromEntries(places.map(({ id }) => [id, true])) }, more).id;
  };
  return { account, store, add };
}

test("a search result stands for its matches and its mail in the inbox, but not for other filed mail", async () => {
  const { store, add } = await openAccount();
  const labelled = { keywords: { legal: true as const } };
  add(["Receipts"], "Lease", "The contract");
  add(["Inbox", "Travel"], "Lease", "A copy");
  add(["Sent"], "Lease", "My answer");
  const filed = add(["Receipts"], "Lease", "A walrus", labelled);
  const waiting = add(["Inbox"], "Lease", "A question");
  const reply = add(["Inbox"], "Lease", "The walrus again", labelled);
  const expected: [query: string, ids: string[], source?: string][] = [
    ["walrus", [filed, waiting, reply]],
    ["label:legal", [filed, waiting, reply]],
    ["again in:anywhere", [waiting, reply]],
    ["walrus in:receipts", [filed], "Receipts"],
    ["walrus in:inbox", [waiting, reply], "Inbox"],
  ];
  for (const [text, ids, source] of expected) {
    const search = new Query(text, store.mailboxes.value);
    const list = new MessageList(store, { mailboxId: null, filter: search.filter, isByThread: true, search });
    await list.show(0, 10);
    await new Promise((resolve) => setTimeout(resolve, 20));
    const found = list.rowEmails(list.idAt(0) ?? "").map(({ id }) => id);
    assert.deepEqual([found, store.mailbox(list.sourceId ?? "")?.name], [ids, source], text);
  }
});

test("recipients are suggested at once after sending, and found in Sent beyond its latest messages", async () => {
  const { account, store, add } = await openAccount();
  const [early, late] = [
    { name: null, email: "quirin.alt@old.example" },
    { name: "Zora", email: "zora@new.example" },
  ];
  add(["Sent"], "Early", "", { bcc: [early] });
  for (let number = 0; number < 320; number += 1) add(["Sent"], `Later ${number}`, "");
  const isKnown = async ({ email }: { email: string }) => (await loadContacts(store)).some((to) => to.email === email);
  assert.ok(!(await isKnown(early)));
  assert.ok((await findRecipients(store, "quirin.alt@o")).some(({ email }) => email === early.email));
  const { identities } = account.server;
  const composition = new Composition(store, identities, { ...emptyDraft(identities[0]), cc: [late] });
  await composition.send();
  await composition.settle();
  assert.ok(await isKnown(late));
  await composition.cancel();
  assert.ok(!(await isKnown(late)));
});

test("a Hebrew list keeps its numerals in plain text", () => {
  const markers = [1, 11, 15, 116, 900].map((number) => markerOf(number, "hebrew"));
  assert.deepEqual(markers, ["א.", "יא.", "טו.", "קטז.", "תתק."]);
});
