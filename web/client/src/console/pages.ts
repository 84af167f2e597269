/** The console's pages. Within a group, the navigation lists them in this order. */
import type { Page } from "./kit/index.ts";
import { AdministratorsPage } from "./pages/administrators.tsx";
import { ClusterPage } from "./pages/cluster.tsx";
import { EVERYDAY_PAGES } from "./pages/everyday.ts";
import { GraphsPage } from "./pages/graphs.tsx";
import { MigrationsPage } from "./pages/migrations.tsx";
import { OverviewPage } from "./pages/overview.tsx";
import { RestorePage } from "./pages/restore.tsx";
import { SettingsPage } from "./pages/settings.tsx";

export const PAGES: Page[] = [
  { path: "overview", title: "Overview", group: "Monitor", needs: "overview", view: OverviewPage },
  { path: "cluster", title: "Cluster", group: "Monitor", needs: "overview", view: ClusterPage },
  { path: "graphs", title: "Graphs", group: "Monitor", needs: "metric-history", view: GraphsPage },
  { path: "migrations", title: "Migrations", group: "Site", needs: "migration-list", view: MigrationsPage },
  {
    path: "administrators",
    title: "Administrators",
    group: "Site",
    needs: "administrator/list",
    view: AdministratorsPage,
  },
  { path: "restore", title: "Restore", group: "Site", needs: "folder-restore/start", view: RestorePage },
  { path: "settings", title: "Settings", group: "Site", needs: "settings/list", view: SettingsPage },
  ...EVERYDAY_PAGES,
];
