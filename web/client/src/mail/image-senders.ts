/** Senders whose remote images are loaded without asking. The list is kept per user in this browser, until sign-out. */

import { signal } from "@preact/signals";
import { readStored, writeStored } from "../jmap/storage.ts";
import { vault } from "../session/vault.ts";

/** Beyond this, the oldest entry goes. */
const SENDERS_MAX = 1_000;

const key = () => `mailrook.imageSenders.${vault.accountId}`;

const revision = signal(0);

/** Addresses in lower case. A view that calls this follows changes. */
export function imageSenders(): string[] {
  revision.value;
  // Another tab may revoke a sender.
  vault.revision.value;
  const stored = readStored<unknown>(vault, key(), []);
  return Array.isArray(stored) ? stored : [];
}

export function setImageSender(address: string, isAllowed: boolean): void {
  const sender = address.toLowerCase();
  const others = imageSenders().filter((other) => other !== sender);
  const senders = isAllowed ? [...others, sender].slice(-SENDERS_MAX) : others;
  writeStored(vault, key(), senders.length > 0 ? senders : null);
  revision.value += 1;
}

export function forgetImageSenders(): void {
  writeStored(vault, key(), null);
}
