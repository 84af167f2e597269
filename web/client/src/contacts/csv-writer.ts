/** Writes contacts as a table with the headings of the English Outlook, which other programs also read. */
import { csvFile } from "../csv.ts";
import {
  byPreference,
  type Card,
  dateOf,
  type Entry,
  emailsOf,
  groupNamesByMember,
  isGroup,
  numberOf,
  ownName,
  partOf,
  streetOf,
  valuesOf,
} from "./card.ts";

const ADDRESS_HEADINGS = { locality: "City", region: "State", postcode: "Postal Code", country: "Country/Region" };

export function writeCsv(cards: Card[]): string {
  const groupNames = groupNamesByMember(cards);
  const rows = cards.filter((card) => !isGroup(card)).map((card) => rowOf(card, groupNames.get(card.uid ?? "") ?? []));
  const headings = [...new Set([rowOf({}, []), ...rows].flatMap((row) => [...row.keys()]))];
  return csvFile([headings, ...rows.map((row) => headings.map((heading) => row.get(heading) ?? ""))]);
}

const placeOf = ({ contexts }: Entry) => (contexts?.work ? "Business" : contexts?.private ? "Home" : "Other");

function phoneHeading(phone: Entry): string {
  if (phone.features?.fax) return `${placeOf(phone)} Fax`;
  return phone.features?.mobile ? "Mobile Phone" : phone.features?.pager ? "Pager" : `${placeOf(phone)} Phone`;
}

function rowOf(card: Card, groupNames: string[]): Map<string, string> {
  const [organization] = valuesOf(card.organizations);
  const [email = "", ...moreEmails] = emailsOf(card);
  const row = new Map([
    ["Title", partOf(card.name, "title")],
    ["First Name", card.name?.components?.length ? partOf(card.name, "given") : ownName(card)],
    ["Middle Name", partOf(card.name, "given2")],
    ["Last Name", partOf(card.name, "surname", "surname2")],
    ["Suffix", partOf(card.name, "generation", "credential")],
    ["Display Name", ownName(card)],
    ["Nickname", valuesOf(card.nicknames)[0]?.name ?? ""],
    ["Company", organization?.name ?? ""],
    ["Department", organization?.units?.map(({ name }) => name).join(", ") ?? ""],
    ["Job Title", valuesOf(card.titles)[0]?.name ?? ""],
    ["Birthday", dateOf(card, "birth")],
    ["Anniversary", dateOf(card, "wedding")],
    ["Categories", [...new Set([...groupNames, ...Object.keys(card.keywords ?? {})])].join(";")],
    [
      "Notes",
      valuesOf(card.notes)
        .map(({ note }) => note)
        .join("\n"),
    ],
    ["E-mail Address", email],
  ]);
  /** The first of "Home Phone", "Home Phone 2" and so on for which `suffix` gives no column yet. */
  const unused = (heading: string, suffix = "") => {
    let number = 1;
    const numbered = () => (number === 1 ? heading : `${heading} ${number}${suffix && " -"}`);
    while (row.has(numbered() + suffix)) number += 1;
    return numbered();
  };
  for (const [index, address] of moreEmails.entries()) row.set(`E-mail ${index + 2} Address`, address);
  for (const phone of byPreference(card.phones)) row.set(unused(phoneHeading(phone)), numberOf(phone));
  for (const { uri } of valuesOf(card.links)) row.set(unused("Web Page"), uri);
  for (const address of valuesOf(card.addresses)) {
    const place = unused(placeOf(address), " Street");
    row.set(`${place} Street`, streetOf(address));
    for (const [kind, heading] of Object.entries(ADDRESS_HEADINGS))
      row.set(`${place} ${heading}`, partOf(address, kind));
  }
  return row;
}
