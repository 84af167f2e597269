/** Splits a query into terms and brackets. */

export interface Token {
  /** The token as it was typed, and its offset. */
  source: string;
  index: number;
  isNegated: boolean;
  operator: string | undefined;
  /** An opening bracket. Braces hold alternatives. */
  bracket: string | undefined;
  value: string;
  /** True after a plus, or in quotation marks. */
  isExact: boolean;
}

/** Languages disagree on which of these open and close. */
const QUOTES = '"“”„‟«»「」『』＂';

/** Only common operators may be followed by a space, because "Re: Lunch" is text. */
const OPERATOR = String.raw`(from|to|b?cc|subject|before|after):\s+|([a-z][\w-]{0,30}):`;
const PHRASE = String.raw`"([^"]*)"|[${QUOTES}]([^${QUOTES}]*)[${QUOTES}]?|['‘‚]([^'‘’]+)['‘’](?![^\s)}])`;
const WORD = String.raw`(?:\([^\s()]*\)|\{[^\s{}]*\}|[^\s)}])+`;
const TOKEN = new RegExp(`[)}]|([-+]?)(?:${OPERATOR})?(?:([({])|${PHRASE}|(${WORD}))`, "gi");

export function tokenize(query: string): Token[] {
  return [...query.matchAll(TOKEN)].map((match) => {
    const [source, sign, spaced, operator = spaced, bracket, plain, typographic, single, word] = match;
    const phrase = plain ?? typographic ?? single;
    const isExact = phrase !== undefined || sign === "+";
    const value = (phrase ?? word ?? "").trim();
    return { source, index: match.index, isNegated: sign === "-", operator, bracket, value, isExact };
  });
}

export const isClosing = (source: string) => source === ")" || source === "}";

export const isOr = (source = "") => ["OR", "|", "||"].includes(source);
