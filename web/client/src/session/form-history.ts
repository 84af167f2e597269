/** Keeps the text of all fields out of the browser's autofill and session files, unless a field asks for autofill. */
import { options } from "preact";

const next = options.vnode;

options.vnode = (vnode) => {
  if (vnode.type === "input" || vnode.type === "textarea" || vnode.type === "select")
    (vnode.props as { autocomplete?: string }).autocomplete ??= "off";
  next?.(vnode);
};
