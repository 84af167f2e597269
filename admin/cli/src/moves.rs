//! `mailrook cluster move …` and `mailrook cluster rebalance`

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use clap::{Args, Subcommand};
use mailrook_admin_api::{
    AccountMoveInfo, AccountMoveRequest, AccountMoveRequestOutcome, AccountMoveTarget, AdminCall,
    AdminClient, AdminRequest, Pages, ShardLoad, UnreachedNode,
};
use mailrook_config::ByteSize;
use mailrook_types::{Address, Domain};
use serde_json::{Value, json};

use super::{
    CliError, Context,
    move_progress::wait,
    output::{human_bytes, table},
};

/// Maximum number of accounts or moves per request.
pub(super) const AT_ONCE: usize = 1_000;

/// Maximum size of an address list file: enough for a million addresses.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Arguments of `mailrook cluster move`: accounts and their destination, or a subcommand.
#[derive(Debug, Args)]
pub struct AccountMoveArguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// Addresses of the accounts
    #[arg(value_parser = Address::parse, value_name = "ADDRESS", required_unless_present_any = ["domain", "file"])]
    users: Vec<Address>,
    /// Move all accounts of this domain
    #[arg(long, value_parser = Domain::parse, conflicts_with_all = ["users", "file"])]
    domain: Option<Domain>,
    /// Move the accounts listed in this file, one address per line
    #[arg(long, value_name = "FILE", conflicts_with = "users")]
    file: Option<PathBuf>,
    /// Destination: shard:N, or a node name to pick a shard that the node leads
    #[arg(long, value_parser = AccountMoveTarget::parse, value_name = "SHARD|NODE", required = true)]
    to: Option<AccountMoveTarget>,
    /// Only show what would be moved
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    how: MoveOptions,
}

/// Options shared by `cluster move` and `cluster rebalance`.
#[derive(Debug, Args)]
struct MoveOptions {
    /// Set the combined rate limit of all moves, including later ones, in bytes per second; "none"
    /// for no limit
    #[arg(long, value_parser = MoveRate::parse, value_name = "SIZE|none")]
    rate: Option<MoveRate>,
    /// Do not wait for the moves to finish
    #[arg(long)]
    no_wait: bool,
}

/// Arguments of `mailrook cluster rebalance`.
#[derive(Debug, Args)]
pub struct RebalanceArguments {
    /// Only show what would be moved
    #[arg(long = "dry-run", conflicts_with = "stop")]
    plan: bool,
    /// Cancel all pending moves; completed moves are not undone
    #[arg(long)]
    stop: bool,
    #[command(flatten)]
    how: MoveOptions,
}

/// Subcommands of `mailrook cluster move`.
#[derive(Debug, Subcommand)]
enum Command {
    /// List pending moves
    #[command(after_help = "Example:\n  mailrook cluster move list --all")]
    List {
        /// Include finished moves
        #[arg(long)]
        all: bool,
    },
    /// Show one move
    #[command(after_help = "Example:\n  mailrook cluster move show 17")]
    Show {
        /// Move ID, as shown by `list`
        id: u64,
    },
    /// Pause moves; without IDs, pause all current and future moves
    #[command(after_help = "Example:\n  mailrook cluster move pause")]
    Pause {
        /// Move IDs
        ids: Vec<u64>,
    },
    /// Resume moves; without IDs, resume all moves
    #[command(after_help = "Example:\n  mailrook cluster move resume")]
    Resume {
        /// Move IDs
        ids: Vec<u64>,
    },
    /// Cancel unfinished moves; the accounts stay on their current shards
    #[command(after_help = "Example:\n  mailrook cluster move cancel 17")]
    Cancel {
        /// Move IDs
        #[arg(required = true)]
        ids: Vec<u64>,
    },
    /// List pinned accounts, which automatic rebalancing does not move
    #[command(after_help = "Example:\n  mailrook cluster move pins")]
    Pins,
    /// Let automatic rebalancing move an account again
    #[command(after_help = "Example:\n  mailrook cluster move unpin alice@example.org")]
    Unpin {
        /// Address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
    },
    /// Set the combined rate limit of all moves
    #[command(after_help = "Example:\n  mailrook cluster move rate 20MB")]
    Rate {
        /// Bytes per second; "none" for no limit
        #[arg(value_parser = MoveRate::parse, value_name = "SIZE|none")]
        rate: MoveRate,
    },
}

