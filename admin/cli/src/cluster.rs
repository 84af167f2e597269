//! `mailrook cluster …` and `mailrook node …`

use std::{
    collections::BTreeSet,
    io::{self, IsTerminal},
    time::Duration,
};

use clap::{Args, Subcommand};
use mailrook_admin_api::{
    AUTO_REBALANCE_BYTES_PER_SECOND, AdminReply, AdminRequest, ClientDrainStatus,
    ClusterNodeStatus, ShardVerification, VerificationVerdict,
};
use mailrook_config::{ByteSize, TimeSpan};
use mailrook_doctor::{CLOCK_OFF_MS, clock_off};
use mailrook_types::ShardId;
use serde_json::json;

use super::{
    CliError, Context, confirm, erasure, moves,
    output::{counted, human_bytes, shard_name, table},
    vip,
};

/// Subcommands of `mailrook cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Change cluster settings
    #[command(
        after_help = "Examples:\n  mailrook cluster set --replicas 5\n  mailrook cluster set --heal-after \
         30m\n  mailrook cluster set --shards auto\n  mailrook cluster set --preferred-zone east\n  \
         mailrook cluster set --auto-rebalance on\n\nThe number of shards can be increased, but \
         never decreased."
    )]
    Set {
        /// Settings to change.
        #[command(flatten)]
        change: SetArguments,
        /// Add shards or replicas even if no room is left for those of a lost node
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Move accounts to another shard while they stay online
    #[command(
        args_conflicts_with_subcommands = true,
        subcommand_negates_reqs = true,
        after_help = "Examples:\n  mailrook cluster move alice@example.org --to shard:3\n  mailrook cluster move --domain example.org --to node2 --dry-run\n  mailrook cluster move --file users.txt --to shard:3 --rate 20MB\n  mailrook cluster move list\n  mailrook cluster move cancel 17"
    )]
    Move(moves::AccountMoveArguments),
    /// Move accounts to balance the shards
    #[command(
        after_help = "Examples:\n  mailrook cluster rebalance --dry-run\n  mailrook cluster rebalance --rate \
         20MB\n\nRebalancing starts ordinary account moves: manage them with `mailrook cluster \
         move list|pause|cancel`."
    )]
    Rebalance(moves::RebalanceArguments),
    /// Set up virtual IPs that fail over between nodes
    #[command(subcommand)]
    Vip(vip::Command),
    /// Erase deleted mail from the disks of all nodes now
    #[command(
        after_help = "Example:\n  mailrook cluster erase-deleted\n\nRewrites the files that contain deleted mail, one \
         node at a time, at store.gc_rate_max. This may take hours. It deletes no\nmail, and does not \
         change backups. Exits with status 1 if deleted mail may remain, and reports where and \
         why."
    )]
    EraseDeleted {
        /// Skip recently deleted mail instead of waiting five minutes for it
        #[arg(long)]
        no_wait: bool,
    },
    /// Verify that the replicas of every shard match
    #[command(
        after_help = "Example:\n  mailrook cluster verify\n\nReads all data on all nodes, which may take \
         hours; Ctrl-C stops it. The replicas of a shard are compared at the same\nRaft log index, even \
         while mail is arriving. Exits with status 1, and gives the reason, if replicas differ, cannot be \
         read,\nor never reached the same index."
    )]
    Verify,
    /// Check the data on all nodes for corruption now, and repair it
    #[command(
        after_help = "Example:\n  mailrook cluster scrub\n  mailrook status --watch\n\nEach node reads its \
         replicas in the background, limited by store.scrub_rate_max, as it does every \
         store.scrub_every.\nA pass in progress starts over. Also works on a single node."
    )]
    Scrub,
    /// Replace the CA that signs the nodes' certificates
    #[command(
        after_help = "Example:\n  mailrook cluster rotate-ca\n  mailrook status --watch\n\nAll nodes first \
         trust both CAs, then get certificates from the new CA, and finally stop trusting the old \
         CA. Each step\nwaits for every node, including nodes that are down. Mail clients \
         stay connected. Existing join tokens become\ninvalid."
    )]
    RotateCa,
    /// Reset the Raft log timestamps to the current time after a node's clock ran ahead
    #[command(
        after_help = "Example:\n  mailrook cluster rewind-time\n\nCorrect the clocks of all nodes first. Also \
         works on a single server, and happens automatically after five minutes if the\nclocks \
         agree. Pending deadlines move back with the time, deferred mail is retried, and unused \
         join tokens are revoked."
    )]
    RewindTime,
    /// Raise the feature level, once all nodes run the new version
    #[command(
        after_help = "Example:\n  mailrook cluster upgrade\n\nAfter that, you cannot downgrade. \
         Without this command, the level rises after three days, or the time set with\n`mailrook \
         cluster set --upgrade-after`. Also works on a single server. Asks for confirmation on a \
         terminal."
    )]
    Upgrade {
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

/// Settings to change.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct SetArguments {
    /// Replicas of each shard: 1, 3 or 5
    #[arg(long = "replicas", value_name = "REPLICAS")]
    pub copies: Option<u8>,
    /// Time a node may be down before its replicas are rebuilt on other nodes, such as 10m
    #[arg(long, value_parser = TimeSpan::parse)]
    pub heal_after: Option<TimeSpan>,
    /// Number of shards; "auto" adds them as needed, and turns automatic rebalancing on
    #[arg(long, value_name = "auto|NUMBER", value_parser = ShardCount::parse)]
    pub shards: Option<ShardCount>,
    /// Zone to keep all shard leaders in when possible; "none" spreads the leaders over all zones
    #[arg(long, value_name = "ZONE|none", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub preferred_zone: Option<String>,
    /// With two storage nodes: the one that leads, and waits for the other, its standby. Naming the
    /// standby switches over; "none" ends the mode
    #[arg(long, value_name = "NODE|none", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub primary: Option<String>,
    /// Move accounts automatically to balance the shards, at an average rate of at most SIZE per
    /// second; "on" means 2MiB
    #[arg(long, value_name = "on|off|SIZE", value_parser = parse_auto_rebalance)]
    pub auto_rebalance: Option<u64>,
    /// Time for which an upgrade can be undone before the feature level rises, also on a single
    /// server (default: 3d)
    #[arg(long, value_name = "DURATION", value_parser = TimeSpan::parse)]
    pub upgrade_after: Option<TimeSpan>,
}

