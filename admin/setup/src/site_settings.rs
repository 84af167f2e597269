//! Site settings that a setup chooses. They go to the directory, so that all nodes have them.

use mailrook_admin_api::{AdminClient, SettingsRequest};
use mailrook_admin_cli::CliError;
use mailrook_config::{Config, ConfigSource, SiteSettings};

use crate::{
    PlannedConfiguration, Setup, blocklists, configuration::with_setting, first_account,
    machine::ServerStarter, plan::FileChange, steps,
};

const LISTS: &str = "filter.list";
const SELF_ENROLMENT: &str = "login.admin_self_enrolment";

/// Administrators of a new site get their second factor from `mailrook admin second-factor`.
const NO_SELF_ENROLMENT: &str = "admin_self_enrolment = false\n";

impl Setup<'_> {
    /// Adds the chosen settings, and returns the effective configuration. They go to the file if
    /// that would override the directory.
    pub(crate) fn add_site_settings(
        &self,
        client: &AdminClient,
        planned: &PlannedConfiguration,
        starter: ServerStarter,
    ) -> Result<Config, CliError> {
        let export = self.runtime.block_on(client.send(SettingsRequest::export()))?;
        let revealed = export.values.iter().map(|(name, it)| (name.clone(), it.reveal().into()));
        let mut site = SiteSettings::from_iter(revealed);
        let source = ConfigSource::load(&self.path)?;
        let (config, own) = (source.config(&site).map_err(refused)?, source.origins());
        let is_new = self.token.is_none()
            && self.runtime.block_on(first_account::first_domain(client))?.is_none();
        let forbids_enrolment = is_new
            && !config.admin.listen_tls.is_empty()
            && site.get(SELF_ENROLMENT).is_none()
            && !own.contains_key(SELF_ENROLMENT);
        let lists = blocklists::missing_tables(&planned.blocklists, &config);
        if lists.is_empty() && !forbids_enrolment {
            return Ok(config);
        }
        let add = |text: &str| match forbids_enrolment {
            true => with_setting(text, "[login]", NO_SELF_ENROLMENT) + &lists,
            false => format!("{text}{lists}"),
        };
        let mut is_stored = false;
        if lists.is_empty() || !own.contains_key(LISTS) {
            let changed = extended(&site, &add(""))?;
            let replace =
                SettingsRequest::replace(export.revision, changed.iter().collect(), false);
            self.runtime.block_on(client.send(replace))?;
            (site, is_stored) = (changed, true);
        }
        if !is_stored {
            let mut file = PlannedConfiguration::kept(&self.path, config);
            self.amend(&mut file, "the site settings", add)?;
            steps::write(&self.path, &file.text, FileChange::Amended).map_err(refused)?;
        }
        if !is_stored || forbids_enrolment {
            self.reload(client, starter)?;
        }
        ConfigSource::load(&self.path)?.config(&site).map_err(refused)
    }
}

/// Adds the settings in `text` to the site's, keeping its other blocklists.
fn extended(site: &SiteSettings, text: &str) -> Result<SiteSettings, CliError> {
    let added = SiteSettings::parse_toml(text).map_err(refused)?;
    let rows = |settings: &SiteSettings| match settings.get(LISTS).map(str::parse) {
        Some(Ok(toml::Value::Array(rows))) => rows,
        _ => Vec::new(),
    };
    let lists = toml::Value::Array([rows(site), rows(&added)].concat()).to_string();
    let lists = added.get(LISTS).map(|_| (LISTS.to_owned(), lists));
    let mut changed = site.clone();
    changed.merge(added);
    changed.merge(SiteSettings::from_iter(lists));
    Ok(changed)
}

fn refused(error: impl ToString) -> CliError {
    CliError::Refused(error.to_string())
}
