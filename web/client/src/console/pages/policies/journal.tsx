/** Journals, which copy mail to an archive. */
import type { JournalInfo } from "../../api-types.ts";
import {
  type Action,
  ActionButton,
  Card,
  type Column,
  call,
  Loaded,
  plan,
  plural,
  Table,
  useLoad,
} from "../../kit/index.ts";
import { newAddress } from "../parts/new-address.ts";
import { Warnings } from "../parts/notices.tsx";
import { parseScope, scopeField, scopeName, scopeOptions } from "../parts/scope.ts";

const COLUMNS: Column<JournalInfo>[] = [
  { title: "Mail of", value: scopeName },
  { title: "Archive", value: (row) => row.to },
];

export function JournalsCard() {
  const load = useLoad(() => call("journal/list", {}), []);
  return (
    <Card title="Journals" actions={<ActionButton label="Add journal" needs="journal/add" action={addJournal} />}>
      <Loaded load={load}>
        {({ journal_reply: { journals, undelivered = [] } }) => (
          <>
            <Warnings
              lines={undelivered.map(
                ({ reports, to, last_error }) =>
                  `At least ${plural(reports, "report")} to ${to} undelivered: ${last_error ?? "on hold"}`,
              )}
            />
            <Table
              label="Active journals"
              empty="No mail is copied to an archive."
              columns={COLUMNS}
              rows={journals}
              actions={(journal) => (
                <ActionButton label="Stop" needs="journal/remove" danger action={() => stopJournal(journal)} />
              )}
            />
          </>
        )}
      </Loaded>
    </Card>
  );
}

function addJournal(): Action {
  return {
    title: "Add a journal",
    confirm: "Add journal",
    fields: [
      {
        name: "to",
        label: "Archive address",
        hint: "A remote address, or an existing account. Set that account's quota to “none”.",
      },
      scopeField(),
    ],
    plan: (form) => {
      const journal = { to: newAddress(form.text("to")), ...parseScope(form.optional("scope")) };
      return plan({
        effect: `From now on, sends a copy of all mail of ${scopeName(journal)}, with its envelope, to ${journal.to}.`,
        command: ["journal", "add", journal.to, scopeOptions(journal)],
        run: () => call("journal/add", journal),
      });
    },
  };
}

function stopJournal(journal: JournalInfo): Action {
  return {
    title: "Stop a journal",
    confirm: "Stop journal",
    plan: () =>
      plan({
        effect: `Stops copying the mail of ${scopeName(journal)} to ${journal.to}. Queued reports are still delivered.`,
        command: ["journal", "remove", journal.to, scopeOptions(journal)],
        run: () => call("journal/remove", journal),
      }),
  };
}
