//! Site settings that a setup chooses. They go to the directory, so that all nodes have them.

use mailrook_admin_api::{AdminClient, SettingsRequest};
use mailrook_admin_cli::CliError;
use mailrook_config::{Config, ConfigSource, SiteSettings};

use crate::{
    PlannedConfiguration, Setup, blocklists, machine::ServerStarter, plan::FileChange, steps,
};

const LISTS: &str = "filter.list";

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
        let lists = blocklists::missing_tables(&planned.blocklists, &config);
        if lists.is_empty() {
            return Ok(config);
        }
        let mut is_stored = false;
        if !own.contains_key(LISTS) {
            let changed = extended(&site, &lists)?;
            let replace =
                SettingsRequest::replace(export.revision, changed.iter().collect(), false);
            self.runtime.block_on(client.send(replace))?;
            (site, is_stored) = (changed, true);
        }
        if !is_stored {
            let mut file = PlannedConfiguration::kept(&self.path, config);
            self.amend(&mut file, "the site settings", |text| format!("{text}{lists}"))?;
            steps::write(&self.path, &file.text, FileChange::Amended).map_err(refused)?;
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
