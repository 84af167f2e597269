//! A node's own settings, from its file and environment, and their union with the site settings.

use std::{
    collections::BTreeMap,
    fmt, fs, io,
    path::{Path, PathBuf},
};

use mailrook_types::NodeRole;
use toml::{Table, Value};

use crate::{
    Config, ConfigError, ConfigProblems, Environment, SiteSettings, TableKind,
    reader::{ConfigProblem, ConfigReader},
    removed::{Translation, describe_client_table},
    shared_settings::MINIMAL,
    site::{flatten, table_kind},
};

/// Maximum size of the configuration file; guards against a wrong path.
pub(crate) const FILE_BYTES_MAX: u64 = 1 << 20;

/// File and environment of a node, as they were when they were read.
#[derive(Clone)]
pub struct ConfigSource {
    pub(crate) path: PathBuf,
    pub(crate) text: String,
    pub(crate) environment: Environment,
}

/// Place where a node sets a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LocalOrigin {
    /// The configuration file.
    File(PathBuf),
    /// An environment variable.
    Variable(String),
}

impl fmt::Display for LocalOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LocalOrigin::File(path) => write!(f, "{}", path.display()),
            LocalOrigin::Variable(name) => f.write_str(name),
        }
    }
}

impl SiteSettings {
    /// Checks each value by itself, without a node's settings.
    ///
    /// # Errors
    /// Returns the problems that no other setting can resolve.
    pub fn check(&self) -> Result<(), String> {
        let source = ConfigSource::new(MINIMAL, Path::new("/"), &Environment::default());
        let problems = source.read(&source.used(self)).1.into_iter();
        let problems = Vec::from_iter(problems.filter(|it| !it.is_conflict).map(|it| it.message));
        if problems.is_empty() { Ok(()) } else { Err(problems.join("\n")) }
    }
}

impl ConfigSource {
    /// Reads a file, and the environment of this process.
    ///
    /// # Errors
    /// Fails if the file cannot be read as text.
    pub fn load(path: &Path) -> Result<ConfigSource, ConfigError> {
        ConfigSource::load_with(path, Environment::of_process())
    }

    /// Like [`ConfigSource::load`], with other variables.
    ///
    /// # Errors
    /// Fails if the file cannot be read as text.
    pub fn load_with(path: &Path, environment: Environment) -> Result<Self, ConfigError> {
        let at_fault = |error| ConfigError::Read { path: path.to_owned(), error };
        let path = std::path::absolute(path).map_err(at_fault)?;
        let file = match fs::File::open(&path) {
            Err(error)
                if error.kind() == io::ErrorKind::NotFound && environment.replaces(&path) =>
            {
                return Ok(ConfigSource { path, text: String::new(), environment });
            }
            opened => opened.map_err(at_fault)?,
        };
        let text = mailrook_net::read_text(file, FILE_BYTES_MAX).map_err(at_fault)?;
        Ok(ConfigSource { path, text, environment })
    }

    /// `path` appears in error messages, and relative paths are resolved against its directory.
    pub fn new(text: &str, path: &Path, environment: &Environment) -> ConfigSource {
        let environment = environment.clone();
        ConfigSource { path: path.to_owned(), text: text.to_owned(), environment }
    }

    /// Path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the effective configuration: the environment over the file over `site`.
    ///
    /// # Errors
    /// Fails if that is invalid.
    pub fn config(&self, site: &SiteSettings) -> Result<Config, ConfigProblems> {
        match self.read(&self.used(site)) {
            (Some(config), problems) if problems.is_empty() => Ok(config),
            (_, problems) => Err(self.problems(problems)),
        }
    }

    /// Returns the configuration without the site settings. If the node may have some, conflicts
    /// that they could resolve are returned beside it, such as an `[ldap]` with only one key.
    ///
    /// # Errors
    /// Fails if no site settings can make the configuration valid.
    pub fn local_config(&self) -> Result<(Config, Option<ConfigProblems>), ConfigProblems> {
        let is_new = |config: &Config| {
            config.cluster.listen.is_empty() && config.store_dir().try_exists().is_ok_and(|it| !it)
        };
        match self.config_before_restore()? {
            (config, Some(conflicts)) if is_new(&config) => Err(conflicts),
            found => Ok(found),
        }
    }

