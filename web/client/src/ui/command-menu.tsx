/** A button that opens a list of commands. */
import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useRef } from "preact/hooks";

export type MenuCommand = [label: string, run: () => void, isChosen?: boolean];

interface CommandMenuProps {
  class: string;
  /** Needed if the button has no text. */
  label?: string;
  commands: MenuCommand[];
  children: ComponentChildren;
}

export function CommandMenu({ class: style, label, commands, children }: CommandMenuProps) {
  const isOpen = useSignal(false);
  const opener = useRef<HTMLButtonElement>(null);
  // A command's dialog returns the focus to the opener, because the command's own button disappears.
  const show = (isWanted: boolean) => {
    opener.current?.focus();
    isOpen.value = isWanted;
  };
  return (
    // biome-ignore lint/a11y/noStaticElementInteractions: it handles the events of the buttons inside
    <span
      class="menu-anchor"
      onFocusOut={(event) => {
        if (!event.currentTarget.contains(event.relatedTarget as Node | null)) isOpen.value = false;
      }}
      // Safari does not focus a clicked button, so the menu would close before the click.
      onMouseDown={(event) => event.preventDefault()}
      onKeyDown={(event) => {
        if (event.key !== "Escape" || !isOpen.value) return;
        event.stopPropagation();
        show(false);
      }}
    >
      <button
        ref={opener}
        type="button"
        class={style}
        aria-label={label}
        title={label}
        aria-expanded={isOpen.value}
        onClick={() => show(!isOpen.value)}
      >
        {children}
      </button>
      {isOpen.value && (
        <div class="menu commands">
          {commands.map(([text, run, isChosen]) => (
            <button
              key={text}
              aria-pressed={isChosen}
              type="button"
              onClick={() => {
                show(false);
                run();
              }}
            >
              {text}
            </button>
          ))}
        </div>
      )}
    </span>
  );
}
