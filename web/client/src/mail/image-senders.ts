/** Senders whose remote images are loaded without asking. The list is kept per user in this browser, until sign-out. */
import { signal } from "@preact/signals";
import { readStored, writeStored } from "../jmap/storage.ts";

/** Beyond this, the oldest entry goes. */
const SENDERS_MAX = 1_000;

const KEY_PREFIX = "mailrook.imageSenders.";

const revision = signal(0);

// Another tab may revoke a sender.
addEventListener("storage", ({ key }) => {
  if (key?.startsWith(KEY_PREFIX)) revision.value += 1;
});

/** Addresses in lower case. A view that calls this follows changes. */
export function imageSenders(username: string): string[] {
  revision.value;
  const stored = readStored<unknown>(localStorage, KEY_PREFIX + username, []);
  return Array.isArray(stored) ? stored : [];
}

export function setImageSender(username: string, address: string, isAllowed: boolean): void {
  const sender = address.toLowerCase();
  const others = imageSenders(username).filter((other) => other !== sender);
  const senders = isAllowed ? [...others, sender].slice(-SENDERS_MAX) : others;
  writeStored(localStorage, KEY_PREFIX + username, senders.length > 0 ? senders : null);
  revision.value += 1;
}

export function forgetImageSenders(username: string): void {
  writeStored(localStorage, KEY_PREFIX + username, null);
}
