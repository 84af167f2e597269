/** Lets a phone's Back button close a view that covers the page, by giving the view a history entry of its own. */
import { useEffect, useRef } from "preact/hooks";

/** Closes the view that is open; null if there is none. */
let closeView: (() => void) | null = null;

/** True while the entry of a closed view is being removed, which also fires `popstate`. */
let isRemoving = false;

const hasEntry = () => history.state?.isCovered === true;

/** Adds or removes the entry, so that it exists exactly while a view is open. */
function updateHistory(): void {
  if (isRemoving || hasEntry() === (closeView !== null)) return;
  if (closeView) history.pushState({ isCovered: true }, "");
  else {
    isRemoving = true;
    history.back();
  }
}

function onPopState(): void {
  if (isRemoving) {
    isRemoving = false;
    updateHistory();
  } else closeView?.();
}

export function useBackButton(isCovering: boolean, onBack: () => void): void {
  const latest = useRef(onBack);
  latest.current = onBack;
  useEffect(() => {
    if (!isCovering) return;
    // Adding the same listener again has no effect.
    addEventListener("popstate", onPopState);
    const close = () => latest.current();
    closeView = close;
    updateHistory();
    return () => {
      // Another view may have taken over already.
      if (closeView === close) closeView = null;
      updateHistory();
    };
  }, [isCovering]);
}
