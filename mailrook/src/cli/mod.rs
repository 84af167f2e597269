//! The command line: one file for each group of commands.
//!
//! Exit status: 0 success, 1 refused (the message says why), 2 usage error, 3 the server or its
//! store is unreachable, 130 Ctrl-C while waiting for work that continues on the server.

mod check;
mod cluster;
mod cluster_secret;
mod completion;
mod config;
pub mod mailq;
mod man;

#[cfg(test)]
mod released;
#[cfg(test)]
mod tests;
mod usage;
#[cfg(test)]
mod vocabulary;

use std::{ffi::OsStr, path::PathBuf, process::ExitCode};

use clap::{Args, Parser, Subcommand};
use mailrook_admin_cli::{CliError, Context, Output, RemoteArguments, ServerCommand, syntax};
use mailrook_config::DEFAULT_PATH;
use mailrook_setup::SetupArgs;

use crate::dev::DevArgs;

pub use usage::{parse, read};

/// Mailrook: a mail cluster in one program.
#[derive(Debug, Parser)]
#[command(
    name = "mailrook",
    version,
    arg_required_else_help = true,
    help_template = syntax::help_template(),
    // Shown in the man page only.
    after_help = "Examples:\n  mailrook dev                                  run a throwaway server with test \
     accounts\n  mailrook setup                                set up this machine, with a first \
     domain and account\n  mailrook config check                         validate the \
     configuration\n  mailrook domain add example.org\n  mailrook account add alice@example.org        \
     prompts for the password\n\nExit status: 0 success, 1 refused, 2 usage error, 3 \
     server unreachable."
)]
pub struct Cli {
    /// Global options
    #[command(flatten)]
    pub global: Global,
    /// Command to run
    #[command(subcommand)]
    pub command: Command,
}

/// Global options.
#[derive(Debug, Args)]
pub struct Global {
    /// Configuration file
    #[arg(long, global = true, value_name = "FILE", env = "MAILROOK_CONFIG", default_value = DEFAULT_PATH, hide_env_values = true)]
    pub config: PathBuf,
    /// Print the output as JSON
    #[arg(long, global = true)]
    pub json: bool,
    /// Options for a remote server
    #[command(flatten)]
    pub remote: RemoteArguments,
}

/// Commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Set up this machine: configuration, certificate, first domain and account
    Setup(Box<SetupArgs>),
    /// Run the server
    #[command(
        after_help = "Examples:\n  mailrook serve\n  mailrook --config ./mailrook.toml serve\n\nSIGTERM or \
         SIGINT stops the server gracefully. SIGHUP reloads certificates and settings."
    )]
    Serve(ServeArgs),
    /// Run a throwaway test server with certificates, a domain and accounts
    Dev(DevArgs),
    /// Show, change and check settings
    #[command(subcommand)]
    Config(config::Command),
    /// Commands handled by a running server.
    #[command(flatten)]
    Running(ServerCommand),
    /// Create, configure, balance, upgrade and recover the cluster
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Add, list, drain and remove cluster nodes
    #[command(subcommand)]
    Node(cluster::NodeCommand),
    /// Create, list, browse and verify backups
    #[command(subcommand)]
    Backup(mailrook_restore::BackupCommand),
    /// Restore deleted mail, or restore from a backup
    #[command(subcommand)]
    Restore(mailrook_restore::RestoreCommand),
    /// Recover from lost, reverted or damaged machines, or from the loss of the whole site
    Recover(mailrook_recover::RecoverArguments),
    /// Import mail from a Maildir or from mbox files
    Import(mailrook_migrate_files::ImportArguments),
    /// Export an account to a Maildir, to mbox files or to an IMAP server
    Export(mailrook_migrate_files::ExportArguments),
    /// Search, remove and export messages across accounts
    #[command(subcommand)]
    Message(mailrook_migrate_files::MessageCommand),
    /// Send a message from standard input (Sendmail-compatible interface)
    #[command(
        disable_help_flag = true,
        after_help = "Example:\n  printf 'To: root\\nSubject: test\\n\\nhello\\n' | mailrook sendmail \
         -t\n\nAccepts the Sendmail options -t, -i, -f, -F, -N, -R, -V, -bs, -bp and -bv. A link \
         from /usr/sbin/sendmail to this program works the same way."
    )]
    Sendmail {
        /// Options and recipients
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<std::ffi::OsString>,
    },
    /// Print a shell completion script
    Completion(completion::Arguments),
    /// Write the man pages, one per command, to a directory
    Man(man::Arguments),
}

