/**
 * The meaning of a table's headings, as Google, Outlook and Thunderbird write them in English, German, French and
 * Spanish. A heading such as "Business Phone 2" is read as a field, a context and a number.
 */
import { foldText } from "../mail/addresses.ts";

/** Headings of each field, without accents, filler words, context and number. */
const HEADINGS = {
  full: "display name|full name|contact name|contact|anzeigename|vollstandiger name|nom afficher|nom complet|nombre mostrado|nombre mostrar|nombre completo",
  /** The whole name or a part of it, depending on the other columns. */
  name: "name|nom|nombre",
  title: "name prefix|prefix|salutation|anrede|civilite|tratamiento",
  /** A form of address, or a job title. */
  anyTitle: "title|titel|titre|titulo",
  given: "first name|given name|forename|vorname|prenom",
  given2: "middle name|additional name|weitere vornamen|zweiter vorname|deuxieme prenom|segundo nombre",
  surname: "last name|family name|surname|nachname|familienname|nom famille|apellidos|apellido",
  credential: "suffix|name suffix|suffixe|sufijo",
  nickname: "nickname|spitzname|surnom|apodo|sobrenombre|alias",
  company:
    "company|company name|organization|organisation|organization name|firma|unternehmen|societe|entreprise|organizacion|empresa|compania",
  department: "department|organization department|abteilung|service|departamento",
  job: "job title|organization title|position|arbeitstitel|beruf|profession|fonction|poste|cargo|puesto",
  email:
    "email|email address|mail|mail address|email adresse|mailadresse|adresse email|adresse mail|adresse messagerie|adresse electronique|courriel|correo|correo electronico|direccion correo|direccion correo electronico",
  phone:
    "phone|phone number|telephone|telephone number|tel|telefon|telefonnummer|haupttelefon|telefono|numero telephone|company main phone|telefon firma|telephone societe|car phone|autotelefon|telephone voiture",
  mobile:
    "mobile|mobile phone|mobile number|cell|cell phone|mobiltelefon|mobil|mobil tel nr|handy|tel mobile|telephone mobile|portable|movil|telefono movil|celular",
  fax: "fax|fax number|fax nummer|telecopie|numero fax",
  pager: "pager|pager number|pager nummer|recepteur radiomessagerie|buscapersonas|localizador",
  street:
    "street|street address|address|address street|address extended address|strasse|adresse|anschrift|rue|calle|direccion",
  formatted: "address formatted",
  postOfficeBox: "po box|address po box|postfach|boite postale|b p|apartado postal",
  locality: "city|town|address city|ort|stadt|ville|ciudad|localidad",
  region:
    "state|county|province|region|address region|bundesland|bundesland kanton|dep region|pays etat|provincia|estado|provincia estado",
  postcode: "postal code|postcode|zip|zip code|address postal code|postleitzahl|plz|code postal|codigo postal",
  country: "country|country region|address country|land|land region|pays|pays region|pais|pais region",
  link: "web page|website|url|webseite|page web|site web|pagina web|sitio web",
  birth:
    "birthday|date birth|birth date|geburtstag|geburtsdatum|anniversaire|date naissance|cumpleanos|fecha nacimiento",
  wedding: "anniversary|jahrestag|anniversaire mariage fete|aniversario",
  birthYear: "birth year|geburtsjahr|annee naissance|ano nacimiento",
  birthMonth: "birth month|geburtsmonat|mois|mes nacimiento",
  birthDay: "birth day|jour|dia nacimiento",
  note: "notes|note|comments|comment|notizen|notiz|bemerkung|remarques|notas",
  groups: "categories|category|labels|groups|group|group membership|kategorien|gruppe|groupe|categorias|grupo",
  /** Google's column for the type of the value beside it. */
  label: "email label|email type|phone label|phone type|address label|address type|website label|website type",
  /** Columns that the programs fill by themselves. */
  ignored:
    "email display name|email typ|email angezeigter name|type messagerie|nom complet adresse messagerie|tipo correo electronico|nombre pantalla correo electronico|priority|prioritat|priorite|prioridad|sensitivity|vertraulichkeit|critere diffusion|confidencialidad|initials|initialen|initiales|iniciales|file as|organization type",
};

