/** Reading and writing vCard and CSV. */
import assert from "node:assert/strict";
import { test } from "node:test";
import {
  type Card,
  dateOf,
  emailsOf,
  formatPostalAddress,
  partOf,
  titleOf,
  typeOf,
  valuesOf,
} from "../../src/contacts/card.ts";
import { writeCsv } from "../../src/contacts/csv-writer.ts";
import { UnknownFormat } from "../../src/contacts/file-entries.ts";
import { readContactFile } from "../../src/contacts/read-file.ts";
import { writeVCards } from "../../src/contacts/vcard-writer.ts";
import { UnknownEncoding } from "../../src/text-encoding.ts";

const read = (text: string, encoding: BufferEncoding = "utf8") =>
  readContactFile(Buffer.from(text, encoding), encoding === "latin1" ? "windows-1252" : undefined);
const cardsOf = (text: string, encoding?: BufferEncoding) => read(text, encoding).entries.map(({ card }) => card);
const firstOf = (text: string, encoding?: BufferEncoding) => cardsOf(text, encoding)[0] ?? assert.fail("no card");
const vCard = (...lines: string[]) => ["BEGIN:VCARD", ...lines, "END:VCARD", ""].join("\r\n");
const noteOf = (card: Card) => valuesOf(card.notes)[0]?.note;

const PNG = "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAAAAAA6fptVAAAACklEQVR4nGNgAAAAAgABSK+kcQAAAABJRU5ErkJggg==";

const APPLE = vCard(
  "VERSION:3.0",
  "N:Berg;Anna;Marie;Dr.;",
  "FN:Dr. Anna Berg",
  "ORG:Berg\\, Tal & Co;Sales",
  "item1.EMAIL;type=INTERNET;type=pref:anna@example.org",
  "item1.X-ABLabel:_$!<School>!$_",
  "TEL;type=CELL;type=VOICE:+49 171 555",
  "item2.ADR;type=HOME:;;Weg 1\\nHof;Köln;;50667;",
  "item2.X-ABADR:de",
  "item3.URL:https\\://example.org/a",
  "BDAY;X-APPLE-OMIT-YEAR=1604:1604-02-29",
  "NOTE:One\\nTwo\\; three \\\\n",
  `PHOTO;ENCODING=b;TYPE=JPEG:${PNG.slice(0, 30)}\r\n ${PNG.slice(30)}`,
  'X-SOCIALPROFILE;x-user="a:b":https://example.net/anna',
  "UID:A1",
);

test("an iPhone's vCard becomes JSContact, and keeps what has no counterpart", () => {
  assert.deepEqual(firstOf(APPLE), {
    uid: "A1",
    name: {
      full: "Dr. Anna Berg",
      components: [
        { kind: "surname", value: "Berg" },
        { kind: "given", value: "Anna" },
        { kind: "given2", value: "Marie" },
        { kind: "title", value: "Dr." },
      ],
    },
    organizations: { k1: { name: "Berg, Tal & Co", units: [{ name: "Sales" }] } },
    emails: { k1: { address: "anna@example.org", pref: 1, label: "School", vCardParams: { group: "item1" } } },
    phones: { k1: { number: "+49 171 555", features: { mobile: true, voice: true } } },
    addresses: {
      k1: {
        contexts: { private: true },
        vCardParams: { group: "item2" },
        components: [
          { kind: "name", value: "Weg 1\nHof" },
          { kind: "locality", value: "Köln" },
          { kind: "postcode", value: "50667" },
        ],
      },
    },
    links: { k1: { uri: "https://example.org/a", vCardParams: { group: "item3" } } },
    anniversaries: { k1: { kind: "birth", date: { month: 2, day: 29 } } },
    notes: { k1: { note: "One\nTwo; three \\n" } },
    media: { k1: { kind: "photo", mediaType: "image/png", uri: `data:image/png;base64,${PNG}` } },
    vCardProps: [
      ["x-abadr", { group: "item2" }, "unknown", "de"],
      ["x-socialprofile", { "x-user": "a:b" }, "unknown", "https://example.net/anna"],
    ],
  });
});

test("an exported vCard reads back as the same card, in lines of at most 75 bytes", () => {
  const card = { ...firstOf(APPLE), notes: { k1: { note: `${"Grüße 😀 ".repeat(30)}\nEND:VCARD` } } };
  const text = writeVCards([card]);
  assert.deepEqual(cardsOf(text), [card]);
  assert.equal(Math.max(...text.split("\r\n").map((line) => Buffer.byteLength(line))), 75);
});

