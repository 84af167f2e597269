//! `mailrook cluster …` and `mailrook node …`

use std::{
    collections::BTreeSet,
    io::{self, IsTerminal},
    time::Duration,
};

use clap::{Args, Subcommand};
use mailrook_admin_api::{
    AdminReply, AdminRequest, ClientDrainStatus, ClusterNodeStatus, ShardVerification,
    VerificationVerdict,
};
use mailrook_config::{ByteSize, TimeSpan};
use mailrook_doctor::{CLOCK_OFF_MS, clock_off};
use mailrook_types::ShardId;
use serde_json::json;

use super::{
    CliError, Context, confirm,
    output::{counted, shard_name, table},
    unexpected_reply,
};

/// The cluster as a whole.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Change how the cluster is kept
    #[command(
        after_help = "Examples:\n  mailrook cluster set --copies 5\n  mailrook cluster set --heal-after 30m\n  mailrook cluster set --shards 16\n  mailrook cluster set --preferred-zone east\n  mailrook cluster set --auto-rebalance on\n\nShards can be added, and not taken away."
    )]
    Set {
        /// Settings to change.
        #[command(flatten)]
        change: SetArguments,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
    /// Compare all copies of all shards
    #[command(
        after_help = "Example:\n  mailrook cluster verify\n\nReads everything that is stored on all nodes, which may take hours; Ctrl-C ends it. Copies of a shard are read as of the
same entry of its log, also while mail comes in. Ends with 1 if copies differ, cannot be read, or never were at the same
entry: it says which."
    )]
    Verify,
    /// Check the disks of all nodes for damage now, and repair it
    #[command(
        after_help = "Example:\n  mailrook cluster scrub\n  mailrook status --watch\n\nEach node reads its replicas in the background, at store.scrub_rate_max, as it does every store.scrub_every.\nA pass that is running starts over. This also works on a single node."
    )]
    Scrub,
    /// Replace the CA that the nodes' certificates are signed with
    #[command(
        after_help = "Example:\n  mailrook cluster rotate-ca\n  mailrook status --watch\n\nFirst all nodes trust the new CA beside the old one, then each gets a certificate of the new one, then the old one is\ntrusted no longer. Each step waits for every node, also for one that is switched off. No connection is dropped; those\nthat are open stay open. Join tokens that were made before are of no more use afterwards."
    )]
    RotateCa,
    /// Set the time of the Raft logs back, after a clock ran ahead
    #[command(
        after_help = "Example:\n  mailrook cluster rewind-time\n\nCorrect the clocks of all nodes first. It also works on a single server, and happens by itself after five minutes if the\nclocks agree. Pending deadlines move back with the time, deferred mail is retried, and unused join tokens are revoked."
    )]
    RewindTime,
    /// Use what a new version brings, once all nodes run it
    #[command(
        after_help = "Example:\n  mailrook cluster upgrade\n\nIt happens by itself when all nodes have run the new version for ten minutes. From then on the former version cannot be\nput back: at a terminal it asks first."
    )]
    Upgrade {
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
}

/// Settings to change.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct SetArguments {
    /// Copies of each shard: 1, 3 or 5
    #[arg(long)]
    pub copies: Option<u8>,
    /// Time after which the copies of a node that is gone are made elsewhere, as in 10m
    #[arg(long, value_parser = TimeSpan::parse)]
    pub heal_after: Option<TimeSpan>,
    /// Number of shards
    #[arg(long)]
    pub shards: Option<u32>,
    /// Zone whose nodes lead all shards while they can; "none" spreads the leaders again
    #[arg(long, value_name = "ZONE|none", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub preferred_zone: Option<String>,
    /// Move accounts automatically to even out the shards, at most SIZE a second on average; "on" is 2MiB
    #[arg(long, value_name = "on|off|SIZE", value_parser = parse_auto_rebalance)]
    pub auto_rebalance: Option<u64>,
}

/// Rate of `--auto-rebalance on`: 180 GB a day, and a sixtieth of a gigabit link.
const AUTO_REBALANCE_BYTES_PER_SECOND: u64 = 2 << 20;

