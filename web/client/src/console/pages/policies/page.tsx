/** Settings that apply to the site, a domain or an account. */
import { can, href, PageHeader, type PageProps, Tabs } from "../../kit/index.ts";
import { JournalsCard } from "./journal.tsx";
import { RelayHosts } from "./relays.tsx";
import { SendingPolicies } from "./sending.tsx";
import { StoragePolicies } from "./storage.tsx";

const TABS = [
  { path: "storage", title: "Quotas and autoexpunge", needs: "quota/default-list", View: StoragePolicies },
  { path: "sending", title: "Sending limits and holds", needs: "sending/hold-list", View: SendingPolicies },
  { path: "relays", title: "Relay hosts", needs: "sending/relay-list", View: RelayHosts },
  { path: "journal", title: "Journal", needs: "journal/list", View: JournalsCard },
] as const;

export function PoliciesPage({ args: [path] }: PageProps) {
  const tabs = TABS.filter(({ needs }) => can(needs));
  const current = tabs.find((tab) => tab.path === path) ?? tabs[0];
  return (
    <>
      <PageHeader
        title="Policies"
        summary="Storage, sending and archiving, for the whole site, a domain or an account."
      />
      <Tabs
        label="Policy types"
        items={tabs.map((tab) => [tab.title, href(["policies", tab.path]), tab === current])}
      />
      {current && <current.View />}
    </>
  );
}
