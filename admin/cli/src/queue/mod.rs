//! `mailrook queue …`

mod change;
mod holds;
mod list;
mod message;
mod other_holds;
mod summary;

use clap::{
    Args, Subcommand, ValueEnum,
    builder::{PossibleValuesParser, StringValueParser},
};
use mailrook_admin_api::{
    AdminClient, AdminRequest, DeliveryState, HoldReason, QueueAction, QueueAddressFilter,
    QueueEntryName, QueueFilter, QueueOrLogName, UnreachedShard,
};
use mailrook_config::TimeSpan;
use mailrook_types::Address;

use super::{CliError, Context, names::parse_address, output::counted};

pub(super) use summary::one_line_overview;

/// Subcommands of `mailrook queue`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List queued mail
    #[command(
        after_help = "Examples:\n  mailrook queue list\n  mailrook queue list --recipient gmail.com --older-than 1h\n  \
         mailrook queue list --account alice@example.org --state held --json\n  mailrook queue \
         list --reason undeliverable\n  mailrook queue list --sort size --limit 20\n\nEach line is a job: the delivery of one message to one \
         destination. A message for two domains has two jobs, such as\n3-1f4a.0 and 3-1f4a.1. \
         Unreachable shards are reported on standard error."
    )]
    List(list::QueueListArguments),
    /// Show a queued message: its envelope, and the last response for each recipient
    #[command(
        after_help = "Examples:\n  mailrook queue show 3-1f4a\n  mailrook queue show 3-1f4a --headers\n  mailrook queue show 3-1f4a --body | less"
    )]
    Show(message::QueueShowArguments),
    /// Retry deferred mail now, even for destinations in backoff
    #[command(
        after_help = "Examples:\n  mailrook queue retry 3-1f4a\n  mailrook queue retry --recipient example.com\n  mailrook queue retry --all"
    )]
    Retry(SelectionArguments),
    /// Retry all deferred mail now
    #[command(
        after_help = "Example:\n  mailrook queue flush\n\nThe same as `mailrook queue retry --all`. Held mail \
         stays on hold."
    )]
    Flush,
    /// Put mail on hold until it is released, and keep it from expiring
    #[command(
        after_help = "Examples:\n  mailrook queue hold 3-1f4a.1\n  mailrook queue hold --account \
         alice@example.org --ongoing --reason 'reported as phishing'\n\nWithout --ongoing, only \
         mail that is queued now is held. Deliveries in progress are not interrupted.\nUnder an \
         ongoing hold, the account can still submit mail, and local recipients still get it. If \
         its password was\nstolen, also run `mailrook account lockout`."
    )]
    #[command(mut_arg("ids", |ids| ids.required_unless_present_any(["ongoing"])))]
    #[command(mut_arg("reason", |reason| reason.value_parser(StringValueParser::new()).help(HOLD_REASON_HELP)))]
    Hold {
        #[command(flatten)]
        which: SelectionArguments,
        /// Hold the account's outbound mail, both queued and new, until it is released
        #[arg(long, requires = "user", conflicts_with_all = OTHER_THAN_ACCOUNT)]
        ongoing: bool,
    },
    /// List the accounts that are under an ongoing hold, with the cause
    #[command(
        after_help = "Example:\n  mailrook queue holds\n\n`mailrook queue list --state held` lists the held mail."
    )]
    Holds,
    /// Release held mail for delivery, or end an account's ongoing hold
    #[command(
        after_help = "Examples:\n  mailrook queue release 3-1f4a\n  mailrook queue release --reason restore\n  \
         mailrook queue release --account alice@example.org --ongoing\n  mailrook queue release \
         --account alice@example.org --ongoing --delete"
    )]
    #[command(mut_arg("ids", |ids| ids.required_unless_present_any(["ongoing", "delete"])))]
    Release {
        #[command(flatten)]
        which: SelectionArguments,
        /// End the account's ongoing hold, and release the mail that it held
        #[arg(long, requires = "user", conflicts_with_all = OTHER_THAN_ACCOUNT, conflicts_with = "reason")]
        ongoing: bool,
        /// With --ongoing: delete the held mail without notifying the sender; forwarded mail stays
        /// held
        #[arg(long, requires = "ongoing", conflicts_with_all = OTHER_THAN_ACCOUNT, conflicts_with = "reason")]
        delete: bool,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Deliver queued or held mail to another address instead
    #[command(
        after_help = "Examples:\n  mailrook queue redirect 3-1f4a bob@example.org\n  mailrook queue redirect \
         3-1f4a bob@example.org --recipient rob@example.net\n\nMail that a rule or hook holds stays held; any other hold ends."
    )]
    Redirect {
        /// Message ID such as 3-1f4a, job ID such as 3-1f4a.0, or log ID
        #[arg(value_parser = QueueOrLogName::parse, value_name = "ID")]
        id: QueueOrLogName,
        /// New recipient: an account, an alias or a remote address
        #[arg(value_parser = parse_address, value_name = "ADDRESS")]
        address: Address,
        /// Recipient to replace, if the mail has several
        #[arg(long, value_parser = parse_address, value_name = "ADDRESS")]
        recipient: Option<Address>,
    },
    /// Delete mail from the queue; the sender is not notified unless --bounce is given
    #[command(
        after_help = "Examples:\n  mailrook queue delete 3-1f4a\n  mailrook queue delete --sender '<>' --recipient \
         example.com --yes\n  mailrook queue delete --bounce --recipient old-name.example\n\nShows the \
         number of matching jobs and asks for confirmation, unless --yes is given. To keep a \
         copy, run\n`mailrook queue export` first."
    )]
    Delete {
        #[command(flatten)]
        which: SelectionArguments,
        /// Send the senders a bounce for the undelivered recipients
        #[arg(long)]
        bounce: bool,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Export queued messages to files or to standard output
    #[command(
        after_help = "Examples:\n  mailrook queue export 3-1f4a > message.eml\n  mailrook queue export 3-1f4a \
         5-20 --out /tmp/mails\n\nWith --out, each message is written to ID.eml. Existing files \
         are never overwritten."
    )]
    Export(message::QueueExportArguments),
    /// Summarise the queue by destination, with the last error of each, and by sender
    #[command(after_help = "Examples:\n  mailrook queue summary\n  mailrook queue summary --json")]
    Summary,
}

