/** Handle at the end edge of a pane, which resizes it by pointer or keyboard (ARIA's window splitter pattern). */
import { useSignal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";
import { t } from "../texts/index.ts";
import { changeLayout } from "./layout.ts";

/** Smallest and largest widths in pixels. The style sheet also keeps room for the reading pane. */
const LIMITS = { side: [170, 420], list: [300, 900] } as const;

const STEP_PX = 16;

export function Splitter({ pane }: { pane: keyof typeof LIMITS }) {
  const handle = useRef<HTMLDivElement>(null);
  const [min, max] = LIMITS[pane];
  const width = useSignal<number>(min);
  const resize = (wanted: number) => changeLayout({ [pane]: Math.round(Math.min(max, Math.max(min, wanted))) });
  const paneBox = () => handle.current?.parentElement?.getBoundingClientRect() ?? new DOMRect();

  useEffect(() => {
    const observer = new ResizeObserver(() => (width.value = Math.round(paneBox().width)));
    if (handle.current?.parentElement) observer.observe(handle.current.parentElement);
    return () => observer.disconnect();
  }, []);

  return (
    // biome-ignore lint/a11y/useSemanticElements: `hr` is not interactive
    <div
      ref={handle}
      class="splitter"
      role="separator"
      tabIndex={0}
      aria-orientation="vertical"
      aria-label={t(`resize.${pane}`)}
      aria-valuemin={min}
      aria-valuemax={max}
      aria-valuenow={width.value}
      onPointerDown={(event) => {
        event.preventDefault();
        event.currentTarget.setPointerCapture(event.pointerId);
      }}
      onPointerMove={(event) => {
        if (event.currentTarget.hasPointerCapture(event.pointerId)) resize(event.clientX - paneBox().left);
      }}
      onDblClick={() => changeLayout({ [pane]: null })}
      onKeyDown={(event) => {
        const now = paneBox().width;
        const wanted = { ArrowLeft: now - STEP_PX, ArrowRight: now + STEP_PX, Home: min, End: max }[event.key];
        if (wanted === undefined) return;
        event.preventDefault();
        resize(wanted);
      }}
    />
  );
}