/// Parses the switch of automatic rebalancing into bytes per second; 0 is off.
fn parse_auto_rebalance(text: &str) -> Result<u64, String> {
    match text {
        "on" => Ok(AUTO_REBALANCE_BYTES_PER_SECOND),
        "off" => Ok(0),
        size => ByteSize::parse(size)
            .map(|size| size.0)
            .map_err(|_| "expected on, off, or a size per second such as 5MB".to_owned()),
    }
}

/// The machines that the cluster is made of.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Print a token that lets one more machine join
    #[command(
        after_help = "Example:\n  mailrook node token\n\nWhoever has the token can become a member of the cluster, once: keep it secret. The new machine says\n`mailrook setup --join -`."
    )]
    Token {
        /// Lifetime of the token, as in 1h; at most 7d
        #[arg(long, default_value = "1h", value_parser = TimeSpan::parse)]
        lifetime: TimeSpan,
    },
    /// List the nodes
    #[command(
        after_help = "Examples:\n  mailrook node list\n  mailrook node list --json\n\nWith --json removed nodes are always there, with the state \"removed\"."
    )]
    List {
        /// Removed nodes, too
        #[arg(long)]
        all: bool,
    },
    /// Send a node's clients elsewhere, and have it hand over all that it has
    #[command(
        after_help = "Examples:\n  mailrook node drain node3.example.org\n  mailrook node drain node3.example.org --keep-copies --end-sessions-after 10m\n\nIt says at /readyz that it is not ready, so that balancers and moving addresses send new clients elsewhere. Those that are\nconnected stay, unless --end-sessions-after ends their sessions: spread over a minute, each once its command is answered.\n`mailrook status` shows when nothing is left on it. That needs another node for each of its copies: of three nodes with\nthree copies none can be emptied before a fourth joins.\n\nBefore a restart, --keep-copies is enough. `mailrook node undrain` takes it all back."
    )]
    Drain {
        /// Its name
        name: String,
        /// Only its clients leave, as before a restart
        #[arg(long)]
        keep_copies: bool,
        /// End the sessions that are left after this time, as in 10m
        #[arg(long, value_name = "TIME", value_parser = TimeSpan::parse)]
        end_sessions_after: Option<TimeSpan>,
    },
    /// Have a node take part again
    #[command(after_help = "Example:\n  mailrook node undrain node3.example.org")]
    Undrain {
        /// Its name
        name: String,
    },
    /// Replace a node that is lost for good: its copies are made elsewhere at once
    #[command(
        after_help = "Example:\n  mailrook node replace node3.example.org\n  mailrook node token\n\nIt is no node of the cluster from then on, and never again: if it comes back after all, it is refused and keeps its data.\nWithout it nobody waits for heal_after. A machine that takes its place joins with a token, also under the same name.\nOne that still works is drained instead: `mailrook node drain`."
    )]
    Replace {
        /// Its name
        name: String,
        /// Even if it can be reached, or too few other replicas can write
        #[arg(long)]
        force: bool,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
    /// Remove a node that has nothing left, for ever
    #[command(
        after_help = "Example:\n  mailrook node drain node3.example.org\n  mailrook node remove node3.example.org\n\nIts data directory is of no more use. A machine that comes back joins anew, as another node. One without the store role\nhas nothing to hand over, and is removed at once. At a terminal it asks first."
    )]
    Remove {
        /// Its name
        name: String,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
}

