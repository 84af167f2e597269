/** Validation of new addresses. One with an invisible character would look right in every list, but get no mail. */

/** Persian and Indic scripts are spelt with joiners (RFC 5892 Appendix A.1 and A.2). */
const JOINERS = /(?<=\P{ASCII})\p{Join_Control}/gu;
const INVISIBLE = /\p{Default_Ignorable_Code_Point}|(?!\p{ASCII})\p{White_Space}/u;

export function newAddress(text: string): string {
  if (INVISIBLE.test(text.replace(JOINERS, ""))) throw new Error(`${text} has an invisible character. Retype it.`);
  return text;
}
