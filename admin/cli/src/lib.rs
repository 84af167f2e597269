//! CLI commands that talk to a running server, one module per command group.
//!
//! *Architecture Invariant:* this crate does not depend on the store or the server. It knows only
//! the admin API, and the configuration or URL that locates the server.

mod account;
mod account_import;
mod account_list;
mod account_sync;
mod administrator;
mod alias;
mod app_password;
mod apply;
mod audit;
mod autoexpunge;
mod backend;
mod backup;
mod bayes;
mod catch_up;
mod certificate;
mod cluster;
mod cold;
pub mod confirm;
mod delegation;
pub mod deleted_mail;
mod delimiter;
mod dependents;
mod dkim;
mod dkim_import;
mod doctor;
mod domain;
mod domain_alias;
mod domain_hosting;
mod erasure;
mod forward;
mod if_missing;
mod journal;
mod json_names;
mod legal_hold;
mod lockout;
mod mailbox;
mod memory;
pub mod message;
mod message_files;
mod migrate;
mod move_progress;
mod moves;
mod names;
mod namespace;
mod offboard;
mod output;
mod pair;
mod password;
pub mod point_in_time;
mod queue;
mod quota;
mod random_password;
mod remote;
mod report;
mod report_import;
mod rolling_update;
mod rule;
mod scope;
mod sending;
mod server;
mod session;
mod settings;
mod share;
mod sieve;
mod sieve_test;
mod sso;
mod status;
pub mod syntax;
pub mod systemd;
mod trace;
mod vacation;
mod vip;

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    sync::OnceLock,
};

use clap::Subcommand;
use mailrook_admin_api::{
    AdminCall, AdminClient, AdminClientError, AdminReply, AdminRequest, ConsoleSession, Pages,
    new_address,
};
use mailrook_config::{AdminSocketConfig, Config, ConfigError, DEFAULT_PATH};
use mailrook_types::UnexpectedReply;
use thiserror::Error;

#[doc(hidden)]
pub use apply::check_site_file;
pub use backup::{BackupCommand, public_key as backup_public_key, run_backup};
pub use cluster::{ClusterCommand, NodeCommand, run_cluster, run_node};
pub use doctor::troubles_text;
pub use domain::all as list_domains;
pub use message_files::ambiguous_from_parser;
pub use output::{Output, counted, human_bytes, one_line, shard_name, table};
pub use random_password::generate as generate_password;
pub use remote::RemoteArguments;
pub use settings::{Consent, EffectiveConfig, SettingsCommand, annotate_origins, run_settings};

