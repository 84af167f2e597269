/** The session resource (RFC 8620 §2). */
import { fetchAnswer } from "./http.ts";
import type { Session } from "./types.ts";

/** Fetches the session. Its URLs get the page's origin, because a reverse proxy may have changed the `Host` header. */
export async function fetchSession(): Promise<Session> {
  return withOrigin(await (await fetchAnswer("/jmap/session")).json(), globalThis.location?.origin ?? "");
}

/** Replaces the origin of each URL as text, because `URL` would escape the braces of the templates. */
export function withOrigin(session: Session, origin: string): Session {
  const move = (url: string) => origin + url.replace(/^https?:\/\/[^/]*/, "");
  return {
    ...session,
    apiUrl: move(session.apiUrl),
    uploadUrl: move(session.uploadUrl),
    downloadUrl: move(session.downloadUrl),
    eventSourceUrl: move(session.eventSourceUrl),
  };
}
