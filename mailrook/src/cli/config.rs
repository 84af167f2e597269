//! `mailrook config …`

use std::path::PathBuf;

use clap::Subcommand;
use mailrook_admin_cli::{EffectiveConfig, SettingsCommand, run_settings};
use mailrook_config::{EXAMPLE, Environment};
use serde_json::{Value, json};

use super::{CliError, Context, check::check};

const SITE_MISSING: &str = "the server cannot provide the site settings now, so they are left out";

/// Show, change and check settings.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Validate a configuration file, and report errors with line numbers and suggestions
    #[command(
        after_help = "Examples:\n  mailrook config check\n  mailrook config check ./mailrook.toml\n  mailrook \
         config check && systemctl restart mailrook\n\nAs root, the check runs as the server's \
         user, who must be able to read the certificate and password files."
    )]
    Check {
        /// Configuration file (default: the value of --config)
        file: Option<PathBuf>,
    },
    /// Print a commented example with every key and its default
    #[command(after_help = "Example:\n  mailrook config example > mailrook.toml")]
    Example,
    /// Print all settings, and their origins if the server runs; it may still use older values
    #[command(after_help = "Examples:\n  mailrook config show\n  mailrook config show --json")]
    Show,
    /// Commands that change the site settings.
    #[command(flatten)]
    Site(SettingsCommand),
}

/// Runs the command.
pub fn run(command: &Command, context: &Context) -> Result<(), CliError> {
    let origins = Environment::of_process().origins();
    let notes = origins.iter().map(|(setting, variable)| format!("{setting} is set by {variable}"));
    match command {
        Command::Check { file } => {
            let file = file.as_deref().unwrap_or(context.config_path());
            let EffectiveConfig { config, conflicts, site, .. } =
                Context::new(file.to_owned(), context.output).effective_config()?;
            let is_complete = conflicts.is_none();
            warn_of_conflicts(conflicts, context);
            let verdict = match file.exists() {
                _ if !is_complete => "The result depends on the site settings.".to_owned(),
                true => format!("{} is valid.", file.display()),
                false => format!("The settings are valid without {}.", file.display()),
            };
            check(file, &config, context)?;
            let may_have_site = site.is_none() && config.store_dir().exists();
            let skipped = may_have_site.then(|| format!("Note: {SITE_MISSING}."));
            let text = notes.chain(skipped).chain([verdict]).collect::<Vec<_>>().join("\n");
            context.output.print(&with_origins(json!({"done": true}), &origins), || text);
            Ok(())
        }
        Command::Example => {
            context.output.raw(EXAMPLE);
            Ok(())
        }
        Command::Show => {
            let EffectiveConfig { config, source, site, conflicts } = context.effective_config()?;
            warn_of_conflicts(conflicts, context);
            let config = config.masked();
            let mut shown = with_origins(config.to_json().unwrap_or_default(), &origins);
            let text = config.to_toml().map_err(|error| CliError::Refused(error.to_string()))?;
            let text = match &site {
                Some(site) => {
                    let (text, origins) =
                        mailrook_admin_cli::annotate_origins(&text, &source, site);
                    shown["origins"] = json!(origins);
                    text
                }
                None if context.output.is_json() => {
                    context.output.warn(SITE_MISSING);
                    text
                }
                None => format!("# {SITE_MISSING}\n{text}"),
            };
            let lines: Vec<String> = notes.map(|note| format!("# {note}")).chain([text]).collect();
            context.output.print(&shown, || lines.join("\n"));
            Ok(())
        }
        Command::Site(command) => run_settings(command, context),
    }
}

fn warn_of_conflicts(conflicts: Option<String>, context: &Context) {
    if let Some(conflicts) = conflicts {
        let text = "the server starts only if the site settings resolve these errors";
        context.output.warn(&format!("{text}:\n{conflicts}"));
    }
}

/// Adds the variable of each setting that comes from the environment.
fn with_origins(mut shown: Value, origins: &[(String, String)]) -> Value {
    for (setting, variable) in origins {
        shown["environment"][setting] = json!(variable);
    }
    shown
}
