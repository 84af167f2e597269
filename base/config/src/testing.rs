//! Test helpers for the configuration tables.

use std::path::Path;

use crate::Config;

const FILE: &str = "/etc/F";

/// Shortest configuration of a store node: four lines.
const LEAST: &str =
    "hostname = \"m.test\"\nroles = [\"store\"]\n[cluster]\nlisten = [\"127.0.0.1:7424\"]\n";

/// Parses a minimal configuration with `tables` appended at line 5. Errors omit the file name.
pub(crate) fn parse(tables: &str) -> Result<Config, String> {
    let config = Config::parse(&format!("{LEAST}{tables}"), Path::new(FILE));
    config.map_err(|problems| problems.to_string().replace(&format!("{FILE}:"), ""))
}

/// Asserts that a configuration survives a round trip through serialisation.
pub(crate) fn assert_shown_whole(config: &Config) {
    let shown = toml::to_string(config).unwrap();
    assert_eq!(Config::parse(&shown, Path::new(FILE)).unwrap(), *config);
}