/// Rate limit in bytes per second; `None` for unlimited.
#[derive(Clone, Copy, Debug)]
struct MoveRate(Option<u64>);

impl MoveRate {
    fn parse(text: &str) -> Result<MoveRate, String> {
        match text {
            "none" => Ok(MoveRate(None)),
            size => match ByteSize::parse(size)?.0 {
                0 => Err(
                    "the rate must be above 0; to pause moves, use `mailrook cluster move pause`"
                        .to_owned(),
                ),
                bytes => Ok(MoveRate(Some(bytes))),
            },
        }
    }
}

/// Runs `mailrook cluster move …`.
pub fn run(arguments: AccountMoveArguments, context: &Context) -> Result<(), CliError> {
    match arguments.command {
        None => ask(&arguments, context),
        Some(Command::List { all }) => list(all, context),
        Some(Command::Show { id }) => show(id, context),
        Some(Command::Pause { ids }) => {
            done(context, AdminRequest::move_pause(ids, true), "Moves paused.")
        }
        Some(Command::Resume { ids }) => {
            done(context, AdminRequest::move_pause(ids, false), "Moves resumed.")
        }
        Some(Command::Cancel { ids }) => done(
            context,
            AdminRequest::move_cancel(ids),
            "Moves cancelled; the accounts stay on their current shards.",
        ),
        Some(Command::Pins) => pins(context),
        Some(Command::Unpin { address }) => {
            let text = format!("{address} is no longer pinned.");
            done(context, AdminRequest::move_unpin(address), &text)
        }
        Some(Command::Rate { rate }) => set_rate(rate, context),
    }
}

fn done(context: &Context, call: AdminCall<()>, text: &str) -> Result<(), CliError> {
    context.send(call)?;
    (context.output).print(&json!({"done": true}), || text.to_owned());
    Ok(())
}

fn pins(context: &Context) -> Result<(), CliError> {
    let (mut all, mut pages) = (Vec::new(), Pages::new(AdminRequest::move_pins(None)));
    while let Some((pinned, _)) = context.next_page(&mut pages)? {
        all.extend(pinned);
    }
    context.output.print(&all, || {
        let rows: Vec<_> = all.iter().map(|user| vec![user.to_string()]).collect();
        table(&["USER"], &rows, "No account is pinned.")
    });
    Ok(())
}

fn set_rate(rate: MoveRate, context: &Context) -> Result<(), CliError> {
    let bytes_per_second = rate.0;
    let text = match bytes_per_second {
        Some(bytes) => format!("Moves are now limited to {} per second.", human_bytes(bytes)),
        None => "Moves are no longer rate-limited.".to_owned(),
    };
    done(context, AdminRequest::move_rate(bytes_per_second), &text)
}

impl MoveOptions {
    async fn set_rate(&self, client: &AdminClient) -> Result<(), CliError> {
        let Some(MoveRate(bytes_per_second)) = self.rate else {
            return Ok(());
        };
        Ok(client.send(AdminRequest::move_rate(bytes_per_second)).await?)
    }
}

fn ask(arguments: &AccountMoveArguments, context: &Context) -> Result<(), CliError> {
    let Some(to) = arguments.to.clone() else {
        // Unreachable: clap requires `--to`.
        return Err(CliError::Usage("--to is missing".to_owned()));
    };
    let is_json = context.output.is_json();
    let one = arguments.users.len() == 1;
    let (asked, moves) = context.ask_all(|client| async move {
        let users = match (&arguments.domain, &arguments.file) {
            (Some(domain), _) => accounts_of(&client, domain).await?,
            (None, Some(file)) => read_addresses(file)?,
            (None, None) => arguments.users.clone(),
        };
        if !arguments.dry_run {
            arguments.how.set_rate(&client).await?;
        }
        let mut asked = Vec::new();
        for users in users.chunks(AT_ONCE) {
            let call = AdminRequest::mailbox_move(users.to_vec(), to.clone(), arguments.dry_run);
            asked.extend(client.send(call).await?);
        }
        let waits = !arguments.dry_run && !arguments.how.no_wait;
        let moves = match waits {
            true => wait(&client, &asked, !is_json).await?,
            false => Vec::new(),
        };
        Ok((asked, moves))
    })?;
    if arguments.dry_run || arguments.how.no_wait {
        context.output.print(&asked, || asked_table(&asked));
        return Ok(());
    }
    let results: Vec<Value> = asked.iter().map(|of| result(of, &moves)).collect();
    let value = match &results[..] {
        [only] if one => only.clone(),
        _ => Value::Array(results),
    };
    context.output.print(&value, || result_text(&asked, &moves));
    fail_with(&asked, &moves)
}

