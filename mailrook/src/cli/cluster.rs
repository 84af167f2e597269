//! `mailrook cluster …` and `mailrook node …`: the commands that need no running server. The others
//! are in [`mailrook_admin_cli`].

use std::io::{self, BufRead, Read};

use clap::Subcommand;
use mailrook_admin_cli::{self as admin_cli, CliError, Context};
use mailrook_cluster::Node;
use mailrook_config::Config;
use mailrook_control::{FEATURE_LEVELS, JoinClusterError, NodeCredentialFiles, join_cluster};
use mailrook_transport::JoinToken;
use mailrook_types::NodeRole;
use serde_json::json;
use zeroize::Zeroizing;

use super::recover::{self, RecoverArguments};
use crate::{
    privileges::{self, UnixIdentity},
    server::{cluster_dir, member, store_dir},
};

/// Commands for the whole cluster.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Make a new cluster, with this machine as its first node
    #[command(
        after_help = "Example:\n  mailrook cluster init\n  mailrook serve\n\nTo be said once, on one machine; further ones say `mailrook node join`. The data directory must be new."
    )]
    Init,
    /// Commands that a running server carries out.
    #[command(flatten)]
    Running(admin_cli::ClusterCommand),
    /// Bring shards back that lost most of their copies for good, from this machine's copy alone
    #[command(
        after_help = "Examples:\n  mailrook cluster recover                         what this machine has; changes nothing\n  mailrook cluster recover --shards 3,5\n  mailrook cluster recover --all\n\nThe last resort, when most nodes of a shard are lost with their disks. THIS MAY LOSE MAIL: what was acknowledged after\nthis copy's last entry is gone, and nobody can say what it was.\n\n1. Stop the server here, and on every other machine that has copies. Lost ones must not come back meanwhile.\n2. Run it without arguments on each machine that is left, and choose the one whose copy goes furthest: the highest term,\n   and within it the highest entry. Recover a shard on one machine only.\n3. Run it there for the shards that lack a quorum, then start the server here first, and then the others: what they hold\n   of these shards is put aside (quarantine/ in the data directory) and they are filled anew.\n4. `mailrook node replace NAME` for each node that is lost; let new ones join.\n\nLimits: it works on a stopped server alone. Two machines that come back together, without this one, still have a\nmajority of three among themselves and would serve what is old until they reach it: start this one first.\nUIDs and MODSEQs that may have been given in what is lost are left out: the next ones are far above them."
    )]
    Recover(RecoverArguments),
}

/// Commands for the cluster's nodes.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Have this machine join a cluster
    #[command(
        after_help = "Examples:\n  mailrook node join -\n  mailrook node join mrj1.…\n\nThe data directory must be new. A member prints the token: `mailrook node token`. With - it is read from standard input,\nand does not show in the list of processes. Then start the server. Ends with 3 if no member can be reached.\nA machine whose roles in the configuration leave out \"store\" joins without one: it serves clients, and gets no copies."
    )]
    Join {
        /// Token that a member printed; - reads it from standard input
        token: String,
    },
    /// Commands that a running server carries out.
    #[command(flatten)]
    Running(admin_cli::NodeCommand),
}

/// Runs a cluster command.
pub fn run_cluster(command: ClusterCommand, context: &Context) -> Result<(), CliError> {
    match command {
        ClusterCommand::Init => init(context),
        ClusterCommand::Running(command) => admin_cli::run_cluster(command, context),
        ClusterCommand::Recover(arguments) => recover::run(&arguments, context),
    }
}

/// Runs a node command.
pub fn run_node(command: NodeCommand, context: &Context) -> Result<(), CliError> {
    match command {
        NodeCommand::Join { token } => join_as_node(context, &token),
        NodeCommand::Running(command) => admin_cli::run_node(command, context),
    }
}

/// Reads the configuration for a cluster member, and makes the data directory for the server's
/// user.
pub(super) fn prepare(context: &Context) -> Result<Config, CliError> {
    let config = context.config()?;
    if config.cluster.listen.is_empty() {
        let text = format!(
            "the configuration has no [cluster] listen: say where the other nodes reach this one, as in\n\n[cluster]\n\
             listen = [\"10.0.0.1:7424\"]\nname = \"{}\"",
            config.cluster.name
        );
        return Err(CliError::Refused(text));
    }
    prepare_data_dir(&config)?;
    Ok(config)
}