impl Command {
    /// True if the command acts on this machine's server without the admin API. Commands defined in
    /// other crates make this check themselves.
    fn is_local(&self) -> bool {
        match self {
            Command::Setup(_) | Command::Serve(_) | Command::Dev(_) | Command::Sendmail { .. } => {
                true
            }
            Command::Config(command) => !matches!(command, config::Command::Example),
            Command::Cluster(command) => !matches!(command, cluster::ClusterCommand::Running(_)),
            Command::Node(command) => !matches!(command, cluster::NodeCommand::Running(_)),
            Command::Running(_)
            | Command::Backup(_)
            | Command::Restore(_)
            | Command::Recover(_)
            | Command::Import(_)
            | Command::Export(_)
            | Command::Message(_)
            | Command::Completion(_)
            | Command::Man(_) => false,
        }
    }
}

/// Arguments of `mailrook serve`.
#[derive(Debug, Args)]
pub struct ServeArgs {
    /// Do not drop root privileges (for throwaway servers only)
    #[arg(long, hide = true)]
    keep_root: bool,
    /// Stop when standard input is closed, so that the server exits with its parent process
    #[arg(long, hide = true)]
    end_with_stdin: bool,
}

/// True if `mailrook sendmail` was given a remote server. Such a call must reach [`run`], which
/// refuses it, although Sendmail's arguments otherwise bypass the parser.
pub fn is_remote_sendmail() -> bool {
    let mut arguments = std::env::args_os().skip(1);
    arguments.next().is_some_and(|word| word == "sendmail")
        && (RemoteArguments::default().is_remote() || arguments.any(|word| is_remote_option(&word)))
}

/// True for an option of [`RemoteArguments`], which Sendmail's parser would ignore.
fn is_remote_option(word: &OsStr) -> bool {
    word.as_encoded_bytes().starts_with(b"--admin-")
}

/// Runs the command and returns its exit status.
pub fn run(cli: Cli) -> ExitCode {
    let output = Output::new(cli.global.json);
    let result = dispatch(cli, output);
    crate::logging::flush();
    result.unwrap_or_else(|error| {
        output.error(&error.to_string());
        error.code()
    })
}

fn dispatch(cli: Cli, output: Output) -> Result<ExitCode, CliError> {
    let context = Context::new(cli.global.config, output).with_remote(cli.global.remote)?;
    if cli.command.is_local() {
        context.require_local()?;
    }
    match cli.command {
        Command::Serve(arguments) => {
            let source = mailrook_config::ConfigSource::load(context.config_path())?;
            let (config, _) = source.local_config().map_err(mailrook_config::ConfigError::from)?;
            if arguments.end_with_stdin {
                crate::process::end_with_stdin();
            }
            crate::serve::run(source, config, arguments.keep_root).map_err(CliError::Refused)
        }
        Command::Setup(arguments) => {
            mailrook_setup::run(&arguments, context.config_path(), &context.output)
        }
        Command::Dev(arguments) => crate::dev::run(&arguments, &context.output),
        Command::Config(command) => config::run(&command, &context),
        Command::Running(command) => mailrook_admin_cli::run(command, &context),
        Command::Cluster(command) => cluster::run_cluster(command, &context),
        Command::Node(command) => cluster::run_node(command, &context),
        Command::Backup(command) => mailrook_restore::run_backup(command, &context),
        Command::Restore(command) => {
            mailrook_restore::run_restore(command, &context, cluster::prepare_data_dir)
        }
        Command::Recover(arguments) => {
            mailrook_recover::run_recover(&arguments, &context, cluster::enter_data_dir)
        }
        Command::Import(arguments) => mailrook_migrate_files::run_import(&arguments, &context),
        Command::Export(arguments) => mailrook_migrate_files::run_export(&arguments, &context),
        Command::Message(command) => mailrook_migrate_files::run_message(&command, &context),
        // Sendmail has its own exit codes.
        Command::Sendmail { arguments } => {
            if arguments.iter().any(|word| is_remote_option(word)) {
                let text = "sendmail acts on the local machine, and takes no --admin-… options";
                return Err(CliError::Usage(text.to_owned()));
            }
            let config = Some(context.config_path());
            return Ok(mailrook_sendmail::run(config, &arguments, mailq::run));
        }
        Command::Completion(arguments) => completion::run(&arguments, &context.output),
        Command::Man(arguments) => man::run(&arguments, &context.output),
    }?;
    all_printed(&output).map(|()| ExitCode::SUCCESS)
}

/// Fails if the output could not be written, because the output may contain the only copy of a
/// generated password.
fn all_printed(output: &Output) -> Result<(), CliError> {
    output.loss().map_or(Ok(()), |error| {
        Err(CliError::Refused(format!(
            "the command succeeded, but its output could not be written: {error}"
        )))
    })
}