/// Returns the result of an account move as JSON.
fn result(of: &AccountMoveRequest, moves: &[AccountMoveInfo]) -> Value {
    let of_move = moves.iter().find(|info| Some(info.id) == of.id);
    let failed = of_move.filter(|info| info.cause.is_some());
    let mut value = json!({
        "user": of.user,
        "from": of_move.map_or(of.from, |info| info.from),
        "to": of_move.map_or(of.to, |info| info.to),
        "messages": of_move.map_or(0, |info| info.messages),
        "bytes": of_move.map_or(0, |info| info.bytes),
        "pause_ms": of_move.map_or(0, |info| info.pause_ms),
    });
    if let Some(why) = &of.why {
        value["why"] = Value::String(why.clone());
    }
    if let Some(error) = failed.and_then(|info| info.cause.clone()) {
        value["error"] = Value::String(error);
    } else if of.outcome == AccountMoveRequestOutcome::MovesElsewhere {
        value["error"] =
            Value::String("the account was already moving to another shard".to_owned());
    }
    value
}

fn result_text(asked: &[AccountMoveRequest], moves: &[AccountMoveInfo]) -> String {
    let mut lines = Vec::new();
    for of in asked {
        let info = moves.iter().find(|info| Some(info.id) == of.id);
        lines.push(match (of.outcome, info) {
            (AccountMoveRequestOutcome::There, _) => format!("{} is already on shard {}.", of.user, of.to),
            (_, Some(info)) => match &info.cause {
                Some(cause) => format!("{} stays on shard {}: {cause}", of.user, info.from),
                None => format!(
                    "{} moved from shard {} to shard {}: {} messages, {} copied, unavailable for {} ms.",
                    of.user,
                    info.from,
                    info.to,
                    info.messages,
                    human_bytes(info.bytes),
                    info.pause_ms
                ),
            },
            (_, None) => format!(
                "The move of {} to shard {} is no longer on record; check the result with \
                 `mailrook mailbox where {}`",
                of.user, of.to, of.user
            ),
        });
    }
    lines.join("\n")
}

/// Fails if any account was not moved, so that the exit status reflects the failure.
fn fail_with(asked: &[AccountMoveRequest], moves: &[AccountMoveInfo]) -> Result<(), CliError> {
    let failed = moves.iter().filter(|info| info.cause.is_some()).count();
    let elsewhere =
        (asked.iter()).filter(|of| of.outcome == AccountMoveRequestOutcome::MovesElsewhere).count();
    let problem = match (failed, elsewhere) {
        (0, 0) => return Ok(()),
        (0, _) => format!(
            "{elsewhere} of {} accounts were already moving to another shard: see `mailrook \
             cluster move list`, and `cancel` those moves if needed",
            asked.len()
        ),
        _ => format!("{failed} of {} accounts were not moved", asked.len()),
    };
    Err(CliError::Refused(problem))
}

fn asked_table(asked: &[AccountMoveRequest]) -> String {
    let row = |of: &AccountMoveRequest| {
        let outcome = match of.outcome {
            AccountMoveRequestOutcome::Asked => "moves",
            AccountMoveRequestOutcome::There => "already there",
            AccountMoveRequestOutcome::MovesElsewhere => "moving to another shard",
            AccountMoveRequestOutcome::WouldMove => "would move",
        };
        vec![
            of.user.to_string(),
            of.from.to_string(),
            of.to.to_string(),
            of.messages.to_string(),
            human_bytes(of.bytes),
            of.id.map_or("-".to_owned(), |id| id.to_string()),
            outcome.to_owned(),
            of.why.clone().unwrap_or_default(),
        ]
    };
    let rows: Vec<_> = asked.iter().map(row).collect();
    let heads = ["USER", "FROM", "TO", "MESSAGES", "SIZE", "MOVE", "", ""];
    table(&heads, &rows, "There is nothing to move.")
}