/// Makes the data directory for the server's user, and becomes that user.
pub(super) fn prepare_data_dir(config: &Config) -> Result<(), CliError> {
    let identity = UnixIdentity::find(config.user.as_deref()).map_err(CliError::Refused)?;
    let at_fault = |error| {
        CliError::Refused(format!(
            "cannot make the data directory {}: {error}",
            config.data_dir.display()
        ))
    };
    privileges::make_data_dir(&config.data_dir, identity.as_ref()).map_err(at_fault)?;
    if let Some(identity) = identity {
        identity.assume().map_err(CliError::Refused)?;
    }
    privileges::check_data_dir(&config.data_dir).map_err(CliError::Refused)?;
    privileges::make_data_dir(&store_dir(config), None).map_err(at_fault)
}

fn init(context: &Context) -> Result<(), CliError> {
    let config = prepare(context)?;
    if !config.has_role(NodeRole::Store) {
        let text = "roles leaves \"store\" out: a cluster begins with a node that has copies. Say it there, and have this one \
                    join: `mailrook node join`";
        return Err(CliError::Refused(text.to_owned()));
    }
    let shards = u32::try_from(config.store.shards).unwrap_or(u32::MAX);
    let refused = |error: &dyn std::fmt::Display| CliError::Refused(error.to_string());
    let (cluster, node) =
        Node::create_first_node(&store_dir(&config), shards).map_err(|error| refused(&error))?;
    NodeCredentialFiles::in_folder(cluster_dir(&config))
        .create_with_new_ca(cluster, node)
        .map_err(|error| refused(&error))?;
    let reply = json!({ "cluster": format!("{cluster:032x}"), "node": node.0 });
    context.output.print(&reply, || {
        format!(
            "A new cluster is made; {} is its first node. Start it: mailrook serve\nThen let others join: mailrook node token",
            config.cluster.name
        )
    });
    Ok(())
}

/// Longest token line. A token has some hundred bytes.
const TOKEN_LINE_BYTES_MAX: u64 = 4096;

/// Reads the token from standard input: every user of the machine can read a command's arguments.
fn typed_token() -> Result<Zeroizing<String>, CliError> {
    let mut line = Zeroizing::new(String::new());
    let read = (&mut io::stdin().lock())
        .take(TOKEN_LINE_BYTES_MAX)
        .read_line(&mut line);
    read.map_err(|error| CliError::Usage(format!("cannot read the token: {error}")))?;
    Ok(line)
}

/// Parses the token from the arguments, or from standard input if the argument is `-`.
pub fn read_token(argument: &str) -> Result<JoinToken, CliError> {
    let token = match argument {
        "-" => typed_token()?,
        given => Zeroizing::new(given.to_owned()),
    };
    JoinToken::parse(token.trim()).map_err(|error| CliError::Usage(error.to_string()))
}

fn join_as_node(context: &Context, token: &str) -> Result<(), CliError> {
    let token = read_token(token)?;
    let config = prepare(context)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| CliError::Refused(error.to_string()))?;
    let (store, folder) = (store_dir(&config), cluster_dir(&config));
    let member = member(&config, FEATURE_LEVELS);
    let joining = join_cluster(&token, &config.cluster.seeds, &member, &store, &folder);
    let (node, joined) = runtime.block_on(joining).map_err(|error| match error {
        JoinClusterError::Unreachable(cause) => CliError::Unreachable(cause),
        other => CliError::Refused(other.to_string()),
    })?;
    let reply = json!({ "cluster": format!("{:032x}", joined.cluster), "node": node.0 });
    context.output.print(&reply, || {
        format!(
            "{} is a node of the cluster now, beside {}. Start it: mailrook serve",
            config.cluster.name,
            joined
                .nodes
                .iter()
                .filter(|node| node.is_member())
                .count()
                .saturating_sub(1)
        )
    });
    Ok(())
}
