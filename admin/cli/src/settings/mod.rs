//! The commands of `mailrook config` that involve the site settings.

mod adopt;
mod change;
mod input;
mod origins;

use std::{collections::BTreeMap, env, ffi::OsString, path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use mailrook_admin_api::{AdminClient, SettingsExport, SettingsRequest};
use mailrook_config::{
    AdminSocketConfig, Config, ConfigError, ConfigSource, Environment, SiteSettings,
};

pub use self::origins::annotate_origins;
use crate::{CliError, Context};

/// Time after which a command that also works offline does without the server.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Commands that change the site settings.
#[derive(Debug, Subcommand)]
pub enum SettingsCommand {
    /// Change site settings on all nodes
    #[command(
        after_help = "Examples:\n  mailrook config set smtp.message_size_max 25MB\n  mailrook config set \
         filter.greylist=never filter.forwarders=a.example,b.example\n  mailrook config set --file \
         ldap.toml --yes\n\nFails if a node refuses or overrides a setting."
    )]
    Set {
        /// NAME VALUE or NAME=VALUE; a value is TOML, a bare string or a comma-separated list
        #[arg(
            value_name = "SETTING",
            required_unless_present = "file",
            allow_negative_numbers = true
        )]
        words: Vec<String>,
        /// Read settings from a TOML file, or with - from standard input
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Confirmation options
        #[command(flatten)]
        consent: Consent,
    },
    /// Reset site settings to their defaults on all nodes
    #[command(
        after_help = "Examples:\n  mailrook config unset smtp.message_size_max\n  mailrook config unset ldap"
    )]
    Unset {
        /// Setting, or table for all its settings
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        /// Confirmation options
        #[command(flatten)]
        consent: Consent,
    },
    /// Move the site settings in this node's file to the cluster
    #[command(
        after_help = "Example:\n  mailrook config adopt\n\nRun it as root on each node. It comments \
         the settings out, and keeps a copy of the file."
    )]
    Adopt(Consent),
}

/// Options that replace the question.
#[derive(Debug, Args)]
pub struct Consent {
    /// Show what would change, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// Runs the command.
///
/// # Errors
/// Returns the reason why the command failed.
pub fn run_settings(command: &SettingsCommand, context: &Context) -> Result<(), CliError> {
    match command {
        SettingsCommand::Set { words, file, consent } => {
            let given = input::read(words, file.as_deref()).map_err(CliError::Refused)?;
            change::set(given, consent, context)
        }
        SettingsCommand::Unset { names, consent } => change::unset(names, consent, context),
        SettingsCommand::Adopt(consent) => adopt::run(consent, context),
    }
}

/// A node's configuration, as far as a command can know it.
pub struct EffectiveConfig {
    /// All settings, unmasked.
    pub config: Config,
    /// The file, with the variables of the server and of this process.
    pub source: ConfigSource,
    /// Site settings; `None` if the server did not answer.
    pub site: Option<SiteSettings>,
    /// Errors that the missing site settings may resolve.
    pub conflicts: Option<String>,
}

impl Context {
    /// Loads the configuration, with the site settings if the server runs.
    pub fn effective_config(&self) -> Result<EffectiveConfig, CliError> {
        self.require_local()?;
        let source = ConfigSource::load(self.config_path())?;
        // The errors of a file are more precise with the site settings.
        let socket = AdminSocketConfig::find(self.config_path())?.path;
        let (client, call) = (AdminClient::new(&socket), SettingsRequest::export());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let reply = runtime.ok().and_then(|runtime| {
            let reply =
                async { tokio::time::timeout(EXPORT_TIMEOUT, client.call(&call.request)).await };
            runtime.block_on(reply).ok()
        });
        let export = reply.and_then(|reply| call.decoder.decode(reply.ok()?).ok());
        let Some(export) = export else {
            let (config, conflicts) = source.local_config().map_err(ConfigError::from)?;
            let conflicts = conflicts.map(|problems| problems.to_string());
            return Ok(EffectiveConfig { config, source, site: None, conflicts });
        };
        let (source, site) = (self.source_with(&export)?, values_of(&export));
        let config = source.config(&site).map_err(ConfigError::from)?;
        Ok(EffectiveConfig { config, source, site: Some(site), conflicts: None })
    }

    /// Reads the file, with the variables of this process over those of the server.
    fn source_with(&self, export: &SettingsExport) -> Result<ConfigSource, CliError> {
        let of_server =
            export.variables.iter().map(|(name, value)| (name.into(), value.reveal().into()));
        let mut variables = BTreeMap::<OsString, OsString>::from_iter(of_server);
        variables.extend(env::vars_os());
        Ok(ConfigSource::load_with(self.config_path(), Environment::new(variables.into_iter()))?)
    }
}

fn values_of(export: &SettingsExport) -> SiteSettings {
    export.values.iter().map(|(name, value)| (name.clone(), value.reveal().to_owned())).collect()
}