    /// Like [`ConfigSource::local_config`], for a node that is about to get site settings.
    ///
    /// # Errors
    /// Fails if no site settings can make the configuration valid.
    pub fn config_before_restore(
        &self,
    ) -> Result<(Config, Option<ConfigProblems>), ConfigProblems> {
        match self.read(&SiteSettings::default()) {
            (Some(config), problems) if problems.is_empty() => Ok((config, None)),
            (Some(config), problems) if problems.iter().all(|problem| problem.is_conflict) => {
                Ok((config, Some(self.problems(problems))))
            }
            (_, problems) => Err(self.problems(problems)),
        }
    }

    /// Returns the settings that the node sets itself. Those that the cluster stores are overridden.
    pub fn origins(&self) -> BTreeMap<String, LocalOrigin> {
        let in_file = self.file_values().into_iter();
        let in_file = in_file.map(|(name, _)| (name, LocalOrigin::File(self.path.clone())));
        let mut origins = BTreeMap::from_iter(in_file);
        for variable in &self.environment.variables {
            let keys = variable.path.iter().take_while(|key| key.parse::<usize>().is_err());
            let name = Vec::from_iter(keys.map(String::as_str)).join(".");
            let names = match variable.value.to_str().map(|text| text.trim().parse::<Value>()) {
                Some(Ok(table @ Value::Table(_))) => {
                    let document = Value::Table(Table::from_iter([(name, table)]));
                    flatten(document).into_iter().map(|(name, _)| name).collect()
                }
                _ => vec![name],
            };
            let origin = LocalOrigin::Variable(variable.name.clone());
            origins.extend(names.into_iter().map(|name| (name, origin.clone())));
        }
        origins
    }

    pub(crate) fn file_values(&self) -> Vec<(String, Value)> {
        flatten(Value::Table(toml::from_str(&self.text).unwrap_or_default()))
    }

    /// On a node that authenticates nobody, leaves out `[ldap]` and `[oauth]`, whose secrets it
    /// should not need.
    fn used(&self, site: &SiteSettings) -> SiteSettings {
        let mut used = site.clone();
        let authenticates = |config: Config| {
            config.roles != [NodeRole::Store]
                || config.listen.serves_site()
                || !config.admin.listen_tls.is_empty()
                || config.admin.single_sign_on_url.is_some()
        };
        if !used.is_empty() && !self.read(&SiteSettings::default()).0.is_none_or(authenticates) {
            let top = |name: &str| name.split('.').next().unwrap_or_default().to_owned();
            let own = Vec::from_iter(self.origins().keys().map(|name| top(name)));
            used.retain(|name| {
                table_kind(&top(name)) != Some(TableKind::Optional) || own.contains(&top(name))
            });
        }
        used
    }

    fn read(&self, site: &SiteSettings) -> (Option<Config>, Vec<ConfigProblem>) {
        let folder = self.path.parent().unwrap_or(Path::new("/"));
        let current = site.current();
        let reader = ConfigReader::new(&self.text, folder).with_environment(&self.environment);
        let reader = reader.with_site_settings(&current);
        let config = reader.document().and_then(|document| crate::read(&reader.root(&document)));
        let mut problems = reader.into_problems();
        let Some(mut config) = config else { return (None, problems) };
        if !problems.is_empty() {
            for message in describe_client_table(self.file_values(), site, &config) {
                let advice =
                    ConfigProblem { line: None, variable: None, message, is_conflict: false };
                problems.push(advice);
            }
        }
        problems.extend(Translation::of(site).apply(&mut config));
        (Some(config), problems)
    }

    fn problems(&self, problems: Vec<ConfigProblem>) -> ConfigProblems {
        ConfigProblems { file: self.path.display().to_string(), problems }
    }
}
