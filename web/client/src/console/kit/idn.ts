/** Display of internationalized domain names, which the API gives as A-labels (RFC 5890). */

/** A label has at most 63 characters. */
const A_LABEL = /(?<![^\s.@])xn--([a-z\d-]{1,59})(?![^\s.])/g;

/** Punycode's parameters (RFC 3492 §5). */
const [BASE, T_MIN, T_MAX, SKEW, DAMP, INITIAL_BIAS, INITIAL_CODE] = [36, 1, 26, 38, 700, 72, 128];
const DIGITS = "abcdefghijklmnopqrstuvwxyz0123456789";
const CODE_MAX = 0x10ffff;

/** Appends the Unicode form to a domain or address. The ASCII form stays, because it tells lookalikes apart. */
export function withUnicode(name: string): string {
  const start = name.lastIndexOf("@") + 1;
  const domain = name.slice(start).replace(A_LABEL, (label, encoded) => decodePunycode(encoded) ?? label);
  const unicode = name.slice(0, start) + domain;
  return unicode === name ? name : `${name} (${unicode})`;
}

/** RFC 3492 §6.2. Returns null for invalid input. */
function decodePunycode(encoded: string): string | null {
  const start = encoded.lastIndexOf("-") + 1;
  const output = [...encoded.slice(0, Math.max(start - 1, 0))];
  const digits = [...encoded.slice(start)].map((digit) => DIGITS.indexOf(digit));
  if (digits.length === 0) return null;
  let [code, index, bias] = [INITIAL_CODE, 0, INITIAL_BIAS];
  while (digits.length > 0) {
    const previous = index;
    for (let weight = 1, k = BASE; ; k += BASE) {
      const digit = digits.shift();
      if (digit === undefined) return null;
      index += digit * weight;
      const threshold = Math.min(Math.max(k - bias, T_MIN), T_MAX);
      if (digit < threshold) break;
      weight *= BASE - threshold;
    }
    const length = output.length + 1;
    bias = adaptBias(index - previous, length, previous === 0);
    code += Math.floor(index / length);
    if (code > CODE_MAX) return null;
    index %= length;
    output.splice(index, 0, String.fromCodePoint(code));
    index += 1;
  }
  return output.join("");
}

/** RFC 3492 §6.1. */
function adaptBias(step: number, length: number, isFirst: boolean): number {
  let delta = Math.floor(step / (isFirst ? DAMP : 2));
  delta += Math.floor(delta / length);
  let k = 0;
  for (; delta > ((BASE - T_MIN) * T_MAX) / 2; k += BASE) delta = Math.floor(delta / (BASE - T_MIN));
  return k + Math.floor(((BASE - T_MIN + 1) * delta) / (delta + SKEW));
}
