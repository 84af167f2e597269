//! The commands that ask a running server: one file for each group of them.
//!
//! *Architecture Invariant:* this crate knows no store and no server, only what they can be asked over a socket, and the
//! configuration that says where that is.

mod account;
mod alias;
mod app_password;
mod backup;
mod bayes;
mod catch_up;
mod certificate;
mod cluster;
mod confirm;
mod dependents;
mod dkim;
mod doctor;
mod domain;
mod erasure;
mod lockout;
mod mailbox;
mod message_files;
mod move_progress;
mod moves;
mod new_address;
mod output;
mod password;
mod queue;
mod random_password;
mod server;
mod session;
mod status;
mod vip;

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    sync::OnceLock,
};

use clap::Subcommand;
use mailrook_admin_api::{AdminClient, AdminClientError, AdminReply, AdminRequest};
use mailrook_config::{AdminSocketConfig, Config, ConfigError, DEFAULT_PATH};
use thiserror::Error;

pub use backup::{BackupCommand, run_backup};
pub use cluster::{ClusterCommand, NodeCommand, run_cluster, run_node};
pub use doctor::troubles_text;
pub use domain::all as list_domains;
pub use output::{Output, counted, human_bytes, one_line, shard_name, table};
pub use random_password::generate as generate_password;

/// Commands that a running server carries out.
#[derive(Debug, Subcommand)]
pub enum ServerCommand {
    /// Domains that mail is taken for
    #[command(subcommand)]
    Domain(domain::Command),
    /// Keys that sign a domain's mail (DKIM)
    #[command(subcommand)]
    Dkim(dkim::Command),
    /// Certificates ordered by ACME
    #[command(subcommand)]
    Certificate(certificate::Command),
    /// Accounts and their passwords
    #[command(subcommand)]
    Account(account::Command),
    /// Addresses that lead to others
    #[command(subcommand)]
    Alias(alias::Command),
    /// Mailboxes of accounts
    #[command(subcommand)]
    Mailbox(mailbox::Command),
    /// Training data of the junk filter
    #[command(subcommand)]
    Bayes(bayes::Command),
    /// Even out what the shards hold
    #[command(
        after_help = "Examples:\n  mailrook rebalance --dry-run\n  mailrook rebalance --rate 20MB\n\nWhat it asks for are moves: `mailrook mailbox move list|pause|cancel` are for them, too."
    )]
    Rebalance(moves::RebalanceArguments),
    /// Sessions: who is connected
    #[command(subcommand)]
    Session(session::Command),
    /// The queue: mail under way to other systems
    #[command(subcommand)]
    Queue(queue::Command),
    /// Show how the server fares
    #[command(
        after_help = "Examples:\n  mailrook status\n  mailrook status --watch\n  mailrook status --json\n  mailrook status --ready > /dev/null"
    )]
    Status(status::StatusArguments),
    /// Addresses that move to a node that is ready
    #[command(subcommand)]
    Vip(vip::Command),
    /// Look whether all is right: DNS, certificate, ports, block lists, the server itself
    #[command(
        after_help = "Examples:\n  mailrook doctor\n  mailrook doctor example.org\n  mailrook doctor --try-out mx.example.net\n  mailrook doctor --json\n\nSays what to do for each finding, the worst first. Without the server it sees less, and still the DNS and the certificate.\n\nExit status: 0 all is well, 1 something is to be mended, 3 something could not be looked at."
    )]
    Doctor(doctor::DoctorArguments),
    /// Read certificates and settings again, without dropping a session
    #[command(
        after_help = "Example:\n  mailrook reload\n\nSays which changed settings need a restart."
    )]
    Reload,
    /// Erase deleted mail from the disks of all nodes now
    #[command(
        after_help = "Example:\n  mailrook erase-deleted\n\nRewrites the files that hold deleted mail, one node after the other, at store.gc_rate. That may take hours. No mail is\ndeleted by it, and backups are not changed. Exits with 1 if deleted mail may be left, and says where and why."
    )]
    EraseDeleted {
        /// Do not wait five minutes for mail that was just deleted, and leave it out
        #[arg(long)]
        no_wait: bool,
    },
    /// Stop the server gracefully
    #[command(after_help = "Example:\n  mailrook stop")]
    Stop,
}

