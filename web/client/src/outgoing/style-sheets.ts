/** Moves style sheets into `style` attributes. Many clients drop sheets, and a quoted one would also style the reply. */
import { withFixedViewport } from "../mail/sanitized-html.ts";

/** Limits on the work for one document. A spreadsheet of 20,000 cells stays within them. */
const RULES_MAX = 5_000;
const ADDED_CHARS_MAX = 10_000_000;
const NESTING_MAX = 4;
const PARENT_SELECTOR_CHARS_MAX = 200;

/** One selector of a list. */
const SELECTOR = /(?:\((?:[^()]|\([^()]*\))*\)|\[[^[\]]*\]|[^,])+/g;

/** A reference to a custom property, with its fallback. */
const VARIABLE = /var\(\s*(--[\w-]+)\s*(?:,((?:[^()]|\([^()]*\))*))?\)/g;

const UNPORTABLE_PROPERTY = /^(--|animation|transition|page$|color-scheme|caret-color|user-select|pointer-events)/;
/** A value with a substitution, such as `env()`, keeps its escapes, which can spell `url(`. */
const UNPORTABLE_VALUE = /(url|image|image-set|src|var|env|attr|if)\(|\\/i;

/** Marks an element whose look could not be inlined. */
const OMITTED = "--omitted";
const SKIPPED_RULE: Rule = { selector: "body", declarations: `${OMITTED}:1;`, specificity: 0 };

const PSEUDO_ELEMENT = /::(before|after|marker)$/;

/** Ranks a rule in a cascade layer below those outside it. */
const LAYER_PENALTY = 1e9;

interface Rule {
  selector: string;
  declarations: string;
  specificity: number;
}

export function inlineSheets(body: HTMLElement): void {
  const sources = [...body.querySelectorAll("style")];
  const sheets = sources.flatMap((source) => {
    source.remove();
    // A detached sheet loads nothing.
    const sheet = new CSSStyleSheet();
    sheet.replaceSync(source.textContent ?? "");
    return matchesMedia(source.media) ? [sheet.cssRules] : [];
  });
  const rules = sheets.flatMap((sheet) => rulesOf(sheet));
  const fadeIns = new Set(sheets.flatMap(fadeInsOf));
  let charsLeft = ADDED_CHARS_MAX;
  const withinLimit = (text: string) => {
    charsLeft -= text.length;
    return charsLeft < 0 ? "" : text;
  };
  const page = body.ownerDocument;
  const matched = new Map<Element, string>();
  for (const { selector, declarations } of rules.slice(0, RULES_MAX).sort((a, b) => a.specificity - b.specificity)) {
    if (charsLeft < 0) break;
    for (const element of select(page, selector)) {
      matched.set(element, (matched.get(element) ?? "") + withinLimit(declarations));
    }
  }
  for (const element of select(page, "*")) {
    const { style } = element;
    // Within one declaration block, the browser applies the order and `!important` as the cascade does.
    if (matched.has(element) || element.matches("[style*=mso-]")) {
      style.cssText = (matched.get(element) ?? "") + style.cssText;
    }
    for (let depth = 0; depth < NESTING_MAX && style.cssText.includes("var("); depth += 1) {
      style.cssText = style.cssText.replace(VARIABLE, (_, name, fallback) =>
        withinLimit(variableOf(element, name) || fallback || "unset"),
      );
    }
    // Text that fades in counts as shown.
    if (style.animationName.split(", ").some((name) => fadeIns.has(name)))
      Object.assign(style, { opacity: "", visibility: "" });
    if (style.display) element.removeAttribute("hidden");
  }
  if (charsLeft < 0 || rules.length > RULES_MAX) body.style.setProperty(OMITTED, "1");
}

/** True if a document with inlined sheets has background pictures, generated text, or rules that were skipped. */
export function hasOmissions(body: HTMLElement): boolean {
  return [...select(body.ownerDocument, "[style], [background]")].some((element) => {
    const { style } = element;
    const hasPicture = element.getAttribute("background") || /url\((?!"")/.test(style.backgroundImage + style.content);
    return hasPicture || style.getPropertyValue(OMITTED);
  });
}

/** Names of the animations that make an element visible. */
function fadeInsOf(list: CSSRuleList): string[] {
  return [...list].flatMap((rule) => {
    if (rule instanceof CSSKeyframesRule) return /opacity: (1|0\.[1-9])|visible/.test(rule.cssText) ? rule.name : [];
    return rule instanceof CSSGroupingRule ? fadeInsOf(rule.cssRules) : [];
  });
}

/** Removes styles that load something, or that depend on the page which they came from. */
export function removeUnportableStyles(body: HTMLElement): void {
  for (const element of body.querySelectorAll<HTMLElement>("[style], [background]")) {
    const { style } = element;
    element.removeAttribute("background");
    for (const name of [...style]) {
      const value = style.getPropertyValue(name);
      // The parts of a shorthand with an unresolved variable have no value.
      if (!value || UNPORTABLE_PROPERTY.test(name) || UNPORTABLE_VALUE.test(value)) style.removeProperty(name);
    }
    const fixed = withFixedViewport(style.cssText);
    // The attribute also has the declarations that this browser ignores, but the recipient's may not.
    if (fixed !== style.cssText || UNPORTABLE_VALUE.test(element.getAttribute("style") ?? ""))
      element.setAttribute("style", fixed);
    if (style.length === 0) element.removeAttribute("style");
  }
}

function rulesOf(list: CSSRuleList, parent = "", depth = 0): Rule[] {
  if (depth > NESTING_MAX || parent.length > PARENT_SELECTOR_CHARS_MAX) return list.length > 0 ? [SKIPPED_RULE] : [];
  return [...list].flatMap((rule) => {
    if (rule instanceof CSSStyleRule) {
      const selectors = parent ? rule.selectorText.replaceAll("&", () => `:is(${parent})`) : rule.selectorText;
      const own = (selectors.match(SELECTOR) ?? []).flatMap((selector) => ruleOf(selector, rule.style));
      return [...own, ...rulesOf(rule.cssRules ?? [], selectors, depth + 1)];
    }
    const inner = () => rulesOf((rule as CSSGroupingRule).cssRules, parent, depth + 1);
    if (rule instanceof CSSMediaRule) return matchesMedia(rule.conditionText) ? inner() : [];
    if (rule instanceof CSSSupportsRule) return CSS.supports(rule.conditionText) ? inner() : [];
    if (rule instanceof CSSLayerBlockRule)
      return inner().map((each) => ({ ...each, specificity: each.specificity - LAYER_PENALTY }));
    // Declarations that follow a nested rule, or stand in a nested condition.
    if (parent && "style" in rule) return ruleOf(`:is(${parent})`, rule.style as CSSStyleDeclaration);
    return /^@(container|scope)/.test(rule.cssText) ? SKIPPED_RULE : [];
  });
}

function ruleOf(selector: string, { cssText, content, backgroundImage }: CSSStyleDeclaration): Rule[] {
  const specificity = specificityOf(selector);
  if (!PSEUDO_ELEMENT.test(selector)) return [{ selector, specificity, declarations: cssText }];
  const onHost = (host: string, declarations: string) => ({
    selector: selector.replace(PSEUDO_ELEMENT, host),
    specificity,
    declarations,
  });
  const counter = selector.endsWith("::before") && /counter\([\w-]+(?:, ([\w-]+))?\)/.exec(content);
  // Generated numbers cannot be inlined, so the item gets an ordinary marker.
  if (counter)
    return [
      onHost(":is(li)", `list-style-type:${counter[1] ?? "decimal"};`),
      onHost(":not(li)", SKIPPED_RULE.declarations),
    ];
  const isBlank = /^(none|normal|"\s*"|)$/.test(content) && !backgroundImage.includes("url(");
  return isBlank ? [] : [onHost(":is(*)", SKIPPED_RULE.declarations)];
}

/** https://www.w3.org/TR/selectors-4/#specificity-rules, except that all arguments of `:is()` and `:not()` count. */
function specificityOf(selector: string): number {
  const counted = selector.replace(/\[[^[\]]*\]|:nth-[a-z-]{1,12}\([^()]*\)/g, ".a");
  const parts = counted.replace(/:where\([^()]*\)|:(is|not|has)\(/g, " ").match(/[#.:]?[\w-]+/g) ?? [];
  return parts.reduce((sum, part) => sum + (part.startsWith("#") ? 1e6 : /^[.:]/.test(part) ? 1e3 : 1), 0);
}

/** Evaluates a query at the width of the open message, and in the light theme: the recipient's is not known. */
function matchesMedia(query: string): boolean {
  const frame = document.querySelector<HTMLIFrameElement>(".message-frame");
  const view = (frame?.clientWidth && frame.contentWindow) || window;
  const inLightTheme = query.replace(/prefers-color-scheme\s*:\s*(\w+)/gi, (_, theme) =>
    theme === "light" ? "min-width:0" : "max-width:0",
  );
  return view.matchMedia(inLightTheme || "all").matches;
}

function select(page: Document, selector: string): Iterable<HTMLElement> {
  try {
    return page.querySelectorAll<HTMLElement>(selector);
  } catch {
    // A namespace prefix is valid only in its sheet.
    return [];
  }
}

function variableOf(element: HTMLElement | null, name: string): string {
  return element ? element.style.getPropertyValue(name) || variableOf(element.parentElement, name) : "";
}
