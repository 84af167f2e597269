//! `mailrook cluster recover`: recovers shards from a stopped server's data directory.

use std::{
    collections::BTreeSet,
    io::{self, BufRead, Read},
};

use clap::Args;
use mailrook_admin_cli::{CliError, Context, shard_name, table};
use mailrook_cluster::{QuorumRecovery, ReplicaReport};
use mailrook_config::Config;
use mailrook_control::MemberList;

use mailrook_restore::command::backup::refused;
use mailrook_types::{NodeId, ShardId, Timestamp};
use serde_json::{Value, json};

use crate::{advice::RecoveryAdvice, recovery_files};

/// Sentence that the operator must type to confirm the recovery before anything is changed.
const SENTENCE: &str = "yes, this may lose mail";

/// Arguments of `mailrook cluster recover`.
#[derive(Debug, Args)]
pub struct RecoverArguments {
    /// Shards to recover; 0 is the meta group
    #[arg(long, value_delimiter = ',', value_name = "N,…", conflicts_with = "all")]
    shards: Vec<u32>,
    /// Recover all shards that have replicas both on this machine and on other nodes
    #[arg(long)]
    all: bool,
    /// Skip the confirmation and accept that mail may be lost
    #[arg(long)]
    yes_lose_mail: bool,
    /// Recover from damaged tables, because no surviving replica is intact
    #[arg(long)]
    accept_damage: bool,
}

/// Data directory to recover, with its configuration.
struct RecoverySession<'c> {
    context: &'c Context,
    name: String,
    recovery: QuorumRecovery,
    book: MemberList,
    copies: Vec<ReplicaReport>,
}

/// Lists the local replicas, and recovers the selected ones.
pub fn run(
    arguments: &RecoverArguments,
    context: &Context,
    config: &Config,
) -> Result<(), CliError> {
    let patient = RecoverySession::open(config, context)?;
    let chosen = patient.choose(arguments)?;
    if chosen.is_empty() {
        patient.show();
        return Ok(());
    }
    if !arguments.yes_lose_mail {
        if context.output.is_json() {
            let text = "--json disables the confirmation prompt: pass --yes-lose-mail";
            return Err(CliError::Usage(text.to_owned()));
        }
        patient.show();
        context.output.raw(&patient.warning(&chosen));
        ask("Type the name of this node", &patient.name)?;
        ask(&format!("Type \u{201c}{SENTENCE}\u{201d}"), SENTENCE)?;
    }
    let shards: Vec<ShardId> = chosen.iter().map(|copy| copy.shard).collect();
    patient.bring_back(&shards, config)
}