/// Commands that need a running server.
#[derive(Debug, Subcommand)]
pub enum ServerCommand {
    /// Manage local domains, their DKIM keys and their reports
    #[command(subcommand)]
    Domain(domain::Command),
    /// Make domains, accounts, aliases, quotas and access rules match a TOML file
    #[command(
        after_help = "Examples:\n  mailrook apply site.toml --dry-run\n  mailrook apply site.toml --wait 5m \
         --json\n\nAnything that the file does not declare is left alone, and no password is replaced.\n\
         docs/guides/accounts/apply.md describes the file."
    )]
    Apply(apply::Arguments),
    /// Manage ACME certificates
    #[command(subcommand)]
    Certificate(certificate::Command),
    /// Manage accounts and passwords
    #[command(subcommand)]
    Account(account::Command),
    /// Show and set the quotas of accounts, domains and the site
    #[command(subcommand)]
    Quota(quota::Command),
    /// Delete old mail from Trash and Junk automatically
    #[command(subcommand)]
    Autoexpunge(autoexpunge::Command),
    /// Manage aliases
    #[command(subcommand)]
    Alias(alias::Command),
    /// Reject, allow, hold or discard mail by sender, client, recipient or header
    #[command(subcommand)]
    Rule(rule::Command),
    /// List, locate and configure an account's mailboxes
    #[command(subcommand)]
    Mailbox(mailbox::Command),
    /// Share accounts and mailboxes with other users
    #[command(subcommand)]
    Share(share::Command),
    /// Manage other mail servers that hold the mail of some users
    #[command(subcommand)]
    Backend(backend::Command),
    /// Migrate accounts from another mail server
    #[command(subcommand)]
    Migrate(migrate::Command),
    /// Show the cold tier, or bring its attachments back
    #[command(subcommand)]
    Cold(cold::Command),
    /// Manage Sieve scripts, which filter incoming mail
    #[command(subcommand)]
    Sieve(sieve::Command),
    /// Train and inspect the Bayesian spam filter
    #[command(subcommand)]
    Bayes(bayes::Command),
    /// List, inspect and close client sessions
    #[command(subcommand)]
    Session(session::Command),
    /// Send copies of all mail to an archive
    #[command(subcommand)]
    Journal(journal::Command),
    /// Preserve the deleted mail of an account or a domain
    #[command(subcommand)]
    LegalHold(legal_hold::Command),
    /// Set the prefixes and the separator of mailbox names in IMAP and Sieve
    #[command(subcommand)]
    Namespace(namespace::Command),
    /// Manage the outbound mail queue, and holds on mail
    #[command(subcommand)]
    Queue(queue::Command),
    /// Limit or relay the outbound mail of senders
    #[command(subcommand)]
    Sending(sending::Command),
    /// Show what happened to messages, on all nodes
    #[command(
        after_help = "Examples:\n  mailrook trace alice@example.org --since 2h\n  mailrook trace supplier.example\n  \
         mailrook trace '<1234@supplier.example>' --json\n  mailrook trace 5kx0c2m9rt.1\n  mailrook trace retention 14d"
    )]
    Trace(trace::Arguments),
    /// Manage administrators, their roles, and API tokens
    #[command(subcommand)]
    Admin(administrator::Command),
    /// Show who changed what, and when
    #[command(
        after_help = "Examples:\n  mailrook audit\n  mailrook audit alice@example.org\n  mailrook audit 'account remove' --since 4w --json"
    )]
    Audit(audit::Arguments),
    /// Show server status
    #[command(
        after_help = "Examples:\n  mailrook status\n  mailrook status --watch\n  mailrook status --json\n  mailrook status --ready > /dev/null\n  mailrook status --safe-to-stop --wait 10m"
    )]
    Status(status::StatusArguments),
    /// Check DNS, certificates, ports, block lists and server health
    #[command(
        after_help = "Examples:\n  mailrook doctor\n  mailrook doctor example.org\n  mailrook doctor \
         --test-outbound mx.example.net\n  mailrook doctor --json\n\nLists findings by severity, \
         each with a suggested fix. If the server is not running, only DNS and the certificate \
         are\nchecked.\n\nExit status: 0 all is well, 1 problems were found, 3 a check could not \
         be completed."
    )]
    Doctor(doctor::DoctorArguments),
    /// Run the health check of keepalived and ucarp; `cluster vip config` configures them
    #[command(subcommand)]
    Vip(vip::HealthCommand),
    /// Reload certificates and configuration without dropping sessions
    #[command(
        after_help = "Example:\n  mailrook reload\n\nLists the changed settings that need a restart."
    )]
    Reload,
    /// Stop the server gracefully
    #[command(after_help = "Example:\n  mailrook stop")]
    Stop,
}

