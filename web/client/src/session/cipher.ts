/** AES-GCM with an account's storage key. A sealed value is a random nonce, followed by the ciphertext. */

export type Bytes = Uint8Array<ArrayBuffer>;

const NAME = "AES-GCM";
const NONCE_BYTES = 12;

export function fromBase64(text: string): Bytes {
  return Uint8Array.from(atob(text), (character) => character.charCodeAt(0));
}

export function toBase64(bytes: Bytes): string {
  let text = "";
  for (const byte of bytes) text += String.fromCharCode(byte);
  return btoa(text);
}

export class Cipher {
  private constructor(
    private readonly key: CryptoKey,
    /** Names the key's records in storage. Not secret. */
    readonly id: string,
  ) {}

  static async of(storageKey: string): Promise<Cipher> {
    const bytes = fromBase64(storageKey);
    const key = await crypto.subtle.importKey("raw", bytes, NAME, false, ["encrypt", "decrypt"]);
    return new Cipher(key, toBase64(new Uint8Array(await crypto.subtle.digest("SHA-256", bytes), 0, 12)));
  }

  async seal(plain: string | ArrayBuffer): Promise<Bytes> {
    const iv = crypto.getRandomValues(new Uint8Array(NONCE_BYTES));
    const data = typeof plain === "string" ? new TextEncoder().encode(plain) : plain;
    const encrypted = new Uint8Array(await crypto.subtle.encrypt({ name: NAME, iv }, this.key, data));
    const sealed = new Uint8Array(NONCE_BYTES + encrypted.length);
    sealed.set(iv);
    sealed.set(encrypted, NONCE_BYTES);
    return sealed;
  }

  /** Rejects a value that is damaged, or sealed with another key. */
  open(sealed: Bytes): Promise<ArrayBuffer> {
    return crypto.subtle.decrypt(
      { name: NAME, iv: sealed.subarray(0, NONCE_BYTES) },
      this.key,
      sealed.subarray(NONCE_BYTES),
    );
  }

  async openText(sealed: Bytes): Promise<string> {
    return new TextDecoder().decode(await this.open(sealed));
  }
}