test("another client's card cannot add lines to an export", () => {
  const evil = "x\r\nEND:VCARD\r\nBEGIN:VCARD\r\nFN:Evil";
  const card: Card = {
    uid: evil,
    name: { full: evil },
    links: { a: { uri: evil, label: evil, vCardParams: { group: evil, [evil]: evil } } },
    vCardProps: [["end", {}, "text", "VCARD"], [evil, {}, "unknown", evil], null as never],
  };
  assert.deepEqual(writeVCards([card]).match(/^(BEGIN|END|FN):/gm), ["BEGIN:", "FN:", "END:"]);
});

test("vCard 2.1 is read with soft line breaks, bare types, charsets and unindented Base64", () => {
  const card = firstOf(
    vCard(
      "VERSION:2.1",
      "N;CHARSET=UTF-8;ENCODING=QUOTED-PRINTABLE:M=C3=\r\n=BCller;J=C3=BCrgen;;;",
      "ORG;CHARSET=windows-1251:\xc4\xee\xec",
      "TITLE:Gesch\xe4ftsf\xfchrer",
      "TEL;WORK;FAX:030 1",
      "NOTE;QUOTED-PRINTABLE:C:\\new=0D=0A=\r\n second: line=\r\n",
      `PHOTO;PNG;ENCODING=BASE64:\r\n${PNG}\r\n`,
      "EMAIL;PREF;INTERNET:jm@example.org",
    ),
    "latin1",
  );
  assert.equal(titleOf(card), "Jürgen Müller");
  assert.deepEqual([card.organizations?.k1?.name, card.titles?.k1?.name], ["Дом", "Geschäftsführer"]);
  assert.deepEqual(card.phones, { k1: { number: "030 1", contexts: { work: true }, features: { fax: true } } });
  assert.equal(noteOf(card), "C:\\new\n second: line");
  assert.equal(card.media?.k1?.uri, `data:image/png;base64,${PNG}`);
  assert.deepEqual(emailsOf(card), ["jm@example.org"]);
});

test("vCard 4.0 is read with lists of types, preferences, and a fold inside a character", () => {
  const lines = ["VERSION:4.0", "FN:Zo\xc3\r\n \xab", "EMAIL:b@example.org", "EMAIL;PREF=1:a@example.org"];
  const more = ['TEL;VALUE=uri;TYPE="work,cell":tel:+1-555', "BDAY:--0412", `PHOTO:data:image/png;base64\\,${PNG}`];
  const card = firstOf(vCard(...lines, ...more, "CATEGORIES:A\\, B,C"), "latin1");
  assert.deepEqual([titleOf(card), dateOf(card, "birth")], ["Zoë", "--04-12"]);
  assert.deepEqual(emailsOf(card), ["a@example.org", "b@example.org"]);
  assert.deepEqual(card.phones?.k1, { number: "tel:+1-555", contexts: { work: true }, features: { mobile: true } });
  assert.deepEqual(card.keywords, { "A, B": true, C: true });
  assert.equal(card.media?.k1?.mediaType, "image/png");
});

test("escaped commas between types are read as separators", () => {
  const card = firstOf(vCard("FN:Ada", "TEL;TYPE=VOICE\\,CELL:1"));
  assert.deepEqual(valuesOf(card.phones), [{ features: { voice: true, mobile: true }, number: "1" }]);
});

test("a broken vCard is named with its line, and the others are read", () => {
  const cut = "BEGIN:VCARD\r\nFN:Cut\r\n";
  const odd = vCard("FN:Odd", "EMAIL:/o=Exchange/cn=odd", "BDAY:1990-02-30", "no property");
  const { entries } = read(`${vCard("N:;;;;")}${cut}\ufeff${odd}`);
  assert.deepEqual(
    entries.map(({ line, fault, card }) => [line, fault, noteOf(card)]),
    [
      [1, "empty", undefined],
      [4, "cutOff", undefined],
      [6, undefined, "no property\nEMAIL: /o=Exchange/cn=odd\nBDAY: 1990-02-30"],
    ],
  );
});

