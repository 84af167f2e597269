/** Loading and polling of data. Hidden tabs do not poll. */
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { messageOf } from "./api.ts";
import { formatTime } from "./format.ts";
import { Notice } from "./layout.tsx";

/** Time without a reply after which polled data is marked as stale. */
const OVERDUE_MS = 4000;

export interface Load<T> {
  /** The last result. It is kept if a reload fails, and dropped when the dependencies change. */
  data?: T;
  /** Reason why there is no data, or why it is stale. */
  error?: string;
  loadedAt?: number;
  loading: boolean;
  reload: () => void;
}

const generation = signal(0);

/** Reloads everything on the screen. */
export function reloadAll(): void {
  generation.value += 1;
}

export function useLoad<T>(read: () => Promise<T>, deps: unknown[], { everyMs }: { everyMs?: number } = {}): Load<T> {
  // A new object for new dependencies, so that the old data is never shown under them.
  const state = useMemo<Omit<Load<T>, "reload">>(() => ({ loading: true }), deps);
  const [, redraw] = useState({});
  const [reloads, setReloads] = useState(0);
  const latestRead = useRef(read);
  latestRead.current = read;
  useLayoutEffect(() => {
    const stop = new AbortController();
    let timer: number | undefined;
    const update = (change: Partial<Load<T>>) => stop.signal.aborted || redraw({ ...Object.assign(state, change) });
    const pollWhenVisible = () =>
      document.hidden
        ? document.addEventListener("visibilitychange", poll, { once: true, signal: stop.signal })
        : poll();
    async function poll() {
      const markStale = () => update({ error: state.error ?? "Waiting for the server" });
      if (everyMs && state.loadedAt) timer = window.setTimeout(markStale, OVERDUE_MS);
      try {
        update({ data: await latestRead.current(), error: undefined, loadedAt: Date.now(), loading: false });
      } catch (error) {
        update({ error: messageOf(error), loading: false });
      }
      clearTimeout(timer);
      if (everyMs && !stop.signal.aborted) timer = window.setTimeout(pollWhenVisible, everyMs);
    }
    update({ loading: true });
    void poll();
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [state, reloads, everyMs, generation.value]);
  return { ...state, reload: () => setReloads((count) => count + 1) };
}

/** Shows the data of a load, with its loading, error and stale states. */
export function Loaded<T>({ load, children }: { load: Load<T>; children: (data: T) => ComponentChildren }) {
  const { data, error, loadedAt, loading, reload } = load;
  return (
    <>
      {error && (
        <Notice tone={loadedAt ? "warn" : "bad"}>
          <div class="row load-error">
            <span class="space">{loadedAt ? `Not updated since ${formatTime(loadedAt)}: ${error}` : error}</span>
            <button type="button" disabled={loading} onClick={reload}>
              Try again
            </button>
          </div>
        </Notice>
      )}
      {loadedAt ? children(data as T) : !error && <p class="placeholder loading">Loading…</p>}
    </>
  );
}