/// Runs the command.
///
/// # Errors
/// Why it did not do what it was asked for.
pub fn run(command: ServerCommand, context: &Context) -> Result<(), CliError> {
    match command {
        ServerCommand::Domain(command) => domain::run(command, context),
        ServerCommand::Dkim(command) => dkim::run(command, context),
        ServerCommand::Certificate(command) => certificate::run(command, context),
        ServerCommand::Account(command) => account::run(command, context),
        ServerCommand::Alias(command) => alias::run(command, context),
        ServerCommand::Mailbox(command) => mailbox::run(command, context),
        ServerCommand::Bayes(command) => bayes::run(command, context),
        ServerCommand::Rebalance(arguments) => moves::rebalance(&arguments, context),
        ServerCommand::Session(command) => session::run(command, context),
        ServerCommand::Queue(command) => queue::run(command, context),
        ServerCommand::Status(arguments) => status::run(&arguments, context),
        ServerCommand::Vip(command) => vip::run(command, context),
        ServerCommand::Doctor(arguments) => doctor::run(&arguments, context),
        ServerCommand::Reload => server::reload(context),
        ServerCommand::EraseDeleted { no_wait } => erasure::run(no_wait, context),
        ServerCommand::Stop => server::stop(context),
    }
}

/// Failure of a command.
#[derive(Debug, Error)]
pub enum CliError {
    /// It cannot be.
    #[error("{0}")]
    Refused(String),
    /// It was asked for in a wrong way.
    #[error("{0}")]
    Usage(String),
    /// Nobody is there to do it.
    #[error("{0}")]
    Unreachable(String),
    /// Whoever waited does not want to any more; what was asked for goes on.
    #[error("{0}")]
    Interrupted(String),
}

impl CliError {
    /// The exit status that says so.
    pub fn code(&self) -> ExitCode {
        ExitCode::from(match self {
            CliError::Refused(_) => 1,
            CliError::Usage(_) => 2,
            CliError::Unreachable(_) => 3,
            // What a shell says of a program that Ctrl-C has ended.
            CliError::Interrupted(_) => 130,
        })
    }
}

impl From<AdminClientError> for CliError {
    fn from(error: AdminClientError) -> CliError {
        let text = error.to_string();
        match error {
            AdminClientError::Refused(_) => CliError::Refused(text),
            AdminClientError::Unreachable { .. } | AdminClientError::Unavailable(_) => {
                CliError::Unreachable(text)
            }
        }
    }
}

impl From<ConfigError> for CliError {
    fn from(error: ConfigError) -> CliError {
        match &error {
            ConfigError::Read { path, .. } => CliError::Usage(format!(
                "{error}\nName the file with --config FILE or MAILROOK_CONFIG; {} is what is taken otherwise.",
                if path == Path::new(DEFAULT_PATH) {
                    "this"
                } else {
                    DEFAULT_PATH
                }
            )),
            ConfigError::Invalid(_) => CliError::Refused(error.to_string()),
        }
    }
}

/// Connection and output of commands that ask a server.
pub struct Context {
    /// The configuration file.
    config: PathBuf,
    /// Socket of the server, once it was looked for.
    socket: OnceLock<PathBuf>,
    /// Destination of results.
    pub output: Output,
}

impl Context {
    /// For the server that the configuration file is of.
    pub fn new(config: PathBuf, output: Output) -> Context {
        Context {
            config,
            socket: OnceLock::new(),
            output,
        }
    }

    /// The configuration file.
    pub fn config_path(&self) -> &Path {
        &self.config
    }

    /// The configuration, checked.
    pub fn config(&self) -> Result<Config, CliError> {
        Ok(Config::load(&self.config)?)
    }

    /// Finds the server's socket. A mistake elsewhere in the configuration keeps nobody from a server that runs.
    fn socket(&self) -> Result<&Path, CliError> {
        if let Some(known) = self.socket.get() {
            return Ok(known);
        }
        let found = AdminSocketConfig::find(&self.config)?;
        if let Some(problems) = found.problems {
            self.output.warn(&format!(
                "a server would not start with this configuration; one that runs goes on with what it has read:\n{problems}"
            ));
        }
        Ok(self.socket.get_or_init(|| found.path))
    }

    /// Asks the running server.
    pub fn ask(&self, request: &AdminRequest) -> Result<AdminReply, CliError> {
        self.ask_all(|client| async move { Ok(client.call(request).await?) })
    }

    /// Asks the running server several things, one after the other.
    pub fn ask_all<T, F>(&self, conversation: impl FnOnce(AdminClient) -> F) -> Result<T, CliError>
    where
        F: Future<Output = Result<T, CliError>>,
    {
        let client = AdminClient::new(self.socket()?);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = runtime.map_err(|error| CliError::Refused(error.to_string()))?;
        runtime.block_on(conversation(client))
    }
}

/// The server answered something else than what was asked for.
fn unexpected_reply(reply: &AdminReply) -> CliError {
    CliError::Refused(format!(
        "the server's answer does not fit the question: {reply:?}"
    ))
}