pub(super) async fn accounts_of(
    client: &AdminClient,
    domain: &Domain,
) -> Result<Vec<Address>, CliError> {
    let first = AdminRequest::account_list(Some(domain.clone()), None, None, None);
    let (mut pages, mut all) = (Pages::new(first), Vec::new());
    while let Some(accounts) = client.next_page(&mut pages).await? {
        all.extend(accounts.into_iter().map(|account| account.user));
    }
    Ok(all)
}

/// Reads one address per line, skipping empty lines and lines that start with #.
fn read_addresses(file: &Path) -> Result<Vec<Address>, CliError> {
    let name = file.display();
    let text = mailrook_net::read_text_file(file, FILE_BYTES_MAX)
        .map_err(|error| CliError::Refused(format!("{name}: {error}")))?;
    addresses_in(&text).map_err(|error| CliError::Refused(format!("{name}, {error}")))
}

fn addresses_in(text: &str) -> Result<Vec<Address>, String> {
    let (mut all, mut seen) = (Vec::new(), BTreeSet::new());
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let address = Address::parse(line)
            .map_err(|error| format!("line {number}: {line:?} is not a valid address: {error}"))?;
        if seen.insert(address.clone()) {
            all.push(address);
        }
    }
    Ok(all)
}

fn list(all: bool, context: &Context) -> Result<(), CliError> {
    let mut pages = Pages::new(AdminRequest::move_list(!all, None));
    let (mut moves, mut paused, mut rate) = (Vec::new(), false, None);
    while let Some((page, is_paused, bytes_per_second)) = context.next_page(&mut pages)? {
        moves.extend(page);
        (paused, rate) = (is_paused, bytes_per_second);
    }
    let value = json!({"moves": moves, "paused": paused, "rate_bytes_per_second": rate});
    context.output.print(&value, || {
        let mut text = String::new();
        if paused {
            text += "All moves are paused: run `mailrook cluster move resume` to continue.\n";
        }
        if let Some(rate) = rate {
            text += &format!("Moves are limited to {} per second.\n", human_bytes(rate));
        }
        text + &moves_table(&moves)
    });
    Ok(())
}

fn moves_table(moves: &[AccountMoveInfo]) -> String {
    let row = |info: &AccountMoveInfo| {
        let rests = info.paused && !info.settled;
        vec![
            info.id.to_string(),
            info.user.clone(),
            info.from.to_string(),
            info.to.to_string(),
            if rests { "paused" } else { &info.state }.to_owned(),
            info.messages.to_string(),
            human_bytes(info.bytes),
            format!("{} ms", info.pause_ms),
            info.changed.clone(),
            info.cause.clone().unwrap_or_default(),
        ]
    };
    let rows: Vec<_> = moves.iter().map(row).collect();
    let heads = ["MOVE", "USER", "FROM", "TO", "STATE", "MESSAGES", "COPIED", "PAUSE", "SINCE", ""];
    table(&heads, &rows, "No account is moving.")
}

fn show(id: u64, context: &Context) -> Result<(), CliError> {
    let (moves, ..) = context.send(AdminRequest::move_show(vec![id]))?;
    let Some(info) = moves.first() else {
        return Err(CliError::Refused(format!(
            "there is no move {id}; see `mailrook cluster move list --all`"
        )));
    };
    context.output.print(info, || show_text(info));
    Ok(())
}

fn show_text(info: &AccountMoveInfo) -> String {
    let state = match info.state.as_str() {
        "waiting" => "is queued to move".to_owned(),
        "copying" => "is being copied while in use".to_owned(),
        "moved" => format!("has moved; its old data on shard {} is kept for an hour", info.from),
        "abandoned" => "was not moved; the partial copy is being removed".to_owned(),
        "done" => "has moved".to_owned(),
        _ => "was not moved".to_owned(),
    };
    let mut text = format!(
        "Move {} of {} from shard {} to shard {}\n  the account    {state}\n",
        info.id, info.user, info.from, info.to
    );
    if let Some(cause) = &info.cause {
        text += &format!("  cause          {cause}\n");
    }
    if info.paused && !info.settled {
        text += "  paused         until `mailrook cluster move resume`\n";
    }
    text += &format!(
        "  copied         {} messages, {}\n  unavailable    {} ms\n  requested      {}\n  last changed   {}",
        info.messages,
        human_bytes(info.bytes),
        info.pause_ms,
        info.asked,
        info.changed
    );
    text
}

