/** Keys in the side bar: arrows move, expand and collapse, and Tab goes from one list to the next. */
import { useRef } from "preact/hooks";
import { isModified } from "../shortcut-key.ts";

const itemsIn = (parent: Element | null) => [...(parent?.querySelectorAll<HTMLElement>("a, .quiet") ?? [])];

const levelOf = (item: Element) => Number(item.closest("li")?.getAttribute("aria-level") ?? 0);

/** Returns false if the key has no meaning here. */
function followArrow(key: string, item: HTMLElement, items: HTMLElement[]): boolean {
  const index = items.indexOf(item);
  const parent = items.slice(0, index).findLast((other) => levelOf(other) < levelOf(item));
  const moves = { ArrowDown: items[index + 1], ArrowUp: items[index - 1], Home: items[0], End: items.at(-1) };
  const targets: Record<string, HTMLElement | undefined> = { ...moves, ArrowLeft: parent, ArrowRight: item };
  const toggleKey = { true: "ArrowLeft", false: "ArrowRight" }[item.getAttribute("aria-expanded") ?? ""];
  if (key === toggleKey) (item.parentElement?.querySelector("button") ?? item).click();
  else targets[key]?.focus();
  return key in targets;
}

/** Event handlers for the element around the lists. */
export function useFolderKeys() {
  // After a click on a folder, the arrows open its messages.
  const isByKeyboard = useRef(false);
  return {
    onFocusIn: ({ target }: FocusEvent) => (isByKeyboard.current = (target as Element).matches(":focus-visible")),
    onKeyDown(event: KeyboardEvent) {
      const item = event.target as HTMLElement;
      if (isModified(event)) return;
      if (event.key === "Tab") {
        // The browser goes on from the end of the list.
        itemsIn(item.closest(".folders > *"))
          .at(event.shiftKey ? 0 : -1)
          ?.focus({ preventScroll: true });
      } else if (isByKeyboard.current && followArrow(event.key, item, itemsIn(item.closest(".folders")))) {
        event.preventDefault();
        event.stopPropagation();
      }
    },
  };
}
