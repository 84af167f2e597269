/** Decrypts what a signed-in page has stored. */
import type { Page } from "playwright-core";
import { Cipher, fromBase64 } from "../../src/session/cipher.ts";

/** The values of local and session storage, and with `withSnapshot` the offline mail. */
export async function storedTexts(page: Page, withSnapshot = false): Promise<string[]> {
  const { key, values } = await page.evaluate(async (withSnapshot) => {
    const values: string[] = Object.values({ ...localStorage, ...sessionStorage }) as string[];
    if (withSnapshot) {
      const resultOf = <T>(request: IDBRequest<T>) =>
        new Promise<T>((resolve) => (request.onsuccess = () => resolve(request.result)));
      const database = await resultOf(indexedDB.open("mailrook"));
      const all: Uint8Array[] = await resultOf(database.transaction("snapshots").objectStore("snapshots").getAll());
      database.close();
      values.push(...all.map((bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""))));
    }
    const session = await (await fetch("/jmap/session", { headers: { "X-Mailrook": "1" } })).json();
    return { key: session.mailrookBrowser.storageKey, values };
  }, withSnapshot);
  const cipher = await Cipher.of(key);
  const open = async (value: string) => cipher.openText(fromBase64(value));
  return Promise.all(values.map((value) => open(value).catch(() => value)));
}
