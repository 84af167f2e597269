//! `mailrook cluster …` and `mailrook node …`: the commands that need no running server. Those that
//! need one are in [`mailrook_admin_cli`].

use clap::Subcommand;
use mailrook_admin_cli::{self as admin_cli, CliError, Context};
use mailrook_config::Config;
use mailrook_control::FEATURE_LEVELS;
use mailrook_formation::{FormationError, SetupOutcome};
use mailrook_net::privileges::{self as privileges, UnixIdentity};
use mailrook_setup::read_token;
use serde_json::json;

use super::cluster_secret::{self, SecretArguments};
use crate::server::node_setup;

/// Commands for the whole cluster.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Create a new cluster with this machine as its first node
    #[command(
        after_help = "Example:\n  mailrook cluster init\n  mailrook serve\n\nRun this once, on one machine; \
         run `mailrook node join` on the others. The data directory must be new.\nRefuses while an \
         address in cluster.seeds or cluster.founders belongs to a cluster."
    )]
    Init {
        /// Succeed without a change if the data directory already belongs to a cluster
        #[arg(long)]
        if_missing: bool,
    },
    /// Generate the secret with which nodes found and join a cluster, unless it exists
    #[command(
        after_help = "Examples:\n  mailrook cluster secret\n  mailrook cluster secret --renew\n\nCopy the \
         file to all nodes. Renew it after removing a node or rotating the CA, which revoke it."
    )]
    Secret(SecretArguments),
    /// Commands handled by a running server.
    #[command(flatten)]
    Running(admin_cli::ClusterCommand),
}

/// Commands for the cluster's nodes.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Add this machine to an existing cluster
    #[command(
        after_help = "Examples:\n  mailrook node join -\n  mailrook node join mrj1.…\n\nRun `mailrook node \
         token` on a cluster member to get the token. With -, the token is read from standard \
         input and does\nnot appear in the process list. The data directory must be new. Start \
         the server after joining.\nExits with status 3 if no member is reachable.\nA node \
         without \"store\" in its configured roles joins as a front end: it serves clients and \
         holds no replicas."
    )]
    Join {
        /// Join token from `mailrook node token`; - reads it from standard input
        token: String,
        /// Succeed without a change if this machine already belongs to the token's cluster
        #[arg(long)]
        if_missing: bool,
    },
    /// Commands handled by a running server.
    #[command(flatten)]
    Running(admin_cli::NodeCommand),
}

/// Runs a cluster command.
pub fn run_cluster(command: ClusterCommand, context: &Context) -> Result<(), CliError> {
    match command {
        ClusterCommand::Init { if_missing } => init(context, if_missing),
        ClusterCommand::Secret(arguments) => cluster_secret::run(arguments, context),
        ClusterCommand::Running(command) => admin_cli::run_cluster(command, context),
    }
}

/// Runs a node command.
pub fn run_node(command: NodeCommand, context: &Context) -> Result<(), CliError> {
    match command {
        NodeCommand::Join { token, if_missing } => join_as_node(context, &token, if_missing),
        NodeCommand::Running(command) => admin_cli::run_node(command, context),
    }
}

/// Reads the configuration of a cluster member, and creates the data directory for the server's
/// user.
fn prepare(context: &Context) -> Result<Config, CliError> {
    let config = context.config()?;
    if config.cluster.listen.is_empty() {
        let text = format!(
            "[cluster] listen is not configured: set the address that other nodes connect to, for \
             example\n\n[cluster]\nlisten = [\"10.0.0.1:7424\"]\nname = \"{}\"",
            config.cluster.name
        );
        return Err(CliError::Refused(text));
    }
    prepare_data_dir(&config)?;
    Ok(config)
}

/// Like [`prepare_data_dir`]. If only the service manager names the server's user, switches to the
/// owner of the data that is there.
pub(super) fn enter_data_dir(config: &Config) -> Result<(), CliError> {
    let has_data = config.data_dir.read_dir().is_ok_and(|mut entries| entries.next().is_some());
    if config.user.is_some() || !has_data {
        return prepare_data_dir(config);
    }
    let owner = UnixIdentity::owner(&config.data_dir).filter(|_| privileges::is_root());
    owner.map_or(Ok(()), |owner| owner.assume().map_err(CliError::Refused))
}

/// Creates the data directory for the server's user, and switches to that user.
pub(super) fn prepare_data_dir(config: &Config) -> Result<(), CliError> {
    let identity = UnixIdentity::find(config.user.as_deref()).map_err(CliError::Refused)?;
    let at_fault = |error| {
        CliError::Refused(format!(
            "cannot create the data directory {}: {error}",
            config.data_dir.display()
        ))
    };
    privileges::make_data_dir(&config.data_dir, identity.as_ref()).map_err(at_fault)?;
    if let Some(identity) = identity {
        identity.assume().map_err(CliError::Refused)?;
    }
    privileges::check_data_dir(&config.data_dir).map_err(CliError::Refused)?;
    privileges::make_data_dir(&config.store_dir(), None).map_err(at_fault)
}

fn init(context: &Context, if_missing: bool) -> Result<(), CliError> {
    let config = prepare(context)?;
    let outcome = run_setup(node_setup(&config, FEATURE_LEVELS).init(if_missing))?;
    let done = format!(
        "Created a new cluster with {} as its first node. Start it: {}\nTo add more nodes: \
         mailrook node token",
        config.cluster.name,
        context.start_command(&config)
    );
    print_outcome(context, outcome, &done);
    Ok(())
}

fn join_as_node(context: &Context, token: &str, if_missing: bool) -> Result<(), CliError> {
    let token = read_token(token)?;
    let config = prepare(context)?;
    let outcome = run_setup(node_setup(&config, FEATURE_LEVELS).join(&token, if_missing))?;
    let done = format!(
        "{} has joined the cluster. Start it: {}",
        config.cluster.name,
        context.start_command(&config)
    );
    print_outcome(context, outcome, &done);
    Ok(())
}

fn run_setup(
    setup: impl Future<Output = Result<SetupOutcome, FormationError>>,
) -> Result<SetupOutcome, CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| CliError::Refused(error.to_string()))?;
    runtime.block_on(setup).map_err(|error| match error {
        FormationError::Unreachable(cause) => CliError::Unreachable(cause),
        other => CliError::Refused(other.to_string()),
    })
}

fn print_outcome(context: &Context, outcome: SetupOutcome, done: &str) {
    let cluster = format!("{:032x}", outcome.cluster);
    let reply = json!({ "cluster": cluster, "node": outcome.node.0, "changed": outcome.changed });
    context.output.print(&reply, || match outcome.changed {
        true => done.to_owned(),
        false => format!("This machine already belongs to cluster {cluster}; nothing was changed."),
    });
}
