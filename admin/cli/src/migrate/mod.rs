//! `mailrook migrate`: moves accounts from another mail server into this cluster.

mod aliases;
mod change;
mod check;
mod config;
mod notes;
mod report;
mod selection;
mod sharing;
mod start;
mod status;
mod wait;

use clap::Subcommand;
use mailrook_admin_api::MigrationAction;
use mailrook_config::TimeSpan;

use super::{CliError, Context};

/// Subcommands of `mailrook migrate`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List what would behave differently from the old server, before the MX records change
    #[command(
        after_help = "Examples:\n  mailrook migrate check --postfix /etc/postfix --dovecot /etc/dovecot\n  \
         mailrook migrate check --file users.csv\n\nCompares every address in the old \
         configuration, and logs in to the selected accounts: by default,\nall that a back end hosts. \
         Exits with status 1 while mail would bounce, or if an account cannot be checked.\nWith \
         --postfix, unknown recipients are deferred for as long as mail would bounce."
    )]
    Check(check::Arguments),
    /// Copy accounts from their back end, and keep them in sync
    #[command(
        after_help = "Examples:\n  mailrook migrate start --domain example.org --dry-run\n  mailrook \
         migrate start --domain example.org --rate 20MB\n  mailrook migrate start \
         alice@example.org --password-stdin\n  mailrook migrate start --file users.csv \
         --no-wait\n\nUsers keep working at the back end until the cutover. For a running \
         migration, the command retries at once.\nExits with status 1 if anything could not be \
         copied."
    )]
    Start(start::Arguments),
    /// Show the progress and the problems of migrations
    #[command(after_help = "Examples:\n  mailrook migrate status\n  mailrook migrate status \
         alice@example.org\n\nExits with status 1 if a migration has a problem.")]
    Status(selection::Selection),
    /// Switch copied accounts over from their back end to this cluster
    #[command(
        after_help = "Examples:\n  mailrook migrate cutover alice@example.org\n  mailrook migrate \
         cutover --domain example.org --rollback-period 14d\n\nEnds the account's sessions, and \
         holds its logins while the last changes are copied. After any failure, the\naccount \
         stays at its back end."
    )]
    Cutover {
        #[command(flatten)]
        arguments: change::Arguments,
        /// Period during which a rollback is possible, and mail that still reaches the back end is
        /// fetched
        #[arg(long, value_parser = TimeSpan::parse, value_name = "TIME", default_value = "7d")]
        rollback_period: TimeSpan,
        /// Cut over even if some items could not be copied, or shared folders are interrupted;
        /// `migrate start --accept` allows single items
        #[arg(long)]
        force: bool,
    },
    /// Return accounts to their back end, with the changes since the cutover
    #[command(after_help = "Example:\n  mailrook migrate rollback alice@example.org")]
    Rollback {
        #[command(flatten)]
        arguments: change::Arguments,
        /// Roll back even if some changes could not be copied
        #[arg(long)]
        force: bool,
    },
    /// Cancel migrations before the cutover; the accounts stay on their back end
    #[command(after_help = "Example:\n  mailrook migrate cancel alice@example.org")]
    Cancel(change::Arguments),
    /// End the rollback period now, after a last check for new mail at the back end
    #[command(after_help = "Example:\n  mailrook migrate finish --domain example.org")]
    Finish {
        #[command(flatten)]
        arguments: change::Arguments,
        /// Finish even if the back end is unreachable, or some items could not be copied
        #[arg(long)]
        force: bool,
    },
    /// Translate a Postfix and Dovecot configuration into Mailrook settings and commands
    #[command(
        after_help = "Example:\n  mailrook migrate config --postfix /etc/postfix --dovecot /etc/dovecot > \
         migrate.sh\n\nChanges nothing, and needs no server. Prints a shell script to review, which ends \
         with a list of all that was\nnot translated."
    )]
    Config(config::Arguments),
    /// Import Postfix's aliases, alias domains, forwarding and send-as rights
    #[command(
        after_help = "Examples:\n  mailrook migrate aliases --postfix /etc/postfix --dry-run\n  mailrook \
         migrate aliases --postfix /etc/postfix\n\nImport the accounts first. The command only adds, \
         and can be repeated.\nExits with status 1 if anything was left out."
    )]
    Aliases(aliases::Arguments),
    /// Set the combined rate limit of all migrations
    #[command(after_help = "Example:\n  mailrook migrate rate 20MB")]
    Rate {
        /// Bytes per second; "none" for no limit
        #[arg(value_parser = start::Rate::parse, value_name = "SIZE|none")]
        rate: start::Rate,
    },
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::Check(arguments) => check::run(&arguments, context),
        Command::Start(arguments) => start::run(&arguments, context),
        Command::Status(selection) => status::run(&selection, context),
        Command::Cutover { arguments, rollback_period, force } => {
            let action =
                MigrationAction::Cutover { rollback_seconds: rollback_period.0.as_secs(), force };
            change::run(action, &arguments, context)
        }
        Command::Rollback { arguments, force } => {
            change::run(MigrationAction::Rollback { force }, &arguments, context)
        }
        Command::Cancel(arguments) => change::run(MigrationAction::Cancel, &arguments, context),
        Command::Finish { arguments, force } => {
            change::run(MigrationAction::Finish { force }, &arguments, context)
        }
        Command::Config(arguments) => config::run(&arguments, context),
        Command::Aliases(arguments) => aliases::run(&arguments, context),
        Command::Rate { rate } => start::set_rate(rate, context),
    }
}
