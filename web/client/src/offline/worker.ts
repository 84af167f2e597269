/**
 * Service worker. It caches the client's files, so that the page opens offline, and an open page can load all its
 * modules whichever version the servers run. It also sends the requests that a page had pending when it closed, and
 * announces new mail.
 */
import { postCalls } from "../jmap/post-calls.ts";
import { type PushMessage, receivePush } from "./push-messages.ts";
import { noteSent } from "./sent-entries.ts";

/** Paths of the built files; the build fills them in. */
declare const FILES: string[];
declare const VERSION: string;

/** The parts of the service worker API used here, which the DOM type definitions lack. */
interface WorkerScope {
  registration: ServiceWorkerRegistration;
  skipWaiting(): Promise<void>;
  clients: {
    claim(): Promise<void>;
    matchAll(): Promise<OpenPage[]>;
    openWindow(address: string): Promise<unknown>;
  };
  addEventListener(type: "push", listener: (event: PushEvent) => void): void;
  addEventListener(type: string, listener: (event: WorkerEvent) => void): void;
}

interface OpenPage {
  focus(): Promise<OpenPage>;
  navigate(address: string): Promise<unknown>;
}

interface WorkerEvent {
  /** Its `data` is the conversation's URL. */
  notification: Notification;
  data: LastRequests;
  request: Request;
  waitUntil(promise: Promise<unknown>): void;
  respondWith(response: Promise<Response>): void;
}

interface PushEvent {
  data: { json(): PushMessage };
  waitUntil(promise: Promise<unknown>): void;
}

const scope = globalThis as unknown as WorkerScope;

const PREFIX = "mailrook-";

/** The previous version is kept for pages that are still open. */
const VERSIONS_KEPT = 2;

/** After this timeout, the server is treated as unreachable. */
const PAGE_TIMEOUT_MS = 3_000;

/** API requests that a closing page hands over, in order. */
export interface LastRequests {
  url: string;
  /** The user's own account. */
  ownId: string;
  entries: { id: string; body: string }[];
}

async function sendLast({ url, ownId, entries }: LastRequests): Promise<void> {
  for (const { id, body } of entries) {
    await postCalls(url, body, ownId, id);
    await noteSent(id);
  }
}

async function install(): Promise<void> {
  const cache = await caches.open(PREFIX + VERSION);
  try {
    await cache.addAll(FILES);
  } catch (error) {
    // An incomplete cache would count as a version.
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

/** The newest available version of the page. */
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
scope.addEventListener("push", (event) => event.waitUntil(receivePush(scope.registration, event.data.json())));
scope.addEventListener("install", (event) => event.waitUntil(install()));
scope.addEventListener("activate", (event) => event.waitUntil(removeOldVersions()));
scope.addEventListener("message", (event) => event.waitUntil(sendLast(event.data)));
scope.addEventListener("fetch", (event) => {
  const { pathname, origin } = new URL(event.request.url);
  if (event.request.method !== "GET" || origin !== location.origin) return;
  if (pathname === "/") event.respondWith(page(event.request));
  // These file names contain a content hash.
  else if (/-[A-Z0-9]{8}\.\w+$/.test(pathname)) event.respondWith(kept(event.request));
});