/// Runs a command about the cluster.
pub fn run_cluster(command: ClusterCommand, context: &Context) -> Result<(), CliError> {
    match command {
        ClusterCommand::Set {
            change: arguments,
            yes,
        } => {
            if let Some(shards) = arguments.shards
                && confirm::can_ask(yes)
            {
                confirm::ask(&format!(
                    "Have {shards} shards? They can be added, and never taken away."
                ))?;
            }
            let request = AdminRequest::ClusterSet {
                copies: arguments.copies,
                heal_after_ms: (arguments.heal_after)
                    .map(|TimeSpan(time)| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
                shards: arguments.shards,
                preferred_zone: (arguments.preferred_zone).map(|zone| match zone.as_str() {
                    "none" => String::new(),
                    _ => zone,
                }),
                auto_rebalance_bytes_per_second: arguments.auto_rebalance,
            };
            done(context, &request, "The cluster is changed.".to_owned())
        }
        ClusterCommand::Verify => verify(context),
        ClusterCommand::Scrub => {
            let said = "The scrub has started; `mailrook status` on each node shows its progress.";
            done(context, &AdminRequest::ClusterScrub, said.to_owned())
        }
        ClusterCommand::RotateCa => {
            let said = "The CA is being rotated; `mailrook status` shows how far it is.";
            done(context, &AdminRequest::ClusterRotateCa, said.to_owned())
        }
        ClusterCommand::RewindTime => {
            let reply = context.ask(&AdminRequest::ClusterRewindTime)?;
            let AdminReply::Noted { note, .. } = &reply else {
                return Err(unexpected_reply(&reply));
            };
            context.output.print(&reply, || note.clone());
            Ok(())
        }
        ClusterCommand::Upgrade { yes } => {
            if confirm::can_ask(yes) {
                let question = "Use what the new version brings? The former version cannot be put back then, on any node.";
                confirm::ask(question)?;
            }
            upgrade(context)
        }
    }
}

/// Runs a command about nodes.
pub fn run_node(command: NodeCommand, context: &Context) -> Result<(), CliError> {
    match command {
        NodeCommand::Token { lifetime } => token(context, lifetime.0),
        NodeCommand::List { all } => list(context, all),
        NodeCommand::Drain {
            name,
            keep_copies,
            end_sessions_after,
        } => {
            let copies = match keep_copies {
                true => "keeps its copies",
                false => "hands over what it has",
            };
            let said = format!(
                "{name} {copies}, and tells balancers to send new clients elsewhere; `mailrook status` shows how far it is."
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
            let said = format!("{name} takes part again.");
            let request = AdminRequest::NodeDrain {
                name,
                draining: false,
                keep_copies: false,
                end_sessions_after_seconds: None,
            };
            done(context, &request, said)
        }
        NodeCommand::Replace { name, force, yes } => {
            if confirm::can_ask(yes) {
                confirm::ask(&format!(
                    "Take {name} out of the cluster for good? Its copies of the mail are given up, and it never comes back with them. If it is \
                     only being restarted, wait for it."
                ))?;
            }
            let said = format!(
                "{name} is no node of this cluster any more; `mailrook status` shows where its copies are made."
            );
            done(context, &AdminRequest::NodeReplace { name, force }, said)
        }
        NodeCommand::Remove { name, yes } => {
            if confirm::can_ask(yes) {
                confirm::ask(&format!(
                    "Remove {name} from the cluster for good? Its data directory is of no more use then."
                ))?;
            }
            let said = format!("{name} is no node of this cluster any more.");
            done(context, &AdminRequest::NodeRemove { name }, said)
        }
    }
}

fn done(context: &Context, request: &AdminRequest, said: String) -> Result<(), CliError> {
    let reply = context.ask(request)?;
    context.output.print(&reply, || match &reply {
        AdminReply::Noted { note, .. } => format!("{said}\n{note}"),
        _ => said,
    });
    Ok(())
}

fn upgrade(context: &Context) -> Result<(), CliError> {
    match context.ask(&AdminRequest::ClusterUpgrade)? {
        reply @ AdminReply::Level { feature_level } => {
            let text = || format!("The cluster is at feature level {feature_level} now.");
            context.output.print(&reply, text);
            Ok(())
        }
        other => Err(unexpected_reply(&other)),
    }
}

fn token(context: &Context, lifetime: Duration) -> Result<(), CliError> {
    let request = AdminRequest::NodeToken {
        lifetime_seconds: lifetime.as_secs(),
    };
    match context.ask(&request)? {
        AdminReply::Token { token, expires } => {
            let reply = json!({ "token": token.reveal(), "expires": expires });
            context.output.print(&reply, || {
                // A pipe may lead to `node join -` on the new machine.
                if !io::stdout().is_terminal() {
                    return token.reveal().to_owned();
                }
                format!(
                    "On the new machine, before {expires}, say `mailrook setup --join -` and paste this.\n\n{}",
                    token.reveal()
                )
            });
            Ok(())
        }
        other => Err(unexpected_reply(&other)),
    }
}

fn list(context: &Context, all: bool) -> Result<(), CliError> {
    match context.ask(&AdminRequest::NodeList)? {
        AdminReply::Nodes { nodes } => {
            context.output.print(&nodes, || node_table(&nodes, all));
            Ok(())
        }
        other => Err(unexpected_reply(&other)),
    }
}

/// The nodes, a line each; removed ones only if `all` are asked for.
pub fn node_table(nodes: &[ClusterNodeStatus], all: bool) -> String {
    let row = |node: &ClusterNodeStatus| {
        let state = match (node.reachable, node.disk_full) {
            _ if node.state == "removed" => "removed".to_owned(),
            (false, _) => format!("{}, not reached", node.state),
            (true, true) => format!("{}, disk full", node.state),
            (true, false) => node.state.clone(),
        };
        let off = node
            .clock_ahead_ms
            .filter(|ms| ms.unsigned_abs() > CLOCK_OFF_MS && node.state != "removed");
        let state = match off {
            Some(ms) => format!("{state}, clock {} others", clock_off(ms)),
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
            node.lag.to_string(),
            node.zone.clone(),
            node.address.clone(),
        ]
    };
    let is_shown = |node: &&ClusterNodeStatus| all || node.state != "removed";
    let rows: Vec<_> = nodes.iter().filter(is_shown).map(row).collect();
    let heads = [
        "NODE", "STATE", "ROLES", "COPIES", "LEADS", "BEHIND", "ZONE", "ADDRESS",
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
    let (equal, shards) = match context.ask(&AdminRequest::ClusterVerify)? {
        AdminReply::Verified { equal, shards } => (equal, shards),
        other => return Err(unexpected_reply(&other)),
    };
    let reply = json!({ "equal": equal, "shards": shards });
    context.output.print(&reply, || match equal {
        true => format!("All is well: {}.", all_equal(&shards)),
        false => format!(
            "{}\n\nVerification failed: {}.",
            verify_text(&shards).trim_end(),
            verify_complaint(&shards)
        ),
    });
    if equal {
        Ok(())
    } else {
        Err(CliError::Refused(verify_complaint(&shards)))
    }
}

/// `the copies of each of 9 shards are equal, on 3 nodes`
fn all_equal(shards: &[ShardVerification]) -> String {
    let copies = shards.iter().flat_map(|shard| &shard.copies);
    let nodes: BTreeSet<&str> = copies.map(|copy| copy.node.as_str()).collect();
    format!(
        "the copies of each of {} are equal, on {}",
        counted(shards.len() as u64, "shard", "shards"),
        counted(nodes.len() as u64, "node", "nodes")
    )
}

/// Lists what is wrong, worst first.
fn verify_complaint(shards: &[ShardVerification]) -> String {
    let complaints = [
        (VerificationVerdict::Differ, "copies differ"),
        (VerificationVerdict::Unreadable, "copies could not be read"),
        (
            VerificationVerdict::NotComparable,
            "not comparable, still writing (nothing is known to be wrong; try again)",
        ),
    ];
    let complaints = complaints.iter().filter_map(|(verdict, words)| {
        let those = shards.iter().filter(|shard| shard.verdict == *verdict);
        let names: Vec<String> = those.map(|shard| shard.shard.to_string()).collect();
        (!names.is_empty()).then(|| format!("{words}: shard {}", names.join(", ")))
    });
    complaints.collect::<Vec<_>>().join("; ")
}

/// Lists the replicas of the shards that failed.
fn verify_text(shards: &[ShardVerification]) -> String {
    let mut rows = Vec::new();
    for shard in shards
        .iter()
        .filter(|shard| shard.verdict != VerificationVerdict::Equal)
    {
        for copy in &shard.copies {
            let digest = copy
                .digest
                .as_deref()
                .map_or("-", |digest| &digest[..16.min(digest.len())]);
            rows.push(vec![
                shard_name(ShardId(shard.shard)),
                copy.node.clone(),
                copy.applied_index
                    .map_or("-".to_owned(), |index| index.to_string()),
                digest.to_owned(),
                copy.error.clone().unwrap_or_default(),
            ]);
        }
    }
    table(
        &["SHARD", "NODE", "ENTRY", "CONTENT", ""],
        &rows,
        "There are no shards.",
    )
}
