/** A person's initials in a circle, whose colour follows from the address. Decorative: the name stands beside it. */
import type { EmailAddress } from "../jmap/types.ts";

/** Names and addresses are the sender's choice, so only their start is read. */
const READ_CHARACTERS = 100;

const HUES = 12;

function initialsOf({ name, email }: EmailAddress): string {
  const text = (name?.trim() || email.replace(/@.*/s, "")).slice(0, READ_CHARACTERS);
  const words = text.replace(/[(<[@].*/s, "").match(/[\p{L}\p{N}][\p{L}\p{M}\p{N}'’-]*/gu) ?? [];
  const [first = "?", ...rest] = words.map(([letter]) => letter);
  // Two letters would join into a word in Arabic, and do not fit in East Asian scripts.
  const hasCase = first.toLowerCase() !== first.toUpperCase();
  return (hasCase ? first + (rest.at(-1) ?? "") : first).toUpperCase();
}

function hueOf(email: string): number {
  let hash = 0;
  for (const letter of email.slice(0, READ_CHARACTERS).toLowerCase()) hash = (hash * 31 + letter.charCodeAt(0)) % 9973;
  return ((hash % HUES) * 360) / HUES;
}

/** The letters come from the style sheet, so that they are not copied or found as text. `--initials` sets the size. */
export function Initials({ address }: { address: EmailAddress | undefined }) {
  const person = address ?? { name: null, email: "" };
  return (
    <span
      class="initials"
      aria-hidden="true"
      data-letters={initialsOf(person)}
      style={{ "--hue": hueOf(person.email) }}
    />
  );
}