/// Runs the command.
///
/// # Errors
/// Returns the reason why the command failed.
pub fn run(command: ServerCommand, context: &Context) -> Result<(), CliError> {
    match command {
        ServerCommand::Domain(command) => domain::run(command, context),
        ServerCommand::Apply(arguments) => apply::run(&arguments, context),
        ServerCommand::Certificate(command) => certificate::run(command, context),
        ServerCommand::Account(command) => account::run(command, context),
        ServerCommand::Alias(command) => alias::run(command, context),
        ServerCommand::Rule(command) => rule::run(command, context),
        ServerCommand::Mailbox(command) => mailbox::run(command, context),
        ServerCommand::Share(command) => share::run(command, context),
        ServerCommand::Backend(command) => backend::run(command, context),
        ServerCommand::Migrate(command) => migrate::run(command, context),
        ServerCommand::Cold(command) => cold::run(command, context),
        ServerCommand::Sieve(command) => sieve::run(command, context),
        ServerCommand::Bayes(command) => bayes::run(command, context),
        ServerCommand::Session(command) => session::run(command, context),
        ServerCommand::Sending(command) => sending::run(command, context),
        ServerCommand::Journal(command) => journal::run(command, context),
        ServerCommand::LegalHold(command) => legal_hold::run(command, context),
        ServerCommand::Namespace(command) => namespace::run(command, context),
        ServerCommand::Queue(command) => queue::run(command, context),
        ServerCommand::Trace(arguments) => trace::run(arguments, context),
        ServerCommand::Admin(command) => administrator::run(command, context),
        ServerCommand::Audit(arguments) => audit::run(&arguments, context),
        ServerCommand::Status(arguments) => status::run(&arguments, context),
        ServerCommand::Doctor(arguments) => doctor::run(&arguments, context),
        ServerCommand::Quota(command) => quota::run(command, context),
        ServerCommand::Autoexpunge(command) => autoexpunge::run(command, context),
        ServerCommand::Vip(command) => vip::run(vip::Command::Health(command), context),
        ServerCommand::Reload => server::reload(context),
        ServerCommand::Stop => server::stop(context),
    }
}

/// Failure of a command.
#[derive(Debug, Error)]
pub enum CliError {
    /// The command was refused or failed.
    #[error("{0}")]
    Refused(String),
    /// The command line is invalid.
    #[error("{0}")]
    Usage(String),
    /// The server or the cluster is unavailable.
    #[error("{0}")]
    Unreachable(String),
    /// The user stopped waiting; the operation continues on the server.
    #[error("{0}")]
    Interrupted(String),
}

