import type { ComponentChildren } from "preact";
import { Dialog } from "./dialog.tsx";

interface ComposerDialogProps {
  title: string;
  onClose: () => void;
  onSubmit: (form: HTMLFormElement) => void;
  children: ComponentChildren;
}

const stop = (event: Event) => event.stopPropagation();

/** Small form in a dialog. Its events do not reach the composer, where Escape would close the message. */
export function ComposerDialog({ title, onClose, onSubmit, children }: ComposerDialogProps) {
  return (
    // biome-ignore lint/a11y/noStaticElementInteractions: it only stops events
    <div class="composer-dialog" onKeyDown={stop} onInput={stop}>
      <Dialog title={title} onClose={onClose}>
        <form
          noValidate
          onSubmit={(event) => {
            event.preventDefault();
            event.stopPropagation();
            onSubmit(event.currentTarget);
          }}
        >
          {children}
        </form>
      </Dialog>
    </div>
  );
}
