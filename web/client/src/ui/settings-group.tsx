import type { ComponentChildren } from "preact";

/** A titled group of settings. */
export function Group({ title, children }: { title: string; children: ComponentChildren }) {
  return (
    <section class="settings-group">
      <h2>{title}</h2>
      {children}
    </section>
  );
}
