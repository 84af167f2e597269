/** Client-side routes such as `#/inbox/T12` and `#/shared/a7/inbox`, so that back, reload and bookmarks work. */

import type { Id } from "./jmap/types.ts";
import { searchOf, tokenOf } from "./session/search-tokens.ts";

export interface Route {
  view: "mail" | "settings" | "filters" | "contacts" | "deleted";
  /** The contact or group that is open in the view "contacts". */
  contactId?: Id;
  /** A shared account; null for the user's own. */
  account: Id | null;
  /** Id or role. */
  mailbox: string;
  search: string;
  threadId: Id | null;
  /** The email of the open row: a search match, or any in a list of individual emails. */
  emailId: Id | null;
}

/** The query behind the "Starred" view. */
export const STARRED = "is:starred";

export const START: Route = {
  view: "mail",
  account: null,
  mailbox: "inbox",
  search: "",
  threadId: null,
  emailId: null,
};

export function routeOf(hash: string): Route {
  const [place = "", ...rest] = hash.replace(/^#\/?/, "").split("/").map(decodeURIComponent);
  if (place === "shared") {
    const [account, ...inner] = rest;
    const route = routeOf(inner.map(encodeURIComponent).join("/"));
    return { ...route, account: (route.view === "mail" && account) || null };
  }
  if (place === "contacts") return { ...START, view: place, contactId: rest[0] };
  if (place === "settings" || place === "filters" || place === "deleted") return { ...START, view: place };
  if (place === "search") {
    const [search = "", threadId = null, emailId = null] = rest;
    return { ...START, search: searchOf(search), threadId, emailId };
  }
  const [threadId = null, emailId = null] = rest;
  return { ...START, mailbox: place || START.mailbox, threadId, emailId };
}

export function hashOf(route: Route): string {
  if (route.view === "contacts" && route.contactId) return `#/contacts/${encodeURIComponent(route.contactId)}`;
  if (route.view !== "mail") return `#/${route.view}`;
  const place = route.search ? ["search", route.search === STARRED ? STARRED : tokenOf(route.search)] : [route.mailbox];
  if (route.account) place.unshift("shared", route.account);
  const parts = [...place, route.threadId, route.threadId && route.emailId].filter((part) => part !== null);
  return `#/${parts.map((part) => encodeURIComponent(part)).join("/")}`;
}

/** Shows the route in the address bar. Moving from message to message adds only one history entry. */
export function showRoute(route: Route): void {
  const before = routeOf(location.hash);
  const isSameList = route.search
    ? before.search === route.search
    : before.account === route.account && before.mailbox === route.mailbox;
  const isNextMessage = before.threadId !== null && route.threadId !== null && isSameList;
  if (isNextMessage) history.replaceState(null, "", hashOf(route));
  else if (hashOf(route) !== location.hash) history.pushState(null, "", hashOf(route));
}
