/** Client-side routes such as `#/inbox/T12`, so that back, reload and bookmarks work. */
import type { Id } from "./jmap/types.ts";

export interface Route {
  view: "mail" | "settings" | "filters";
  /** Id or role. */
  mailbox: string;
  search: string;
  threadId: Id | null;
  /** Set if the list shows individual emails instead of conversations. */
  emailId: Id | null;
}

const START: Route = { view: "mail", mailbox: "inbox", search: "", threadId: null, emailId: null };

export function routeOf(hash: string): Route {
  const [place = "", ...rest] = hash.replace(/^#\/?/, "").split("/").map(decodeURIComponent);
  if (place === "settings" || place === "filters") return { ...START, view: place };
  if (place === "search") {
    const [search = "", threadId = null, emailId = null] = rest;
    return { ...START, search, threadId, emailId };
  }
  const [threadId = null, emailId = null] = rest;
  return { ...START, mailbox: place || START.mailbox, threadId, emailId };
}

export function hashOf(route: Route): string {
  if (route.view !== "mail") return `#/${route.view}`;
  const place = route.search ? ["search", route.search] : [route.mailbox];
  const parts = [...place, route.threadId, route.threadId && route.emailId].filter((part) => part !== null);
  return `#/${parts.map((part) => encodeURIComponent(part)).join("/")}`;
}

/** Shows the route in the address bar. Moving from message to message adds only one history entry. */
export function showRoute(route: Route): void {
  const before = routeOf(location.hash);
  const isNextMessage = before.threadId !== null && route.threadId !== null && before.mailbox === route.mailbox;
  if (isNextMessage) history.replaceState(null, "", hashOf(route));
  else if (hashOf(route) !== location.hash) history.pushState(null, "", hashOf(route));
}
