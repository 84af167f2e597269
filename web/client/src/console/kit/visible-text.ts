/** Defuses characters with which text from users and remote hosts could reorder or hide the text around it. */
import { options } from "preact";

/** Control characters except tabs and line breaks, bidi controls, and zero-width spaces. */
const INVISIBLE = /[^\P{Cc}\t\r\n]|[\p{Bidi_Control}\u200b\u2028\u2029\ufeff]/gu;

/** Replaces each such character with its code point, such as `<U+202E>`. */
export function visibleText(text: string): string {
  return text.replace(INVISIBLE, (found) => `<U+${found.charCodeAt(0).toString(16).toUpperCase().padStart(4, "0")}>`);
}

function visibleChildren(children: unknown): unknown {
  if (Array.isArray(children)) return children.map(visibleChildren);
  return typeof children === "string" ? visibleText(children) : children;
}

/** Applies {@link visibleText} to all JSX children, so that no page can forget it. Input values are unchanged. */
export function installVisibleText(): void {
  const next = options.vnode;
  options.vnode = (node) => {
    const props = node.props as { children?: unknown } | null;
    if (props?.children) props.children = visibleChildren(props.children);
    next?.(node);
  };
}
