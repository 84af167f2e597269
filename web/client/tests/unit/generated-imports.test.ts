/** Seeded records, written as programs write them. Each one is read back unchanged, or is reported at its line. */
import assert from "node:assert/strict";
import { test } from "node:test";
import Papa from "papaparse";
import { emailsOf, titleOf, valuesOf } from "../../src/contacts/card.ts";
import { planImport } from "../../src/contacts/import-plan.ts";
import { readContactFile } from "../../src/contacts/read-file.ts";
import { randomNumbers } from "../browser/hostile-html.ts";

const PIECES = ["#", '"', '"Q"', ",", ";", "|", "a\tb", "a b", "\\", ":", "Zoë", "李", "Иван", "z@y.test", "Name"];
const SECOND_LINES = ["", "\nmore", "\n\n# more", "\nBEGIN:VCARD\nFN:X\nEND:VCARD"];

class Writer {
  private readonly random: () => number;
  readonly people: { email: string; name: string; note: string }[];

  constructor(readonly seed: number) {
    this.random = randomNumbers(seed);
    const content = () => this.pick(PIECES) + this.pick([...PIECES, ""]);
    this.people = Array.from({ length: this.pick([1, 2, 5, 9]) }, (_, at) => ({
      email: `u${at}@a.test`,
      name: content(),
      note: content() + this.pick(SECOND_LINES),
    }));
  }

  pick<T>(items: T[]): T {
    return items[Math.floor(this.random() * items.length)] as T;
  }

  table(titles: string[], rows: string[][]): string {
    const order = titles.map((_, at) => ({ at, rank: this.random() })).sort((one, other) => one.rank - other.rank);
    return Papa.unparse(
      [titles, ...rows].map((row) => order.map(({ at }) => row[at])),
      {
        delimiter: this.pick([",", ";", "\t", "|"]),
        newline: this.pick(["\n", "\r\n", "\r"]),
        quotes: this.pick([true, false]),
      },
    );
  }

  async assertContacts(text: string): Promise<void> {
    const { entries } = readContactFile(
      Buffer.from(`\ufeff${text}`, this.pick(["utf8", "utf16le"] as BufferEncoding[])),
    );
    const { added } = await planImport(
      entries.filter(({ fault }) => !fault),
      [],
    );
    const found = added.map(({ card }) => [...emailsOf(card), titleOf(card), valuesOf(card.notes)[0]?.note]);
    assert.deepEqual(
      found,
      this.people.map(({ email, name, note }) => [email, name, note]),
      `seed ${this.seed}:\n${text}`,
    );
  }
}

const writers = () => Array.from({ length: 150 }, (_, seed) => new Writer(seed));
const entriesOf = (text: string) => readContactFile(Buffer.from(text, "latin1")).entries;

test("generated contact tables are read exactly", async () => {
  for (const writer of writers()) {
    const titles = writer.pick([
      "E-mail 1 - Value,Name,Notes",
      "E-Mail-Adresse,Anzeigename,Notizen",
      "Correo,Nombre completo,Notas",
    ]);
    await writer.assertContacts(
      writer.table(
        titles.split(","),
        writer.people.map(({ email, name, note }) => [email, name, note]),
      ),
    );
  }
});

test("generated vCards are read exactly", async () => {
  for (const writer of writers()) {
    const version = writer.pick(["2.1", "3.0", "4.0"]);
    const property = (name: string, value: string) => {
      if (version !== "2.1")
        return `${name}:${value.replace(/[\\,;]/g, "\\$&").replaceAll("\n", "\\n")}`.replace(/.{20}(?=.)/g, "$&\r\n ");
      const hex = Buffer.from(value.replace(/[,;]/g, "\\$&")).toString("hex").replace(/../g, "=$&");
      return `${name};CHARSET=UTF-8;ENCODING=QUOTED-PRINTABLE:${hex.replace(/.{21}(?=.)/g, "$&=\r\n")}`;
    };
    const cards = writer.people.flatMap(({ email, name, note }) => {
      const lines = [property("FN", name), property("NOTE", note), `EMAIL:${email}`, writer.pick(["", "UID:1"])];
      return ["BEGIN:VCARD", `VERSION:${version}`, ...writer.pick([lines, [...lines].reverse()]), "END:VCARD"];
    });
    await writer.assertContacts(cards.join(writer.pick(["\r\n", "\n"])));
  }
});

test("damaged contact files name the lines of the entries that are not imported", () => {
  for (const [text, expected] of [
    ['Name,Email\n"A,a@a.test\nB",b@a.test', "2 quote"],
    ["A,a@a.test\nName,Email\nB,b@a.test", "1 headings"],
    ["BEGIN:VCARD\nFN:A\nEND:VCARD\nFN:B\nEND:VCARD", "4 noStart"],
    ["BEGIN:VCARD\nVERSION:3.0\nFN:A\nVERSION:3.0\nFN:B\nEND:VCARD", "1 cutOff,4 noStart"],
  ] as const)
    assert.equal(
      entriesOf(text)
        .flatMap(({ line, fault }) => (fault ? `${line} ${fault}` : []))
        .join(),
      expected,
    );
});

test("namesakes with different birthdays stay two contacts", async () => {
  const entries = entriesOf("Name,Phone,Birthday\nJo Berg,123,1950-01-02\nJo Berg,123,1980-03-04");
  assert.equal((await planImport(entries, [])).added.length, 2);
});
