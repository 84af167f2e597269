//! Command line of the health check, quoted for the programs that run it.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use mailrook_config::DEFAULT_PATH;

/// Health check that keepalived or the ucarp script runs.
pub struct HealthCheck {
    /// Path of this executable.
    program: PathBuf,
    /// Absolute path of the configuration file.
    config: PathBuf,
    /// Time a node must stay ready before its virtual IPs fail back to it.
    pub return_after_seconds: u64,
}

impl HealthCheck {
    /// Creates the health check, provided that its paths can be quoted in every output format.
    pub fn new(
        program: PathBuf,
        config: PathBuf,
        return_after_seconds: u64,
    ) -> Result<HealthCheck, String> {
        let is_odd = |path: &&PathBuf| match path.to_str() {
            Some(text) => text.contains(|c: char| c.is_control() || "'\"\\".contains(c)),
            None => true,
        };
        if let Some(path) = [&program, &config].into_iter().find(is_odd) {
            return Err(format!(
                "the path {} contains quotes or other characters that cannot be written to the \
                 configuration; rename it",
                path.display()
            ));
        }
        Ok(HealthCheck { program, config, return_after_seconds })
    }

    /// Returns the command line, for a shell or for keepalived.
    pub fn command(&self, options: &[&str]) -> String {
        let mut words = vec![quoted(&self.program.to_string_lossy())];
        if self.config != Path::new(DEFAULT_PATH) {
            words.push("--config".to_owned());
            words.push(quoted(&self.config.to_string_lossy()));
        }
        words.extend(["vip", "check"].map(str::to_owned));
        words.extend(options.iter().map(|option| (*option).to_owned()));
        words.join(" ")
    }

    /// Returns a warning if users other than root can replace the executable, because keepalived
    /// would refuse to run it as root.
    pub fn replaceable(&self) -> Option<String> {
        let can_change = |path: &&Path| {
            fs::metadata(path).is_ok_and(|found| found.uid() != 0 || found.mode() & 0o022 != 0)
        };
        let found = self.program.ancestors().find(can_change)?;
        Some(format!(
            "{} is writable by users other than root, so keepalived will not run {} as its health \
             check; install the program in /usr/local/bin",
            found.display(),
            self.program.display()
        ))
    }
}

/// Quotes a word in a way that is valid both in a shell and in keepalived.conf(5).
pub fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:@%,=".contains(c);
    match !word.is_empty() && word.chars().all(plain) {
        true => word.to_owned(),
        false => format!("'{word}'"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_configuration_is_not_named() {
        let command = |config: &str| {
            let check = HealthCheck::new("/usr/bin/mailrook".into(), config.into(), 30);
            check.map(|check| check.command(&["--ready"]))
        };
        assert_eq!(command(DEFAULT_PATH).unwrap(), "/usr/bin/mailrook vip check --ready");
        assert_eq!(
            command("/srv/my mail/m.toml").unwrap(),
            "/usr/bin/mailrook --config '/srv/my mail/m.toml' vip check --ready"
        );
        assert!(command("/srv/it's/m.toml").unwrap_err().contains("quotes"));
    }
}
