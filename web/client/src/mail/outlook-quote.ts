/** Outlook does not mark a quotation line by line: a block of header fields starts it, and it runs to the end. */

export const FORWARD_HEADING =
  /forwarded|weitergeleitet|transféré|réexpédié|reenviad|inoltrat|doorgestuurd|encaminhad/i;

const TITLE =
  /^-{2,} ?(original[- ]?(message|nachricht|appointment)|ursprüngliche[ r]+(nachricht|termin)|message (d.origine|original)|mensa(je|gem) original|messaggio originale|oorspronkelijk bericht|ursprungligt meddelande|oprindelig meddelelse|opprinnelig melding|alkuperäinen viesti|wiadomość oryginalna|původní zpráva|исходное сообщение) ?-{2,}$/i;

const RULE = /^([_-]{8,}|-{2,}[^-]{1,60}-{2,})$/;

const field = (names: string) => new RegExp(`^\\*?(${names})\\s?[:：]`, "iu");

const FROM = field("from|von|de|da|van|från|fra|od|lähettäjä|от|发件人|差出人");

const SENT = field(
  "sent|date|gesendet|datum|envoyé( le)?|enviad[oa]( el| em)?|fecha|inviato|data|verzonden|skickat|sendt|wysłano|odesláno|lähetetty|отправлено|发送时间|送信日時",
);

const SUBJECT = field(
  "subject|betreff|objet|asunto|oggetto|assunto|onderwerp|ämne|emne|temat|předmět|aihe|тема|主题|件名",
);

const ANY_FIELD = field("[\\p{L} ]{1,20}");

/** Long lists of recipients are wrapped. */
const HEADER_LINES_MAX = 30;

/** Words by which a writer points to answers within the quotation. */
const POINTS_BELOW = new RegExp(
  [
    "\\bin-?line\\b|\\b(in|en) (red|blue|green|bold|caps|rot|blau|grün|fett|rouge|bleu|vert|gras|rojo|azul|verde|negrita)\\b",
    "\\b(see|answer|comment|respon|repl|notes)[^.\\n]{0,40}\\bbelow|(siehe|antwort|anmerkung|kommentar)[^.\\n]{0,40}\\b(unten|im text)|\\bs\\. ?u\\.",
    "(voir|répon|comment|remarque)[^.\\n]{0,40}(ci-dessous|plus bas|dans le (texte|corps))|(ver|resp|coment|contest)[^.\\n]{0,40}(abajo|entre líneas)",
  ].join("|"),
  "i",
);

/** Outlook can put the writer's name before each answer, as in "[Anna] Yes". Gateways' banners look alike. */
const NAMED_ANSWER = /\[(?!ext|caution|warning|image|logo)[\p{L} .,]{2,30}\]:? +\p{L}/iu;

function isHeader(lines: string[], index: number): boolean {
  if (TITLE.test(lines[index] ?? "")) return true;
  if (!FROM.test(lines[index] ?? "")) return false;
  // An itinerary also has "From:" and "Date:", but no subject.
  const block = lines.slice(index + 1, index + HEADER_LINES_MAX);
  return block.slice(0, 4).some((line) => SENT.test(line)) && block.some((line) => SUBJECT.test(line));
}

/** True if the first quoted message has answers between its lines. */
function hasAnswers(quoted: string[]): boolean {
  const next = quoted.findIndex((_, index) => index > 1 && isHeader(quoted, index));
  const body = quoted.slice(1, next < 0 ? undefined : next).filter((line) => !ANY_FIELD.test(line));
  const marks = body.map((line) => (line.startsWith(">") ? ">" : "t")).join("");
  return /^>+t|>t+>+t/.test(marks) || body.some((line) => NAMED_ANSWER.test(line));
}

/**
 * Index of the line at which the quotation starts; -1 if there is none, or if it must stay visible. `marked` is a line
 * that the markup shows to start a header block, in whatever language.
 */
export function outlookQuoteStart(all: string[], marked = -1): number {
  const indexes = [...all.keys()].filter((index) => all[index]?.trim());
  const lines = indexes.map((index) => all[index]?.trim() ?? "");
  const header = lines.findIndex((_, index) => indexes[index] === marked || isHeader(lines, index));
  if (header <= 0 || FORWARD_HEADING.test(lines[header - 1] ?? "")) return -1;
  const start = RULE.test(lines[header - 1] ?? "") ? header - 1 : header;
  const own = lines.slice(0, start).join("\n");
  // After a mere greeting, the answer is further down.
  if (/^$|^[^\n]*[,:]$/.test(own) || POINTS_BELOW.test(own) || hasAnswers(lines.slice(header))) return -1;
  return indexes[start] ?? -1;
}