/// Value of `--shards`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardCount {
    /// As many as the nodes and the mail need.
    Auto,
    /// This many.
    Fixed(u32),
}

impl ShardCount {
    fn parse(text: &str) -> Result<ShardCount, String> {
        match text.eq_ignore_ascii_case("auto") {
            true => Ok(ShardCount::Auto),
            false => {
                text.parse().map(ShardCount::Fixed).map_err(|_| "expected auto or a number".into())
            }
        }
    }
}

/// Parses the value of `--auto-rebalance` into bytes per second; 0 is off.
fn parse_auto_rebalance(text: &str) -> Result<u64, String> {
    match text.to_ascii_lowercase().as_str() {
        "on" => Ok(AUTO_REBALANCE_BYTES_PER_SECOND),
        "off" | "none" => Ok(0),
        // Other settings read a rate of zero as "no limit".
        _ => (ByteSize::parse_rate(text).ok().map(|rate| rate.0))
            .filter(|rate| *rate > 0)
            .ok_or_else(|| "expected on, off, or a rate above zero such as 5MB/s".to_owned()),
    }
}

/// Subcommands of `mailrook node`.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Print a single-use token for joining a new node
    #[command(
        after_help = "Example:\n  mailrook node token\n\nKeep the token secret: it lets anyone add one node to \
         the cluster. On the new machine, run `mailrook setup --join -`."
    )]
    Token {
        /// Lifetime of the token, such as 1h; at most 7d
        #[arg(long, default_value = "1h", value_parser = TimeSpan::parse)]
        lifetime: TimeSpan,
    },
    /// List the nodes
    #[command(
        after_help = "Examples:\n  mailrook node list\n  mailrook node list --json\n\nJSON output always \
         includes removed nodes, with the state \"removed\"."
    )]
    List {
        /// Include removed nodes
        #[arg(long)]
        all: bool,
    },
    /// Drain a node: send new clients to other nodes, and move its replicas away
    #[command(
        after_help = "Examples:\n  mailrook node drain node3.example.org\n  mailrook node drain \
         node3.example.org --keep-replicas --end-sessions-after 10m\n\nThe node reports not ready \
         at /readyz, so load balancers and virtual IPs send new clients to other nodes. Existing \
         sessions\nstay open unless --end-sessions-after is given; they are then closed over one \
         minute, each after its current command.\n`mailrook status` shows when the node is \
         empty. Each replica needs another node to move to: with three nodes and three\nreplicas, \
         no node can be emptied until a fourth joins.\n\nBefore a restart, --keep-replicas is \
         enough. `mailrook node undrain` reverses the drain."
    )]
    Drain {
        /// Node name
        name: String,
        /// Drain only clients and keep the replicas, for example before a restart
        #[arg(long = "keep-replicas")]
        keep_copies: bool,
        /// Close the remaining sessions after this time, such as 10m
        #[arg(long, value_name = "TIME", value_parser = TimeSpan::parse)]
        end_sessions_after: Option<TimeSpan>,
    },
    /// Return a drained node to service
    #[command(after_help = "Example:\n  mailrook node undrain node3.example.org")]
    Undrain {
        /// Node name
        name: String,
    },
    /// Replace a permanently lost node: rebuild its replicas on other nodes now
    #[command(
        after_help = "Example:\n  mailrook node replace node3.example.org\n  mailrook node token\n\nThe node \
         is removed from the cluster permanently: if it comes back, it is refused and keeps its \
         data. Its replicas are\nrebuilt without waiting for --heal-after. A replacement machine \
         joins with a token, and may reuse the name.\nFor a node that still works, use `mailrook \
         node drain` instead."
    )]
    Replace {
        /// Node name
        name: String,
        /// Proceed even if the node is reachable, or too few of the remaining replicas can accept
        /// writes
        #[arg(long)]
        force: bool,
        /// Do not revoke the cluster secret: only the data is lost, and the machine is still yours
        #[arg(long)]
        keep_secret: bool,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Permanently remove a drained node
    #[command(
        after_help = "Example:\n  mailrook node drain node3.example.org\n  mailrook node remove \
         node3.example.org\n\nThe node's data directory cannot be reused; the machine can only \
         rejoin as a new node. A node without the store role has\nno replicas to drain, and is \
         removed at once. Asks for confirmation on a terminal."
    )]
    Remove {
        /// Node name
        name: String,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

/// Runs a `mailrook cluster` subcommand.
pub fn run_cluster(command: ClusterCommand, context: &Context) -> Result<(), CliError> {
    match command {
        ClusterCommand::Set { change: arguments, force, yes } => {
            let shards = match arguments.shards {
                Some(ShardCount::Fixed(shards)) => Some(shards),
                _ => None,
            };
            if let Some(shards) = shards
                && confirm::can_ask(yes)
            {
                confirm::ask(&format!(
                    "Set the number of shards to {shards}? It can never be decreased."
                ))?;
            }
            let ms = |TimeSpan(time)| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
            let empty_if_none = |name: String| if name == "none" { String::new() } else { name };
            let primary = arguments.primary.map(empty_if_none);
            let request = AdminRequest::ClusterSet {
                copies: arguments.copies,
                heal_after_ms: arguments.heal_after.map(ms),
                shards,
                auto_shards: arguments.shards == Some(ShardCount::Auto),
                preferred_zone: arguments.preferred_zone.map(empty_if_none),
                primary: primary.clone(),
                auto_rebalance_bytes_per_second: arguments.auto_rebalance,
                upgrade_after_ms: arguments.upgrade_after.map(ms),
                force,
            };
            let reply = context.ask(&request)?;
            if let Some(name) = primary.filter(|name| !name.is_empty()) {
                crate::pair::wait_for_primary(context, &name)?;
            }
            context.output.print(&reply, || "Updated the cluster settings.".to_owned());
            Ok(())
        }
        ClusterCommand::Move(arguments) => moves::run(arguments, context),
        ClusterCommand::Rebalance(arguments) => moves::rebalance(&arguments, context),
        ClusterCommand::Vip(command) => vip::run(command, context),
        ClusterCommand::EraseDeleted { no_wait } => erasure::run(no_wait, context),
        ClusterCommand::Verify => verify(context),
        ClusterCommand::Scrub => {
            let said = "The scrub has started; `mailrook status` on each node shows its progress.";
            done(context, &AdminRequest::ClusterScrub, said.to_owned())
        }
        ClusterCommand::RotateCa => {
            let said = "CA rotation has started; `mailrook status` shows its progress.";
            done(context, &AdminRequest::ClusterRotateCa, format!("{said}\n{SECRET_REVOKED}"))
        }
        ClusterCommand::RewindTime => {
            let (note, reply) = context.send_with_reply(AdminRequest::cluster_rewind_time())?;
            context.output.print(&reply, || note);
            Ok(())
        }
        ClusterCommand::Upgrade { yes } => {
            if confirm::can_ask(yes) {
                let question = "Raise the feature level? After that, no node can be downgraded to the previous version.";
                confirm::ask(question)?;
            }
            upgrade(context)
        }
    }
}

/// Runs a `mailrook node` subcommand.
pub fn run_node(command: NodeCommand, context: &Context) -> Result<(), CliError> {
    match command {
        NodeCommand::Token { lifetime } => token(context, lifetime.0),
        NodeCommand::List { all } => list(context, all),
        NodeCommand::Drain { name, keep_copies, end_sessions_after } => {
            let copies = match keep_copies {
                true => "keeps its replicas",
                false => "moves its replicas to other nodes",
            };
            let said = format!(
                "{name} {copies}, and reports not ready to load balancers; `mailrook status` \
                 shows the progress."
            );
            let request = AdminRequest::NodeDrain {
                name,
                draining: true,
                keep_copies,
                end_sessions_after_seconds: end_sessions_after
                    .map(|TimeSpan(after)| after.as_secs()),
            };
            done(context, &request, said)
        }
        NodeCommand::Undrain { name } => {
            let said = format!("{name} is back in service.");
            let request = AdminRequest::NodeDrain {
                name,
                draining: false,
                keep_copies: false,
                end_sessions_after_seconds: None,
            };
            done(context, &request, said)
        }
        NodeCommand::Replace { name, force, keep_secret, yes } => {
            if confirm::can_ask(yes) {
                confirm::ask(&format!(
                    "Permanently remove {name} from the cluster? Its replicas are abandoned, and \
                     it can never rejoin with them. If it is a former primary, its unmerged mail \
                     is given up. If it is only restarting, wait for it instead."
                ))?;
            }
            let mut said = format!(
                "Removed {name} from the cluster. Its replicas are rebuilt as soon as another node \
                 can take them: see `mailrook status`."
            );
            if !keep_secret {
                said += &format!("\n{SECRET_REVOKED}");
            }
            done(context, &AdminRequest::NodeReplace { name, force, keep_secret }, said)
        }
        NodeCommand::Remove { name, yes } => {
            if confirm::can_ask(yes) {
                confirm::ask(&format!(
                    "Permanently remove {name} from the cluster? Its data directory cannot be reused."
                ))?;
            }
            let said = format!("Removed {name} from the cluster.\n{SECRET_REVOKED}");
            done(context, &AdminRequest::NodeRemove { name }, said)
        }
    }
}

const SECRET_REVOKED: &str = "If the nodes use cluster.secret_file, that secret is now revoked: run \
                              `mailrook cluster secret --renew`, and copy the file to all nodes.";

fn done(context: &Context, request: &AdminRequest, said: String) -> Result<(), CliError> {
    let reply = context.ask(request)?;
    context.output.print(&reply, || match &reply {
        AdminReply::Noted { note, .. } => format!("{said}\n{note}"),
        _ => said,
    });
    Ok(())
}

fn upgrade(context: &Context) -> Result<(), CliError> {
    let (feature_level, reply) = context.send_with_reply(AdminRequest::cluster_upgrade())?;
    let text = || format!("The cluster is now at feature level {feature_level}.");
    context.output.print(&reply, text);
    Ok(())
}

fn token(context: &Context, lifetime: Duration) -> Result<(), CliError> {
    let request = AdminRequest::node_token(lifetime.as_secs());
    let (token, expires) = context.send(request)?;
    let reply = json!({ "token": token.reveal(), "expires": expires });
    context.output.print(&reply, || {
        // Print only the token to a pipe, which may feed `node join -` on the new machine.
        if !io::stdout().is_terminal() {
            return token.reveal().to_owned();
        }
        format!(
            "On the new machine, run `mailrook setup --join -` and paste this token. It \
                     expires at {expires}.\n\n{}",
            token.reveal()
        )
    });
    Ok(())
}

fn list(context: &Context, all: bool) -> Result<(), CliError> {
    let nodes = context.send(AdminRequest::node_list())?;
    context.output.print(&nodes, || node_table(&nodes, all));
    Ok(())
}

/// Formats the nodes as a table; includes removed nodes only if `all` is set.
pub fn node_table(nodes: &[ClusterNodeStatus], all: bool) -> String {
    let row = |node: &ClusterNodeStatus| {
        let state = match (node.reachable, node.disk_full) {
            _ if node.state == "removed" => "removed".to_owned(),
            (false, _) => format!("{}, unreachable", node.state),
            (true, true) => format!("{}, disk full", node.state),
            (true, false) => node.state.clone(),
        };
        let state = match &node.degraded {
            Some(cause) if node.reachable => format!("{state}, {cause}"),
            _ => state,
        };
        let ms = |ms: Option<u32>| ms.map_or("-".to_owned(), |ms| format!("{ms}ms"));
        let off = node
            .clock_ahead_ms
            .filter(|ms| ms.unsigned_abs() > CLOCK_OFF_MS && node.state != "removed");
        let state = match off {
            Some(ms) => format!("{state}, clock {} cluster time", clock_off(ms)),
            None => state,
        };
        let state = match &node.client_drain {
            Some(drain) if node.state != "removed" => format!("{state}, {}", clients_leave(drain)),
            _ => state,
        };
        vec![
            node.name.clone(),
            state,
            match &node.front {
                Some(roles) => roles.join(", "),
                None if node.witness => "witness".to_owned(),
                None => "store".to_owned(),
            },
            node.copies.to_string(),
            node.leads.to_string(),
            node.disk.map_or("-".to_owned(), |disk| human_bytes(disk.replica_bytes)),
            (node.disk.and_then(|disk| disk.used_bytes.checked_div(disk.total_bytes / 100)))
                .map_or("-".to_owned(), |percent| format!("{percent}%")),
            node.lag.to_string(),
            ms(node.latency.map(|latency| latency.fsync_ms)),
            ms(node.latency.map(|latency| latency.read_ms)),
            ms(node.latency.and_then(|latency| latency.round_trip_ms)),
            node.zone.clone(),
            node.address.clone(),
        ]
    };
    let is_shown = |node: &&ClusterNodeStatus| all || node.state != "removed";
    let rows: Vec<_> = nodes.iter().filter(is_shown).map(row).collect();
    let heads = [
        "NODE", "STATE", "ROLES", "REPLICAS", "LEADS", "DATA", "DISK", "BEHIND", "FSYNC", "READ",
        "RTT", "ZONE", "ADDRESS",
    ];
    table(&heads, &rows, "There are no nodes.")
}

fn clients_leave(drain: &ClientDrainStatus) -> String {
    match &drain.sessions_until {
        Some(until) => format!("no new clients, sessions until {until}"),
        None => "no new clients".to_owned(),
    }
}

fn verify(context: &Context) -> Result<(), CliError> {
    let (equal, shards) = context.send(AdminRequest::cluster_verify())?;
    let reply = json!({ "equal": equal, "shards": shards });
    context.output.print(&reply, || match equal {
        true => format!("All is well: {}.", all_equal(&shards)),
        false => format!(
            "{}\n\nVerification failed: {}.",
            verify_text(&shards).trim_end(),
            verify_complaint(&shards)
        ),
    });
    if equal { Ok(()) } else { Err(CliError::Refused(verify_complaint(&shards))) }
}

/// Formats the success message: `the replicas of all 9 shards match, on 3 nodes`.
fn all_equal(shards: &[ShardVerification]) -> String {
    let copies = shards.iter().flat_map(|shard| &shard.copies);
    let nodes: BTreeSet<&str> = copies.map(|copy| copy.node.as_str()).collect();
    format!(
        "the replicas of all {} match, on {}",
        counted(shards.len() as u64, "shard", "shards"),
        counted(nodes.len() as u64, "node", "nodes")
    )
}

/// Lists the verification failures, most severe first.
fn verify_complaint(shards: &[ShardVerification]) -> String {
    let complaints = [
        (VerificationVerdict::Differ, "replicas differ"),
        (VerificationVerdict::Unreadable, "replicas could not be read"),
        (
            VerificationVerdict::NotComparable,
            "not comparable because of ongoing writes (no damage found; try again)",
        ),
    ];
    let complaints = complaints.iter().filter_map(|(verdict, words)| {
        let those = shards.iter().filter(|shard| shard.verdict == *verdict);
        let names: Vec<String> = those.map(|shard| shard.shard.to_string()).collect();
        (!names.is_empty()).then(|| format!("{words}: shard {}", names.join(", ")))
    });
    complaints.collect::<Vec<_>>().join("; ")
}

/// Lists the replicas of the shards that failed verification.
fn verify_text(shards: &[ShardVerification]) -> String {
    let mut rows = Vec::new();
    for shard in shards.iter().filter(|shard| shard.verdict != VerificationVerdict::Equal) {
        for copy in &shard.copies {
            let digest =
                copy.digest.as_deref().map_or("-", |digest| &digest[..16.min(digest.len())]);
            rows.push(vec![
                shard_name(ShardId(shard.shard)),
                copy.node.clone(),
                copy.applied_index.map_or("-".to_owned(), |index| index.to_string()),
                digest.to_owned(),
                copy.error.clone().unwrap_or_default(),
            ]);
        }
    }
    table(&["SHARD", "NODE", "ENTRY", "CONTENT", ""], &rows, "There are no shards.")
}
