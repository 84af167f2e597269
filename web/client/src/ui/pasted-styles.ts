/**
 * Inlines the style sheets that Excel and Word put on the clipboard. A paste cannot wait for the frame that
 * `inline-styles.ts` needs, so this resolves only their simple cascade of element and class selectors.
 */

/** None of these takes a URL or positions an element. */
const PROPERTY =
  /^((background-)?color|font-(family|size|style|weight)|text-(align|decoration-line)|vertical-align|padding-\w+|margin-(top|bottom)|border-(collapse|(top|right|bottom|left)-(color|style|width)))$/;

const SIMPLE_SELECTOR = /^([a-z]\w*)?(\.[a-z_][\w-]*)?$/i;

/** Applies the sheets in `html` to `root`, its sanitized content. */
export function inlinePastedStyles(html: string, root: DocumentFragment): void {
  if (!/<style/i.test(html)) return;
  // Neither a parsed document nor a detached sheet loads anything.
  const sources = new DOMParser().parseFromString(html, "text/html").querySelectorAll("style");
  const sheet = new CSSStyleSheet();
  sheet.replaceSync([...sources].map((source) => source.textContent).join("\n"));
  const rules = [...sheet.cssRules]
    .filter((rule) => rule instanceof CSSStyleRule)
    .flatMap(({ selectorText, style }) =>
      selectorText.split(", ").flatMap((part) => {
        const [selector, tag, className] = SIMPLE_SELECTOR.exec(part) ?? [];
        return selector ? { selector, style, specificity: (className ? 2 : 0) + (tag ? 1 : 0) } : [];
      }),
    );
  // The strongest rule goes first, because a property that is set is never overwritten.
  for (const { selector, style } of rules.sort((a, b) => a.specificity - b.specificity).reverse()) {
    const names = [...style].filter((name) => PROPERTY.test(name));
    for (const element of root.querySelectorAll<HTMLElement>(selector)) {
      for (const name of names) {
        if (!element.style.getPropertyValue(name)) element.style.setProperty(name, style.getPropertyValue(name));
      }
    }
  }
}
