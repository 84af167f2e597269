/** `ref` callback that focuses a field on mount. The `autofocus` attribute only works during page load. */
export function takeFocus(element: HTMLElement | null): void {
  element?.focus();
}