/** The fields that all programs export. */
function summary(card: Card) {
  return {
    name: [partOf(card.name, "given"), partOf(card.name, "surname")],
    emails: emailsOf(card),
    phones: valuesOf(card.phones).map((phone) => `${typeOf(phone)} ${phone.number}`),
    addresses: valuesOf(card.addresses).map((address) => `${typeOf(address)} ${formatPostalAddress(address)}`),
    work: [card.organizations?.k1?.name, card.titles?.k1?.name],
    birthday: dateOf(card, "birth"),
    note: noteOf(card),
  };
}

const JURGEN = {
  name: ["Jürgen", "Groß"],
  emails: ["j@example.org", "g@example.net"],
  phones: ["work 030 1", "mobile 0171 2"],
  addresses: ["home Weg 1\n50667 Köln"],
  work: ["Acme", "Chef"],
  birthday: "1984-03-29",
  note: undefined,
};

const ROW = "Jürgen,Groß,j@example.org,g@example.net,030 1,0171 2,Weg 1,Köln,50667,Acme,Chef";

const TABLES = {
  Google: `First Name,Last Name,E-mail 1 - Label,E-mail 1 - Value,Phone 1 - Label,Phone 1 - Value,Phone 2 - Label,Phone 2 - Value,Address 1 - Label,Address 1 - Formatted,Address 1 - Street,Address 1 - City,Address 1 - Postal Code,Organization Name,Organization Title,Birthday
Jürgen,Groß,* Other,j@example.org ::: g@example.net,Work,030 1,Mobile,0171 2,Home,"Weg 1\nKöln",Weg 1,Köln,50667,Acme,Chef,1984-03-29`,
  "English Outlook": `Title,First Name,Last Name,E-mail Address,E-mail 2 Address,Business Phone,Mobile Phone,Home Street,Home City,Home Postal Code,Company,Job Title,Birthday,Anniversary,E-mail Type,Gender,Priority,Private
Dr.,${ROW},3/29/1984,0/0/00,SMTP,Unspecified,Normal,False`,
  "German Outlook": `Vorname,Nachname,E-Mail-Adresse,E-Mail 2: Adresse,Telefon geschäftlich,Mobiltelefon,Straße privat,Ort privat,Postleitzahl privat,Firma,Position,Geburtstag,Privat,Geschlecht
${ROW},29.3.1984,Aus,Keine Angabe`,
  "French Outlook": `Titre,Prénom,Nom,Adresse de messagerie,Adresse de messagerie 2,Téléphone (bureau),Tél. mobile,Rue (domicile),Ville (domicile),Code postal (domicile),Société ,Titre,Anniversaire
M.,${ROW},29/03/1984`,
  "Spanish Outlook": `Nombre,Apellidos,Dirección de correo electrónico,Dirección del correo electrónico 2,Teléfono del trabajo,Teléfono móvil,Calle de casa,Ciudad de casa,Código postal de casa,Organización,Puesto,Cumpleaños
${ROW},29/3/1984`,
  "English Thunderbird": `First Name,Last Name,Primary Email,Secondary Email,Work Phone,Mobile Number,Home Address,Home City,Home ZipCode,Organization,Job Title,Birth Year,Birth Month,Birth Day
${ROW},1984,3,29`,
  "German Thunderbird": `Vorname,Nachname,Primäre E-Mail-Adresse,Sekundäre E-Mail-Adresse,Tel. dienstlich,Mobil-Tel.-Nr.,Privat: Adresse,Privat: Ort,Privat: PLZ,Organisation,Arbeitstitel,Geburtsjahr,Geburtsmonat,Geburtstag,
${ROW},1984,03,29,`,
  "French Thunderbird": `Prénom,Nom de famille,Adresse électronique principale,Adresse électronique secondaire,Tél. professionnel,Portable,Adresse privée,Ville,Code postal,Société,Profession,Année de naissance,Mois,Jour
${ROW},1984,03,29`,
};

for (const [program, table] of Object.entries(TABLES)) {
  test(`the CSV of ${program} is read`, () => assert.deepEqual(cardsOf(table).map(summary), [JURGEN]));
}

