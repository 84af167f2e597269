/** Routes in the URL's fragment: `#/PAGE/ARGUMENT…?QUERY`. */
import { signal } from "@preact/signals";
import type { FunctionComponent } from "preact";
import type { OperationId } from "./api.ts";

export interface PageProps {
  args: string[];
  query: URLSearchParams;
}

export interface Page {
  path: string;
  title: string;
  group: "Monitor" | "Directory" | "Mail" | "Site";
  /** The page is hidden from roles that may not call this operation. */
  needs: OperationId;
  view: FunctionComponent<PageProps>;
}

type Query = Record<string, string | number | null | undefined>;

function decodeSegment(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

function parseRoute(hash: string): PageProps & { path: string } {
  const [, segments = "", query] = /^#?\/?([^?]*)(.*)$/.exec(hash) ?? [];
  const [path = "", ...args] = segments.split("/").filter(Boolean).map(decodeSegment);
  return { path, args, query: new URLSearchParams(query) };
}

export const route = signal(parseRoute(""));

export function startRouter(): void {
  const update = () => (route.value = parseRoute(location.hash));
  addEventListener("hashchange", update);
  update();
}

/** Link to a route. Empty query values are dropped. */
export function href(segments: (string | number)[], query: Query = {}): string {
  const pairs = Object.entries(query).flatMap(([name, value]) => (value || value === 0 ? [[name, String(value)]] : []));
  const path = segments.map(encodeURIComponent).join("/").replaceAll("%40", "@");
  return `#/${path}${pairs.length > 0 ? `?${new URLSearchParams(pairs)}` : ""}`;
}

export function navigate(segments: (string | number)[], query: Query = {}): void {
  location.hash = href(segments, query);
}
