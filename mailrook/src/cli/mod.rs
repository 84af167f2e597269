//! The command line: one file for each group of commands.
//!
//! Exit status: 0 done, 1 refused (the text says why), 2 wrong usage, 3 the server or its store
//! cannot be reached, 130 Ctrl-C while the command waited for the server's work, which goes on.

mod backup;
mod backup_verify;
mod check;
mod cluster;
mod completion;
mod config;
mod man;
mod recover;
#[cfg(test)]
mod released;
mod restore;
#[cfg(test)]
mod tests;
mod usage;

use std::{path::PathBuf, process::ExitCode};

use clap::{Args, Parser, Subcommand};
use mailrook_admin_cli::{CliError, Context, Output, ServerCommand};
use mailrook_config::DEFAULT_PATH;

use crate::{dev::DevArgs, setup::SetupArgs};

pub use cluster::read_token;
pub use usage::parse;

/// Mailrook: a mail cluster in one program.
#[derive(Debug, Parser)]
#[command(
    name = "mailrook",
    version,
    arg_required_else_help = true,
    after_help = "Examples:\n  mailrook dev                                  try it: a throwaway server with accounts\n  mailrook setup                                set this machine up, with the first domain and account\n  mailrook config check                         after a change: is it right?\n  mailrook domain add example.org\n  mailrook account add alice@example.org        asks for the password\n\nExit status: 0 done, 1 refused, 2 wrong usage, 3 the server cannot be reached."
)]
pub struct Cli {
    /// Options of every command
    #[command(flatten)]
    pub global: Global,
    /// Command to run
    #[command(subcommand)]
    pub command: Command,
}

/// Options of every command.
#[derive(Debug, Args)]
pub struct Global {
    /// Configuration file
    #[arg(long, global = true, value_name = "FILE", env = "MAILROOK_CONFIG", default_value = DEFAULT_PATH, hide_env_values = true)]
    pub config: PathBuf,
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
}

/// Commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Set this machine up: configuration, certificate, the first domain and account
    Setup(SetupArgs),
    /// Run the server
    #[command(
        after_help = "Examples:\n  mailrook serve\n  mailrook --config ./mailrook.toml serve\n\nSIGTERM or SIGINT stops it gracefully, SIGHUP reads certificates and settings again."
    )]
    Serve(ServeArgs),
    /// Run a throwaway server with certificates, a domain and accounts
    Dev(DevArgs),
    /// Check and show the configuration
    #[command(subcommand)]
    Config(config::Command),
    /// Commands that a running server carries out.
    #[command(flatten)]
    Running(ServerCommand),
    /// The cluster as a whole
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Machines of the cluster
    #[command(subcommand)]
    Node(cluster::NodeCommand),
    /// Backups: make a key, make one now, list them, read them again
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Bring mail back from a backup
    #[command(subcommand)]
    Restore(restore::RestoreCommand),
    /// Send a message from standard input, as programs do
    #[command(
        disable_help_flag = true,
        after_help = "Example:\n  printf 'To: root\\nSubject: test\\n\\nhello\\n' | mailrook sendmail -t\n\nTakes the options of Sendmail: -t, -i, -f, -F, -N, -R, -V, -bs, -bp, -bv. A link /usr/sbin/sendmail to this program does the same."
    )]
    Sendmail {
        /// Options and recipients
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<std::ffi::OsString>,
    },
    /// Print a completion script for a shell
    Completion(completion::Arguments),
    /// Write the manual pages into a folder, one for each command
    Man(man::Arguments),
}

/// Arguments of `mailrook serve`.
#[derive(Debug, Args)]
pub struct ServeArgs {
    /// Stay root, for a throwaway server
    #[arg(long, hide = true)]
    keep_root: bool,
    /// Stop when standard input ends, with the process that started this one
    #[arg(long, hide = true)]
    end_with_stdin: bool,
}

/// Runs the command and returns its exit status.
pub fn run(cli: Cli) -> ExitCode {
    if let Command::Sendmail { arguments } = &cli.command {
        return crate::sendmail::run(Some(&cli.global.config), arguments);
    }
    let context = Context::new(cli.global.config, Output::new(cli.global.json));
    let result = match cli.command {
        Command::Serve(arguments) => context.config().and_then(|config| {
            if arguments.end_with_stdin {
                crate::process::end_with_stdin();
            }
            crate::serve::run(config, context.config_path(), arguments.keep_root)
                .map_err(CliError::Refused)
        }),
        Command::Setup(arguments) => {
            crate::setup::run(&arguments, context.config_path(), &context.output)
        }
        Command::Dev(arguments) => crate::dev::run(&arguments, &context.output),
        Command::Config(command) => config::run(&command, &context),
        Command::Running(command) => mailrook_admin_cli::run(command, &context),
        Command::Cluster(command) => cluster::run_cluster(command, &context),
        Command::Node(command) => cluster::run_node(command, &context),
        Command::Backup(command) => backup::run(command, &context),
        Command::Restore(command) => restore::run(command, &context),
        // Sendmail has exit codes of its own.
        Command::Sendmail { .. } => Ok(()),
        Command::Completion(arguments) => completion::run(&arguments, &context.output),
        Command::Man(arguments) => man::run(&arguments, &context.output),
    };
    match result.and_then(|()| all_printed(&context.output)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            context.output.error(&error.to_string());
            error.code()
        }
    }
}

/// Fails if the output was not written: it may hold a password that nobody else knows.
fn all_printed(output: &Output) -> Result<(), CliError> {
    output.loss().map_or(Ok(()), |error| {
        Err(CliError::Refused(format!(
            "the command was carried out, and its result could not be written: {error}"
        )))
    })
}