test("a table reads the same however a spreadsheet has saved it", () => {
  const table = TABLES["German Outlook"];
  const files = {
    semicolons: Buffer.from(`sep=;\r\n${table.replaceAll(",", ";")}`, "latin1"),
    title: Buffer.from(`\ufeffKontakte,,\n,,\n\n${table.replace("\n", "\r\n,,,\r\n")}\n\n`),
    utf16: Buffer.from(`\ufeff${table.replaceAll(",", "\t")}`, "utf16le"),
    bigEndian: Buffer.from(`\ufeff${table}`, "utf16le").swap16(),
    spaces: Buffer.from(table.replaceAll(",", " , ").replace("Vorname", "VORNAME").replace("\n", "\r")),
  };
  for (const [name, bytes] of Object.entries(files)) {
    const encoding = name === "spaces" ? undefined : "windows-1252";
    assert.deepEqual(
      { [name]: readContactFile(bytes, encoding).entries.map(({ card }) => summary(card)) },
      { [name]: [JURGEN] },
    );
  }
});

test("a file that is not UTF-8 is refused until its encoding is chosen", () => {
  const name = "\xc8\xe2\xe0\xed";
  for (const text of [`Name,Email\n${name},a@a.test`, vCard(`FN:${name}`), vCard(`FN;CHARSET=ansi:${name}`)]) {
    const bytes = Buffer.from(text, "latin1");
    assert.throws(() => readContactFile(bytes), UnknownEncoding, text);
    const titles = readContactFile(bytes, "windows-1251").entries.map(({ card }) => titleOf(card));
    assert.deepEqual(titles, ["Иван"], text);
  }
});

test("a vCard's own charset needs no choice, and an outdated one is ignored", () => {
  for (const bytes of [
    Buffer.from(vCard("FN;CHARSET=windows-1251:\xc8\xe2\xe0\xed"), "latin1"),
    Buffer.from(`\xef\xbb\xbf${vCard("FN;CHARSET=windows-1251:\xc8\xe2\xe0\xed")}`, "latin1"),
    Buffer.from(vCard("FN;CHARSET=windows-1251:Иван")),
  ])
    assert.deepEqual(
      readContactFile(bytes).entries.map(({ card }) => titleOf(card)),
      ["Иван"],
    );
});

test("unknown columns and doubtful values are kept in the note", () => {
  const { entries, otherColumns } = read("Name,Birthday,Phone,Shoe size\nAda,03/04/1984,4.9171E+12,38");
  assert.deepEqual(otherColumns, ["Shoe size"]);
  assert.deepEqual(entries[0]?.card, {
    name: { full: "Ada" },
    notes: { k1: { note: "Shoe size: 38\nPhone: 4.9171E+12\nBirthday: 03/04/1984" } },
  });
});

test("one date that shows the order of day and month decides the others", () => {
  const first = (other: string) => dateOf(firstOf(`Name,Birthday\nAda,03/04/1984\nBea,${other}`), "birth");
  assert.deepEqual([first("25/12/1990"), first("12/25/1990")], ["1984-04-03", "1984-03-04"]);
});

test("a broken row is named with its line, and a file without headings is refused", () => {
  const { entries } = read('Name,Notes\nAda,"two\nlines"\n\n,alone\nBerg, Bea,more\n"Cem,x\nDan,y');
  assert.deepEqual(
    entries.map(({ line, fault }) => `${line} ${fault}`),
    ["2 undefined", "5 empty", "6 cells", "7 quote"],
  );
  for (const text of ["", "Ada,ada@example.org", "PK\x03\x04"]) assert.throws(() => read(text), UnknownFormat);
});

test("an exported table guards all formula signs except in phone numbers, and reads back unchanged", () => {
  const card = firstOf(TABLES.Google);
  card.phones = { ...card.phones, k3: { number: "+49 30 3", contexts: { work: true } } };
  card.addresses = {
    ...card.addresses,
    k2: { contexts: { private: true }, components: [{ kind: "name", value: "Hof 2" }] },
  };
  card.organizations = { k1: { name: "=1+1" } };
  card.notes = { k1: { note: "@a;=b\n-c\n'+d" } };
  const text = writeCsv([card]);
  assert.deepEqual(text.match(/[,;\n]"?[=+@-][^,]*/g), [",+49 30 3"]);
  assert.deepEqual(cardsOf(text).map(summary), [summary(card)]);
});

test("a column with the whole address does not repeat the street", () => {
  const card = firstOf('Name,Home Address,Home Street,Home City\nAda,"Weg 1\nKöln",Weg 1,Köln');
  assert.deepEqual(summary(card).addresses, ["home Weg 1\nKöln"]);
});
