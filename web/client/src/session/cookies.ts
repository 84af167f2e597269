/** Cookies that the page sets. Unlike other storage, they have no quota to run out of, and browsers erase deleted ones. */

type Name = "signing-out" | "offline-key" | "guard";

/** The maximum that browsers allow. */
const MAX_AGE_SECONDS = 400 * 86_400;

export function readCookie(name: Name): string | undefined {
  return new RegExp(`(?:^|; )__Host-mailrook-${name}=([^;]+)`).exec(document.cookie)?.[1];
}

/** An empty value removes the cookie. */
export function writeCookie(name: Name, value: string, seconds = MAX_AGE_SECONDS): void {
  // biome-ignore lint/suspicious/noDocumentCookie: the Cookie Store API is asynchronous, and the tab may be closing.
  document.cookie = `__Host-mailrook-${name}=${value}; Path=/; Max-Age=${value ? seconds : 0}; Secure; SameSite=Strict`;
}