/// Filters for queued mail.
#[derive(Debug, Default, Args)]
pub struct FilterArguments {
    /// Filter by recipient domain or address
    #[arg(long = "recipient", value_parser = QueueAddressFilter::parse_recipient, value_name = "DOMAIN|ADDRESS")]
    to: Option<QueueAddressFilter>,
    /// Filter by envelope sender domain or address; '<>' selects bounces
    #[arg(long = "sender", value_parser = QueueAddressFilter::parse, value_name = "DOMAIN|ADDRESS")]
    from: Option<QueueAddressFilter>,
    /// Filter by the account that submitted the mail, regardless of the sender address
    #[arg(long = "account", value_parser = parse_address, value_name = "ADDRESS")]
    user: Option<Address>,
    /// Filter by delivery state
    #[arg(long, value_enum)]
    state: Option<DeliveryState>,
    /// Filter by the reason for which the mail is held
    // This is text, because `queue hold --ongoing` takes any reason under the same name.
    #[arg(long, value_parser = hold_reasons(), value_name = "REASON")]
    reason: Option<String>,
    /// Filter by minimum age, such as 4h
    #[arg(long, value_parser = TimeSpan::parse, value_name = "TIME")]
    older_than: Option<TimeSpan>,
}

/// Help for `--reason` of `queue hold`, where the option has a second meaning.
const HOLD_REASON_HELP: &str = "With --ongoing: any text, to show in `queue holds` and `status`. \
    Otherwise: filter by the reason for which the mail is already held, such as undeliverable";

fn hold_reasons() -> PossibleValuesParser {
    let reasons = HoldReason::value_variants().iter();
    PossibleValuesParser::new(reasons.filter_map(ValueEnum::to_possible_value))
}

impl FilterArguments {
    fn hold_reason(&self) -> Option<HoldReason> {
        HoldReason::from_str(self.reason.as_deref()?, false).ok()
    }

    fn asked(&self) -> QueueFilter {
        let millis = |TimeSpan(time): TimeSpan| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        QueueFilter {
            to: self.to.clone(),
            from: self.from.clone(),
            user: self.user.clone(),
            state: self.state,
            reason: self.hold_reason(),
            older_than_ms: self.older_than.map(millis),
            outbound: false,
            redirected: None,
        }
    }
}

/// Selection of queued mail.
#[derive(Debug, Args)]
pub struct SelectionArguments {
    /// Message IDs such as 3-1f4a, job IDs such as 3-1f4a.0, or log IDs; --recipient narrows them
    #[arg(value_parser = QueueOrLogName::parse, value_name = "ID", required_unless_present_any = FILTERS, conflicts_with_all = ["from", "user", "state", "reason", "older_than", "all"])]
    ids: Vec<QueueOrLogName>,
    #[command(flatten)]
    filter: FilterArguments,
    /// Select all queued mail
    #[arg(long, conflicts_with_all = ["to", "from", "user", "state", "reason", "older_than"])]
    all: bool,
}

/// Filter options, which select jobs as an alternative to listing IDs.
const FILTERS: [&str; 7] = ["to", "from", "user", "state", "reason", "older_than", "all"];

/// Selections that exclude the options of an ongoing hold. Each of those options names them,
/// because clap waives `requires` if the required option conflicts with one that is given.
const OTHER_THAN_ACCOUNT: [&str; 6] = ["ids", "to", "from", "state", "older_than", "all"];

