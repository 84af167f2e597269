/** Phrases by which English, German, French and Spanish announce an attachment. */

const FRENCH_ARTICLE = "(l['’]|(l[ea]|les|une?|du|des|aux?|ces?|cette|cet|m[ae]s?|mon|[nv]otre|[nv]os) )";

const PHRASES = [
  "(?<!strings )attach(ed|ments?|ing)?|enclos(ed?|ing|ures?)|pfa|find herewith",
  "(datei|mail)?(anhang|anhänge?n?)|anbei|(angehängt|anhängend|beigefügt|angefügt|beiliegend|anliegend)(e[mnrs]?)?",
  // "Anlage" alone is also a plant or an investment.
  "(als|in der|in den|siehe|s\\.|vgl\\.|laut|lt\\.|gemäß) (anlagen?|beilagen?)|^anlagen?(?= *(:|$))",
  "(füge|lege|liegt|liegen|fügen|legen) [^.,\\n]{0,60}(?<= )bei(?=[.,!]|$)|(hänge|hängen) [^.,\\n]{0,60}(?<= )an(?=[.,!]|$)",
  "ci[- ](joint|inclus|annexé)e?s?|pièces? jointes?|en annexe|(en|voir|cf\\.?|la|les) p\\.?j|^p\\.?j\\.?(?= ?:)",
  "je (vous |te |t['’]y |l[ea] |les )?joins|j['’]y joins|nous (vous |y )?joignons|(trouverez|trouveras|trouver) jointe?s?",
  "(vous ai|t['’]ai|j['’]ai|avons) joint (l[ea]|les|une?|m[ae]s?|mon|notre)(?![^.\\n]*téléphone)|jointe?s? (à|a) (ce|cet|la présente)",
  // "Joint" is also a seal, a shared account, and someone who was reached.
  `${FRENCH_ARTICLE}(?!(compte|nouveau|vieux|petit|même|main|pied|ai|a|as|avons|avez|ont)s? )\\p{L}+( (de |d['’])\\p{L}+| \\p{L}+ée?s?| n° ?\\S+)? jointe?s?`,
  // "Adjunto" is also a deputy, and "anexo" a building or a telephone extension.
  "(?<!(director|profesor|secretari|gerente|médic|jef)[aeo]? )adjunt(o|an?|os|as|ad[oa]s?|amos|é|ando|ar)(l[aeo]s?|te)?",
  "(?<!(edificio|sala|local|nave) )anex(o|an?|os|as|ad[oa]s?|amos|é)(?!:? \\d{3})",
];

/** `\b` knows only ASCII letters. */
const MENTION = new RegExp(`(?<!\\p{L})(${PHRASES.join("|")})(?!\\p{L})`, "imu");

export function mentionsAttachment(text: string): boolean {
  return MENTION.test(text.normalize().replace(/https?:\S+/g, ""));
}