impl CliError {
    /// Returns the exit status for this error.
    pub fn code(&self) -> ExitCode {
        ExitCode::from(match self {
            CliError::Refused(_) => 1,
            CliError::Usage(_) => 2,
            CliError::Unreachable(_) => 3,
            // The status that shells report for a process killed by SIGINT.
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

impl From<UnexpectedReply> for CliError {
    fn from(error: UnexpectedReply) -> CliError {
        AdminClientError::from(error).into()
    }
}

impl From<ConfigError> for CliError {
    fn from(error: ConfigError) -> CliError {
        match &error {
            ConfigError::Read { path, error: cause }
                if cause.kind() != std::io::ErrorKind::InvalidData =>
            {
                CliError::Usage(format!(
                    "{error}\nSpecify the file with --config FILE or MAILROOK_CONFIG; {} is the default.",
                    if path == Path::new(DEFAULT_PATH) { "this" } else { DEFAULT_PATH }
                ))
            }
            _ => CliError::Refused(error.to_string()),
        }
    }
}

/// Server connection and output shared by all commands.
pub struct Context {
    /// Path of the configuration file.
    config: PathBuf,
    /// Options that select a remote server; `None` for the local server.
    remote: Option<RemoteArguments>,
    /// Client for the server, created on first use.
    client: OnceLock<AdminClient>,
    /// Destination of results.
    pub output: Output,
}

impl Context {
    /// Creates a context for the server whose configuration file is `config`.
    pub fn new(config: PathBuf, output: Output) -> Context {
        Context { config, remote: None, client: OnceLock::new(), output }
    }

    /// Directs all requests to a remote server, if the options or the environment select one.
    pub fn with_remote(mut self, arguments: RemoteArguments) -> Result<Context, CliError> {
        arguments.check()?;
        self.remote = arguments.is_remote().then_some(arguments);
        Ok(self)
    }

    /// True if the server is reached by its URL.
    pub fn is_remote(&self) -> bool {
        self.remote.is_some()
    }

    /// Fails if a remote server is selected.
    pub fn require_local(&self) -> Result<(), CliError> {
        match self.is_remote() {
            true => Err(remote::local_only()),
            false => Ok(()),
        }
    }

    /// Path of the configuration file.
    pub fn config_path(&self) -> &Path {
        &self.config
    }

    /// Loads and validates the configuration. Fails for a remote server, which the local file does
    /// not describe.
    pub fn config(&self) -> Result<Config, CliError> {
        self.require_local()?;
        Ok(Config::load(&self.config)?)
    }

    /// Returns the client for the server.
    pub fn client(&self) -> Result<&AdminClient, CliError> {
        if let Some(client) = self.client.get() {
            return Ok(client);
        }
        let client = match &self.remote {
            Some(remote) => AdminClient::remote(remote.server().map_err(CliError::Usage)?),
            None => {
                remote::reject_unused_token()?;
                AdminClient::new(&self.socket()?)
            }
        };
        Ok(self.client.get_or_init(|| client))
    }

    /// Finds the server's admin socket. Errors elsewhere in the configuration only cause a warning,
    /// so a running server stays manageable.
    fn socket(&self) -> Result<PathBuf, CliError> {
        let found = AdminSocketConfig::find(&self.config)?;
        if let Some(problems) = found.problems {
            self.output.warn(&format!(
                "the server would not start with this configuration; a running server keeps its \
                 current settings:\n{problems}"
            ));
        }
        Ok(found.path)
    }

    /// Returns the command that starts the server on this machine.
    pub fn start_command(&self, config: &Config) -> &'static str {
        match systemd::runs_server(config, &self.config) {
            true => "systemctl start mailrook",
            false => "mailrook serve",
        }
    }

    /// Sends a call to the running server, and returns its result.
    pub fn send<T>(&self, call: AdminCall<T>) -> Result<T, CliError> {
        Ok(call.decoder.decode(self.ask(&call.request)?)?)
    }

    /// Like [`Context::send`], and also returns the whole reply, for commands that print it as JSON.
    fn send_with_reply<T>(&self, call: AdminCall<T>) -> Result<(T, AdminReply), CliError> {
        let reply = self.ask(&call.request)?;
        Ok((call.decoder.decode(reply.clone())?, reply))
    }

    /// Fetches the next page of a list; `None` after the last page.
    pub fn next_page<T>(&self, pages: &mut Pages<T>) -> Result<Option<T>, CliError> {
        let Some(request) = pages.request() else {
            return Ok(None);
        };
        let reply = self.ask(request)?;
        Ok(Some(pages.accept(reply)?))
    }

    /// Fetches all records of a list.
    pub fn collect<T>(&self, first: AdminCall<Vec<T>>) -> Result<Vec<T>, CliError> {
        let (mut pages, mut all) = (Pages::new(first), Vec::new());
        while let Some(page) = self.next_page(&mut pages)? {
            all.extend(page);
        }
        Ok(all)
    }

    /// Sends one request to the running server, and returns the reply without decoding it.
    pub fn ask(&self, request: &AdminRequest) -> Result<AdminReply, CliError> {
        self.ask_all(|client| async move { Ok(client.call(request).await?) })
    }

    /// Asks the server for the caller's name and role.
    fn session(&self) -> Result<ConsoleSession, CliError> {
        self.ask_all(|client| async move { Ok(client.session().await?) })
    }

    /// True if the caller's role permits the API operation. Always true on the local socket.
    fn may_call(&self, operation: &str) -> Result<bool, CliError> {
        Ok(!self.is_remote() || self.session()?.operations.iter().any(|id| id == operation))
    }

    /// Runs `conversation`, which may send several requests to the running server.
    pub fn ask_all<T, F>(&self, conversation: impl FnOnce(AdminClient) -> F) -> Result<T, CliError>
    where
        F: Future<Output = Result<T, CliError>>,
    {
        let client = self.client()?.clone();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| CliError::Refused(error.to_string()))?;
        runtime.block_on(conversation(client))
    }
}
