/** The site settings. They can be changed only on a node. */
import { Card, call, Loaded, PageHeader, Prose, Table, useLoad } from "../kit/index.ts";

export function SettingsPage() {
  const load = useLoad(() => call("settings/list", {}), []);
  return (
    <>
      <PageHeader title="Settings" summary="Stored in the cluster, for all nodes. A node’s file can override them." />
      <Card title="Site settings">
        <Loaded load={load}>
          {({ site_settings }) => (
            <Table
              label="Stored settings"
              empty="The cluster stores no settings."
              rows={Object.entries(site_settings)}
              columns={[
                { title: "Setting", value: ([name]) => name },
                { title: "Value", value: ([, value]) => value },
              ]}
            />
          )}
        </Loaded>
        <p>
          <Prose text="To change one, run `mailrook config set NAME VALUE` on any node." />
        </p>
      </Card>
    </>
  );
}
