/** Lets the browser and the installed app open `mailto:` links in the webmail. */

/** Also in the app manifest. The link is in the fragment, which no server logs; the query forces a page load. */
const HANDLER = "/?write#%s";

/** Safari and mobile browsers have no protocol handlers. */
export const canHandleMailto = "registerProtocolHandler" in navigator;

/** Makes the browser ask the user. */
export function offerToHandleMailto(): void {
  navigator.registerProtocolHandler("mailto", HANDLER);
}

/** Returns the link that the page was opened for, and removes it from the address, so that a reload opens no draft. */
export function takeMailtoLink(): string | null {
  if (!/^#mailto%3A/i.test(location.hash)) return null;
  const link = new URLSearchParams(`link=${location.hash.slice(1).replaceAll("+", "%2B")}`).get("link");
  history.replaceState(null, "", "/");
  return link;
}