/// Describes the mail that stays queued after an account is removed; empty if there is none.
pub(super) fn leftover_mail(user: &Address, context: &Context) -> String {
    /// Number of messages whose IDs are shown.
    const NAMED_MAX: usize = 20;
    let filter = QueueFilter { user: Some(user.clone()), ..QueueFilter::default() };
    let (mut messages, mut held) = (std::collections::BTreeSet::new(), 0);
    let take = |page: Vec<mailrook_admin_api::QueuedJobInfo>| {
        for job in page {
            messages.insert(job.id.message());
            held += u64::from(job.state == DeliveryState::Held);
        }
    };
    // The removal does not depend on the queue.
    let _ = context.ask_all(|client| async move { list::each_page(&client, filter, take).await });
    if messages.is_empty() {
        return String::new();
    }
    let mut ids = Vec::from_iter(messages.iter().take(NAMED_MAX).map(ToString::to_string));
    ids.extend((messages.len() > NAMED_MAX).then(|| "…".to_owned()));
    format!(
        "\nStill queued: {} of the account, with {} on hold. To delete them: mailrook queue delete {}",
        counted(messages.len() as u64, "message", "messages"),
        jobs(held),
        ids.join(" ")
    )
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::List(arguments) => list::run(&arguments, context),
        Command::Show(arguments) => message::show(&arguments, context),
        Command::Retry(which) => change::run(&which, QueueAction::Retry, true, context),
        Command::Flush => {
            let everything = SelectionArguments {
                ids: Vec::new(),
                filter: FilterArguments::default(),
                all: true,
            };
            change::run(&everything, QueueAction::Retry, true, context)
        }
        Command::Hold { which, ongoing } => match (&which.filter.user, &which.filter.reason) {
            (Some(user), reason) if ongoing => {
                holds::hold(user.clone(), reason.clone().unwrap_or_default(), context)
            }
            (_, Some(text)) if which.filter.hold_reason().is_none() => {
                let known = HoldReason::value_variants().iter().map(ToString::to_string);
                Err(CliError::Usage(format!(
                    "--reason {text:?} requires --account ADDRESS and --ongoing; without them, \
                     --reason selects held mail, and is one of: {}",
                    Vec::from_iter(known).join(", ")
                )))
            }
            _ => change::run(&which, QueueAction::Hold, true, context),
        },
        Command::Holds => holds::list(context),
        Command::Release { which, ongoing, delete, yes } => match &which.filter.user {
            Some(user) if ongoing => holds::release(user.clone(), delete, yes, context),
            user => {
                holds::check_queue_release(user.as_ref(), context)?;
                change::run(&which, QueueAction::Release, true, context)
            }
        },
        Command::Redirect { id, address, recipient } => {
            let filter = FilterArguments {
                to: recipient.map(QueueAddressFilter::Address),
                ..FilterArguments::default()
            };
            let which = SelectionArguments { ids: vec![id], filter, all: false };
            change::redirect(&which, address, context)
        }
        Command::Delete { which, bounce, yes } => {
            let change = match bounce {
                true => QueueAction::Bounce,
                false => QueueAction::Delete,
            };
            change::run(&which, change, yes, context)
        }
        Command::Export(arguments) => message::export(&arguments, context),
        Command::Summary => summary::run(context),
    }
}

/// Resolves a queue ID or log ID to queue entries. One received message may be queued several
/// times: for remote recipients, and for the targets of an alias.
async fn find(
    client: &AdminClient,
    name: &QueueOrLogName,
) -> Result<Vec<QueueEntryName>, CliError> {
    let log_id = match name {
        QueueOrLogName::Queued(named) => return Ok(vec![*named]),
        QueueOrLogName::Logged(log_id) => log_id.clone(),
    };
    let found = client.send(AdminRequest::queue_find(log_id.clone())).await?;
    if found.is_empty() {
        return Err(CliError::Refused(format!(
            "{log_id} is not in the queue: it was delivered, bounced or deleted, or was never queued"
        )));
    }
    Ok(found.into_iter().map(QueueEntryName::Message).collect())
}

fn jobs(count: u64) -> String {
    counted(count, "job", "jobs")
}

/// Lists the unreachable shards, grouped by cause; `None` if there are none.
pub(super) fn missing(unreached: &[UnreachedShard], what: &str) -> Option<String> {
    if unreached.is_empty() {
        return None;
    }
    let mut by_cause: Vec<(&str, Vec<String>)> = Vec::new();
    for shard in unreached {
        let name = shard.shard.map_or("all".to_owned(), |shard| shard.to_string());
        match by_cause.iter_mut().find(|(why, _)| *why == shard.why) {
            Some((_, names)) => names.push(name),
            None => by_cause.push((&shard.why, vec![name])),
        }
    }
    let line = |(why, names): (&str, Vec<String>)| {
        let word = if names.len() == 1 && names[0] != "all" { "shard" } else { "shards" };
        format!("\n  {word} {}: {why}", names.join(", "))
    };
    Some(format!("{what}{}", by_cause.into_iter().map(line).collect::<String>()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_with_the_same_trouble_stand_together() {
        let shard = |shard, why: &str| UnreachedShard { shard, why: why.to_owned() };
        let unreached =
            [shard(Some(1), "no leader"), shard(Some(2), "slow"), shard(Some(4), "no leader")];
        let text = "missing:\n  shards 1, 4: no leader\n  shard 2: slow";
        assert_eq!(missing(&unreached, "missing:").as_deref(), Some(text));
        assert_eq!(missing(&[shard(None, "x")], "").as_deref(), Some("\n  shards all: x"));
        assert_eq!(missing(&[], "missing:"), None);
    }
}
