/**
 * One account's encrypted part of `localStorage`. Browsers keep deleted values in their logs, so personal data is never
 * written in plain text. Names are not encrypted. Reads come from memory, and a write follows a moment later.
 */
import { signal } from "@preact/signals";
import type { EntryStorage } from "../jmap/storage.ts";
import type { Id, Session } from "../jmap/types.ts";
import { Cipher, fromBase64, toBase64 } from "./cipher.ts";

export class Vault implements EntryStorage {
  /** Incremented when an entry is read from storage, as after a change in another tab. */
  readonly revision = signal(0);
  readonly prefix: string;
  private readonly texts = new Map<string, string>();

  constructor(
    readonly accountId: Id,
    /** Null if the session lacks `mailrookBrowser`, and thus a key. The plain format of version 0.3.0 is then used. */
    readonly cipher: Cipher | null,
  ) {
    this.prefix = cipher ? `${cipher.id}:` : "";
  }

  /** Names of the stored entries that begin with `start`. */
  names(start: string): string[] {
    const keys = Object.keys(localStorage).filter((key) => key.startsWith(this.prefix + start));
    return keys.map((key) => key.slice(this.prefix.length));
  }

  getItem(name: string): string | null {
    return this.texts.get(name) ?? null;
  }

  /** Resolves to false if storage is full or disabled, or if a later change has overtaken this one. */
  async setItem(name: string, text: string): Promise<boolean> {
    this.texts.set(name, text);
    try {
      const stored = this.cipher ? toBase64(await this.cipher.seal(text)) : text;
      if (this.texts.get(name) !== text) return false;
      localStorage.setItem(this.prefix + name, stored);
      return true;
    } catch {
      return false;
    }
  }

  removeItem(name: string): void {
    this.texts.delete(name);
    localStorage.removeItem(this.prefix + name);
  }

  /** Reads an entry from storage. A damaged one counts as absent. */
  async load(name: string): Promise<void> {
    try {
      const stored = localStorage.getItem(this.prefix + name);
      const text = stored && this.cipher ? await this.cipher.openText(fromBase64(stored)) : stored;
      if (localStorage.getItem(this.prefix + name) !== stored) return await this.load(name);
      if (text === null) this.texts.delete(name);
      else this.texts.set(name, text);
      this.revision.value += 1;
    } catch {
      // See above.
    }
  }

  /** Encrypts an entry of version 0.3.0, if there is one. */
  async migrate(oldName: string, name = oldName): Promise<void> {
    const text = oldName !== this.prefix + name && localStorage.getItem(oldName);
    if (text && (await this.setItem(name, text))) localStorage.removeItem(oldName);
  }
}

/** The vault of the user who signed in last. */
export let vault = new Vault("", null);

export async function openVault({ mailrookBrowser, username }: Session, accountId: Id): Promise<void> {
  const opened = new Vault(accountId, mailrookBrowser ? await Cipher.of(mailrookBrowser.storageKey) : null);
  addEventListener(
    "storage",
    ({ key }) => key?.startsWith(opened.prefix) && opened.load(key.slice(opened.prefix.length)),
  );
  // Outboxes are migrated under their locks.
  const isOld = (key: string) => /^mailrook\.(?:mailboxes|draft-keys)\.([^.]+)/.exec(key)?.[1] === accountId;
  await Promise.all(opened.names("").map((name) => opened.load(name)));
  for (const name of Object.keys(localStorage).filter(isOld)) await opened.migrate(name);
  await opened.migrate(`mailrook.imageSenders.${username}`, `mailrook.imageSenders.${accountId}`);
  vault = opened;
}
