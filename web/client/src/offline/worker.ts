/**
 * Keeps the client's files in the browser, so that the page opens while no server answers, and a page that is open has
 * all its parts, whatever version the servers have. It also sends what a page could not send before it was closed.
 */
import { postCalls } from "../jmap/post-calls.ts";
import { noteSent } from "./sent-entries.ts";

/** Paths of the built files; the build fills them in. */
declare const FILES: string[];
declare const VERSION: string;

/** Parts of a service worker's world that are used here; the types of pages do not know them. */
interface WorkerScope {
  skipWaiting(): Promise<void>;
  clients: {
    claim(): Promise<void>;
    matchAll(): Promise<OpenPage[]>;
    openWindow(address: string): Promise<unknown>;
  };
  addEventListener(type: string, listener: (event: WorkerEvent) => void): void;
}

interface OpenPage {
  focus(): Promise<OpenPage>;
  navigate(address: string): Promise<unknown>;
}

interface WorkerEvent {
  /** Its data is the address of the conversation. */
  notification: Notification;
  data: LastRequests;
  request: Request;
  waitUntil(promise: Promise<unknown>): void;
  respondWith(response: Promise<Response>): void;
}

const scope = globalThis as unknown as WorkerScope;

const PREFIX = "mailrook-";

/** The version before is kept for pages that are still open. */
const VERSIONS_KEPT = 2;

/** A server that takes longer for the page is as good as none. */
const PAGE_TIMEOUT_MS = 3_000;

/** Requests to the API that a page leaves behind, in their order. */
export interface LastRequests {
  url: string;
  entries: { id: string; body: string }[];
}

async function sendLast({ url, entries }: LastRequests): Promise<void> {
  for (const { id, body } of entries) {
    await postCalls(url, body, id);
    await noteSent(id);
  }
}

async function install(): Promise<void> {
  const cache = await caches.open(PREFIX + VERSION);
  try {
    await cache.addAll(FILES);
  } catch (error) {
    // It would count as a version.
    await caches.delete(PREFIX + VERSION);
    throw error;
  }
  await scope.skipWaiting();
}

async function removeOldVersions(): Promise<void> {
  const names = (await caches.keys()).filter((name) => name.startsWith(PREFIX));
  await Promise.all(names.slice(0, -VERSIONS_KEPT).map((name) => caches.delete(name)));
  await scope.clients.claim();
}

async function kept(request: Request | string): Promise<Response> {
  const own = await caches.match(request, { cacheName: PREFIX + VERSION });
  return own ?? (await caches.match(request)) ?? fetch(request);
}

/** The newest page that can be had. */
async function page(request: Request): Promise<Response> {
  const abort = new AbortController();
  const timer = setTimeout(() => abort.abort(), PAGE_TIMEOUT_MS);
  try {
    const response = await fetch(request.url, { signal: abort.signal, cache: "no-cache" });
    return response.ok ? response : await kept("/");
  } catch {
    return kept("/");
  } finally {
    clearTimeout(timer);
  }
}

async function followNotification(notification: Notification): Promise<void> {
  notification.close();
  const [open] = await scope.clients.matchAll();
  await (open ? (await open.focus()).navigate(notification.data) : scope.clients.openWindow(notification.data));
}

scope.addEventListener("notificationclick", (event) => event.waitUntil(followNotification(event.notification)));
scope.addEventListener("install", (event) => event.waitUntil(install()));
scope.addEventListener("activate", (event) => event.waitUntil(removeOldVersions()));
scope.addEventListener("message", (event) => event.waitUntil(sendLast(event.data)));
scope.addEventListener("fetch", (event) => {
  const { pathname, origin } = new URL(event.request.url);
  if (event.request.method !== "GET" || origin !== location.origin) return;
  if (pathname === "/") event.respondWith(page(event.request));
  // Their names change with their content.
  else if (/-[A-Z0-9]{8}\.\w+$/.test(pathname)) event.respondWith(kept(event.request));
});
