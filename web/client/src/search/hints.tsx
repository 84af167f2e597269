/** Operators that the search field suggests. */
import { t } from "../texts/index.ts";
import { useApp } from "../ui/context.ts";
import { folderTerm } from "./folders.ts";

/** Suggestions: complete terms, or prefixes for the user to complete. */
const EXAMPLES = {
  from: "from:",
  to: "to:",
  subject: "subject:",
  has: "has:attachment",
  is: "is:unread",
  in: "in:",
  before: `before:${new Date().getFullYear()}-01-01`,
  after: `after:${new Date().getFullYear()}-01-01`,
  older_than: "older_than:30d",
  larger: "larger:5M",
  smaller: "smaller:100k",
};

const OPERATORS = Object.keys(EXAMPLES) as (keyof typeof EXAMPLES)[];

export function SearchHints({ onPick }: { onPick: (term: string) => void }) {
  const app = useApp();
  const mailbox = app.route.value.search ? undefined : app.mailbox.value;
  const examples = { ...EXAMPLES, ...(mailbox && { in: `in:${folderTerm(mailbox, app.shown.mailboxes.value)}` }) };
  return (
    <div class="operators">
      <p class="muted">{t("searchHelp")}</p>
      {OPERATORS.map((operator) => (
        <button type="button" key={operator} onClick={() => onPick(examples[operator])}>
          <code>{examples[operator]}</code>
          <span class="muted">{t(`search.${operator}`)}</span>
        </button>
      ))}
      <p class="muted">{t("searchCombine")}</p>
    </div>
  );
}
