/**
 * Signing out, in all tabs. The page destroys the guard cookie, without which the server refuses the session. It also
 * notes the order, and no page opens an account until the server has revoked the session.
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

function destroyGuard(): void {
  if (readCookie("signing-out")) writeCookie("guard", "");
}

export function signOut(reason: LockReason = "user"): void {
  writeCookie("signing-out", "1");
  writeCookie("offline-key", "");
  // Locked tabs need the guard for their last changes. It expires even if this tab crashes.
  writeCookie("guard", readCookie("guard") ?? "", SETTLE_MS_MAX / 1000);
  addEventListener("pagehide", destroyGuard);
  tabs.postMessage("lock");
  lockReason.value ??= reason;
}

/** Completes a noted sign-out, waiting out any outage. Returns the identity provider's logout page, if there is one. */
export async function finishSignOut(): Promise<string | undefined> {
  if (!readCookie("signing-out")) return;
  await navigator.locks.request(OPEN_LOCK, { signal: AbortSignal.timeout(SETTLE_MS_MAX) }, () => {}).catch(() => {});
  destroyGuard();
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