impl<'c> RecoverySession<'c> {
    fn open(config: &Config, context: &'c Context) -> Result<RecoverySession<'c>, CliError> {
        let recovery = QuorumRecovery::open(&config.store_dir()).map_err(refused)?;
        let path = config.cluster_dir().join("nodes");
        let book = MemberList::open(path, recovery.node_id()).map_err(refused)?;
        let copies = recovery.replicas().map_err(refused)?;
        Ok(RecoverySession { context, name: config.cluster.name.clone(), recovery, book, copies })
    }

    fn choose(&self, arguments: &RecoverArguments) -> Result<Vec<&ReplicaReport>, CliError> {
        let asked: BTreeSet<ShardId> = arguments.shards.iter().copied().map(ShardId).collect();
        if self.book.is_old_copy() && !asked.is_empty() {
            let text = "this data directory is an old copy, so its other replicas cannot rejoin: \
                        recover on a newer node, or pass --all";
            return Err(CliError::Refused(text.to_owned()));
        }
        for shard in &asked {
            let Some(copy) = self.copies.iter().find(|copy| copy.shard == *shard) else {
                let text = format!("this machine has no replica of shard {shard}");
                return Err(CliError::Refused(text));
            };
            if self.is_alone(copy) {
                let text = format!(
                    "shard {shard} already has a quorum on this node alone: start the server"
                );
                return Err(CliError::Refused(text));
            }
            if !copy.has_content() {
                let text = format!(
                    "the replica of shard {shard} is empty: it has not received its initial data"
                );
                return Err(CliError::Refused(text));
            }
        }
        let wanted = self.copies.iter().filter(|copy| match arguments.all {
            true => copy.has_content() && !self.is_alone(copy),
            false => asked.contains(&copy.shard),
        });
        wanted.map(|copy| self.check_damage(copy, arguments).map(|()| copy)).collect()
    }

    /// Refuses a damaged source, because a recovery discards all other replicas, intact ones too.
    fn check_damage(
        &self,
        copy: &ReplicaReport,
        arguments: &RecoverArguments,
    ) -> Result<(), CliError> {
        let Some(cause) = &copy.table_damage else {
            return Ok(());
        };
        let last_resort = match (copy.has_tables, arguments.accept_damage) {
            (true, true) => return Ok(()),
            (true, false) => "restore a backup, or pass --accept-damage",
            (false, _) => "restore a backup",
        };
        let mut others = self.others(copy);
        if others.is_empty() {
            others.push("another node".to_owned());
        }
        Err(CliError::Refused(format!(
            "the replica of shard {} is damaged ({cause}), so nothing was changed. Run `mailrook \
             cluster recover` on {} to find an intact one. If that node and a majority of the \
             replicas can run, start them: the shard then repairs itself. If no replica is intact, \
             {last_resort}",
            copy.shard,
            others.join(", "),
        )))
    }

    fn is_alone(&self, copy: &ReplicaReport) -> bool {
        !self.book.is_old_copy() && copy.voters.iter().eq([&self.recovery.node_id()])
    }

    fn name_of(&self, node: NodeId) -> String {
        self.book.name(node).unwrap_or_else(|| node.to_string())
    }

    fn others(&self, copy: &ReplicaReport) -> Vec<String> {
        let all = copy.voters.iter().chain(&copy.learners);
        let others = all.filter(|node| **node != self.recovery.node_id());
        others.map(|node| self.name_of(*node)).collect()
    }

    fn show(&self) {
        let report = |copy: &ReplicaReport| {
            json!({
                "shard": copy.shard.0,
                "entry": copy.last_index,
                "term": copy.last_term,
                "log_time": time(copy),
                "others": self.others(copy),
                "table_damage": copy.table_damage,
                "damaged_chunks": copy.damaged_chunks,
            })
        };
        let copies: Vec<Value> = self.copies.iter().map(report).collect();
        let cluster = format!("{:032x}", self.recovery.cluster_id());
        let reply = json!({ "cluster": cluster, "node": self.name, "replicas": copies });
        self.context.output.print(&reply, || {
            let row = |copy: &ReplicaReport| {
                vec![
                    shard_name(copy.shard),
                    copy.last_term.to_string(),
                    copy.last_index.to_string(),
                    time(copy),
                    damage(copy),
                    self.others(copy).join(", "),
                ]
            };
            let rows: Vec<_> = self.copies.iter().map(row).collect();
            let heads = ["SHARD", "TERM", "ENTRY", "AS OF", "DAMAGE", "OTHER REPLICAS ON"];
            let table = table(&heads, &rows, "This machine has no replicas.");
            format!("Replicas on {} of cluster {cluster}:\n\n{table}", self.name)
        });
    }

    /// Warning that lists the mail that may be missing, and the conditions for a recovery.
    fn warning(&self, chosen: &[&ReplicaReport]) -> String {
        let mut text =
            "\nRecovery uses only the replicas on this machine. The following data may be lost:\n"
                .to_owned();
        let mut away = BTreeSet::new();
        for copy in chosen {
            let others = self.others(copy);
            text += &format!(
                "  {}: everything that {} acknowledged after {} (entry {} of term {})\n",
                match copy.shard {
                    ShardId::META =>
                        "the directory (domains, accounts, passwords, placement)".to_owned(),
                    shard => format!("shard {shard}"),
                },
                others.join(", "),
                time(copy),
                copy.last_index,
                copy.last_term,
            );
            away.extend(others);
        }
        let away: Vec<String> = away.into_iter().collect();
        text += &format!(
            "The lost data cannot be listed. Stop {} now. Start this node before any other: the \
             old replicas\nof these shards are then quarantined.\n\n",
            away.join(", ")
        );
        text
    }

    fn bring_back(self, shards: &[ShardId], config: &Config) -> Result<(), CliError> {
        let recovered = Vec::from_iter(self.copies.iter().filter(|of| shards.contains(&of.shard)));
        let advice = RecoveryAdvice::find(&recovered, self.context);
        let abandoned = advice.as_ref().map(|advice| advice.abandoned(&recovered));
        let node = self.recovery.node_id();
        self.recovery.close();
        let files = recovery_files(config);
        files
            .recover_alone(node, &recovered, self.book.is_old_copy(), abandoned)
            .map_err(refused)?;
        let (output, name) = (self.context.output, self.name);
        let start = self.context.start_command(config);
        let numbers: Vec<u32> = shards.iter().map(|shard| shard.0).collect();
        let next = if config.cluster.secret_file.is_some() {
            "Then start the lost nodes with empty data directories: they rejoin by the cluster \
             secret.\nOnly for a node that will not return: mailrook node replace NAME"
        } else {
            "Then, for each lost node: mailrook node replace NAME"
        };
        output.print(&json!({ "recovered": numbers, "backup": advice }), || {
            let shards: Vec<String> = shards.iter().copied().map(shard_name).collect();
            format!(
                "{name} now holds the only replica of: {}. Start it before any other node: \
                 {start}\n{next}{}",
                shards.join(", "),
                advice.as_ref().map(RecoveryAdvice::text).unwrap_or_default()
            )
        });
        Ok(())
    }
}

fn damage(copy: &ReplicaReport) -> String {
    match (&copy.table_damage, copy.damaged_chunks) {
        _ if !copy.has_tables => "unusable".to_owned(),
        (Some(_), _) => "tables".to_owned(),
        (None, 0) => "none found".to_owned(),
        (None, chunks) => format!("bodies ({chunks})"),
    }
}

fn time(copy: &ReplicaReport) -> String {
    match copy.log_time_ms {
        0 => "the beginning".to_owned(),
        ms => Timestamp(ms).rfc3339(),
    }
}

/// Prompts, and fails unless the user types exactly `wanted`.
fn ask(question: &str, wanted: &str) -> Result<(), CliError> {
    // Ignore errors: if the prompt cannot be printed, no answer will come either.
    let _ = io::Write::write_fmt(&mut io::stderr(), format_args!("{question}: "));
    let mut answer = String::new();
    // Read only one line: the remaining input answers the next prompt.
    let read = (&mut io::stdin().lock()).take(256).read_line(&mut answer);
    read.map_err(refused)?;
    if answer.trim() == wanted {
        Ok(())
    } else {
        Err(CliError::Refused("the confirmation did not match, so nothing was changed".to_owned()))
    }
}
