/** Chooses the order of folders, or that of search results. */
import { changeSettings } from "../mail/settings.ts";
import type { SortOrder } from "../mail/sort-order.ts";
import { t } from "../texts/index.ts";
import { CommandMenu } from "./command-menu.tsx";
import { useApp } from "./context.ts";
import { Icon } from "./icons.tsx";

export function SortMenu() {
  const app = useApp();
  const current = app.order.value;
  const orders: SortOrder[] = ["newest", "oldest", app.isOutgoing ? "to" : "from", "subject", "size"];

  function choose(order: SortOrder) {
    app.scrolledRows.clear();
    if (app.route.peek().search) app.searchOrder.value = order;
    else changeSettings({ order: order === "to" ? "from" : order });
  }

  return (
    <CommandMenu
      class={`icon-button ${current === "newest" ? "" : "sorted"}`}
      label={t("sort")}
      commands={orders.map((order) => [t(`sort.${order}`), () => choose(order), order === current])}
    >
      <Icon name="sort" />
    </CommandMenu>
  );
}
