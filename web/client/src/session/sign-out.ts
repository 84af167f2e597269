/**
 * Signing out, in all tabs. Only the server can remove the session's cookie, so the browser notes the order first, and
 * no page opens an account until the server has carried it out.
 */
import { signal } from "@preact/signals";
import { fetchReply, untilAnswered } from "../jmap/http.ts";
import { readCookie, writeCookie } from "./cookies.ts";

/** Shared by the tabs that have an account open. */
export const OPEN_LOCK = "mailrook.open";

/** Time for a locked tab to get its last changes to the server. */
export const SETTLE_MS_MAX = 10_000;

export type LockReason = "user" | "idle" | "otherTab";

/** Set from a sign-out until the next sign-in. */
export const lockReason = signal<LockReason | null>(null);

export const tabs = new BroadcastChannel("mailrook");

tabs.addEventListener("message", ({ data }) => {
  if (data === "lock") lockReason.value ??= "otherTab";
});

export function signOut(reason: LockReason = "user"): void {
  writeCookie("signing-out", "1");
  writeCookie("offline-key", "");
  tabs.postMessage("lock");
  lockReason.value ??= reason;
}

/** Completes a noted sign-out, waiting out any outage. Returns the identity provider's logout page, if there is one. */
export async function finishSignOut(): Promise<string | undefined> {
  if (!readCookie("signing-out")) return;
  await navigator.locks.request(OPEN_LOCK, { signal: AbortSignal.timeout(SETTLE_MS_MAX) }, () => {}).catch(() => {});
  // One tab at a time, so that no late retry ends the next user's session.
  return await navigator.locks.request("mailrook.sign-out", async () => {
    if (!readCookie("signing-out")) return;
    const response = await untilAnswered(async () => {
      const reply = await fetchReply("/auth/logout", { method: "POST" }, { isSlow: true });
      return reply.ok || reply.status === 401 ? reply : null;
    });
    writeCookie("signing-out", "");
    return (await response.json().catch(() => null))?.location;
  });
}