export type Field = keyof typeof HEADINGS;

export interface Column {
  heading: string;
  /** Null if the heading is unknown. */
  field: Field | null;
  context: "private" | "work" | "other" | "";
  number: string;
}

const CONTEXT_WORDS = [
  ["private", /^(home|personal|privat|private|domicile|personnel(le)?|privee?|casa|particular)$/],
  ["work", /^(business|work|geschaftlich|dienstlich|bureau|professionnel(le)?|trabajo)$/],
  ["other", /^(other|weitere[rs]?|autre|otr[oa])$/],
] as const;

const FILLER_WORD =
  /^(value|primary|secondary|primare|sekundare|principale?|secondaire|secundari[oa]|of|de|del|du|a|l|e|r|o|u|ou|para)$/;

export const ADDRESS_FIELDS: Field[] = ["street", "postOfficeBox", "locality", "region", "postcode", "country"];

const compact = (words: string) => words.replaceAll(" ", "");

const FIELDS = new Map(
  Object.entries(HEADINGS).flatMap(([field, all]) => all.split("|").map((words) => [compact(words), field as Field])),
);

function columnOf(heading: string): Column {
  const text = foldText(heading).replace(/\be\W?mail/, "email");
  const words = (text.match(/\p{L}+|\d+/gu) ?? []).filter((word) => !FILLER_WORD.test(word));
  const column: Column = { heading, field: null, context: "", number: "" };
  // Thunderbird's "Birth Day" is not "Birthday".
  if (words.join(" ") === "birth day") return { ...column, field: "birthDay" };
  if (words.join(" ") === "birthday") return { ...column, field: "birth" };
  if (FIELDS.has(words.join(""))) return { ...column, field: FIELDS.get(words.join("")) ?? null };
  const rest = words.filter((word) => {
    const [context] = CONTEXT_WORDS.find(([, pattern]) => pattern.test(word)) ?? [];
    if (context) column.context = context;
    else if (/^\d/.test(word)) column.number = word;
    else return true;
    return false;
  });
  return { ...column, field: FIELDS.get(rest.join("")) ?? null };
}

/** Decides the headings whose meaning depends on the others. */
function fieldAmong(columns: Column[], index: number): Field | null {
  const { field, heading, context } = columns[index] as Column;
  const has = (wanted: Field, from = 0) => columns.slice(from).some((column) => column.field === wanted);
  if (field === "birth" && has("birthMonth")) return "birthDay";
  // Outlook's "Home Address" repeats "Home Street" and the other parts.
  if (field === "street" && /address$/i.test(heading) && !heading.includes(" - ")) {
    return columns.some((other) => other.context === context && /street$/i.test(other.heading)) ? "formatted" : field;
  }
  if (field === "anyTitle") {
    const isBeforeName = has("given", index) || has("name", index) || has("surname", index);
    return has("job") || isBeforeName ? "title" : "job";
  }
  if (field !== "name") return field;
  if (has("given") && !has("surname")) return has("name", index + 1) ? "full" : "surname";
  return has("surname") && !has("given") && /nombre/i.test(heading) ? "given" : "full";
}

export function columnsOf(headings: string[]): Column[] {
  const found = headings.map(columnOf);
  const columns = found.map((column, index) => ({ ...column, field: fieldAmong(found, index) }));
  const isAddress = (column?: Column) => !!column?.field && ADDRESS_FIELDS.includes(column.field);
  // The French Thunderbird names the context only in the first column of an address.
  for (const [index, column] of columns.entries()) {
    const before = columns[index - 1];
    if (before && isAddress(before) && isAddress(column) && column.field !== "street")
      column.context ||= before.context;
  }
  return columns;
}