/// Runs `mailrook cluster rebalance`.
pub fn rebalance(arguments: &RebalanceArguments, context: &Context) -> Result<(), CliError> {
    if arguments.stop {
        return stop(context);
    }
    let is_json = context.output.is_json();
    let (shards, asked, moves, unreached) = context.ask_all(|client| async move {
        if !arguments.plan {
            arguments.how.set_rate(&client).await?;
        }
        let plan = arguments.plan;
        let (shards, moves, unreached) = client.send(AdminRequest::rebalance(plan)).await?;
        let settled = match plan || arguments.how.no_wait {
            true => Vec::new(),
            false => wait(&client, &moves, !is_json).await?,
        };
        Ok((shards, moves, settled, unreached))
    })?;
    let waited = !arguments.plan && !arguments.how.no_wait;
    let results: Vec<Value> = match waited {
        true => asked.iter().map(|of| result(of, &moves)).collect(),
        false => asked.iter().map(|of| json!(of)).collect(),
    };
    context.output.print(
        &json!({"shards": shards, "moves": results, "unreached": unreached}),
        || {
            let then = match (asked.is_empty(), waited) {
                (true, _) => "No account is worth moving.".to_owned(),
                (false, true) => result_text(&asked, &moves),
                (false, false) => asked_table(&asked),
            };
            let uncounted = uncounted(&unreached);
            format!("{}\n{uncounted}\n{then}", shards_table(&shards).trim_end())
        },
    );
    fail_with(&asked, &moves)
}

/// Explains why the rebalancing plan ignores request load.
fn uncounted(unreached: &[UnreachedNode]) -> String {
    if unreached.is_empty() {
        return String::new();
    }
    let why = |node: &UnreachedNode| format!("  {}: {}\n", node.node, node.why);
    let whys: String = unreached.iter().map(why).collect();
    format!(
        "\nPlanned by size and account count only. These nodes did not report their load:\n{whys}"
    )
}

fn shards_table(shards: &[ShardLoad]) -> String {
    let row = |load: &ShardLoad| {
        vec![
            load.shard.to_string(),
            load.accounts.to_string(),
            human_bytes(load.bytes),
            requests(load.load),
            load.accounts_after.to_string(),
            human_bytes(load.bytes_after),
            requests(load.load_after),
        ]
    };
    let rows: Vec<_> = shards.iter().map(row).collect();
    let heads = ["SHARD", "ACCOUNTS", "SIZE", "LOAD/H", "THEN", "SIZE", "LOAD/H"];
    table(&heads, &rows, "There are no shards yet.")
}

fn requests(an_hour: Option<u64>) -> String {
    an_hour.map_or("-".to_owned(), |count| count.to_string())
}

fn stop(context: &Context) -> Result<(), CliError> {
    let stopped = context.ask_all(|client| async move {
        let (mut ids, mut pages) = (Vec::new(), Pages::new(AdminRequest::move_list(true, None)));
        while let Some((moves, ..)) = client.next_page(&mut pages).await? {
            let open =
                |info: &&AccountMoveInfo| ["waiting", "copying"].contains(&info.state.as_str());
            ids.extend(moves.iter().filter(open).map(|info| info.id));
        }
        let mut stopped = 0;
        for id in ids {
            // Cancelling fails for a move that has finished in the meantime; the account stays on
            // its new shard.
            if client.call(&AdminRequest::MoveCancel { ids: vec![id] }).await.is_ok() {
                stopped += 1;
            }
        }
        Ok(stopped)
    })?;
    context.output.print(&json!({ "cancelled": stopped }), || match stopped {
        0 => "No account was moving.".to_owned(),
        _ => format!(
            "Cancelled {stopped} moves; accounts that have already moved stay on their new shards."
        ),
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_list_of_addresses() {
        let text = "# users\n\n a@example.org \nb@example.org\r\na@example.org\n";
        let all = addresses_in(text).unwrap();
        let all: Vec<_> = all.iter().map(ToString::to_string).collect();
        assert_eq!(all, ["a@example.org", "b@example.org"]);
        let error = addresses_in("a@example.org\nnobody\n").unwrap_err();
        assert!(error.starts_with("line 2: \"nobody\" is not a valid address: "), "{error}");
    }
}
