//! Table `[local]`: mail from local programs and for system users.

use std::path::{Path, PathBuf};

use mailrook_types::{Address, AddressPattern};
use serde::{Serialize, Serializer};

use super::{
    DEFAULT_DATA_DIR,
    declaration::settings,
    reader::ConfigReader,
    value::{self, number, parsed_string, string_list},
};

/// Default spool for local mail when the data directory is the default one, which other users
/// cannot access.
pub const DEFAULT_SPOOL: &str = "/var/spool/mailrook";

settings! {
    /// Local mail: messages that programs on this host (cron, PHP) send with `mailrook sendmail`,
    /// and mail for system users.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct LocalMailConfig(data_dir: &Path) for Plain("local") {
        /// Recipient of mail for `root`, `cron`, `www-data` and other system users.
        #[serde(serialize_with = "as_text", skip_serializing_if = "Option::is_none")]
        mail_to: Option<Address>, parsed_string(address), example("admin@example.org"),
            default_is("the site's postmaster");
        /// Sender addresses that local programs may use in addition to those in the hosted domains:
        /// `"cron@example.org"`, `"@example.org"` or `"@*.example.org"`.
        #[serde(serialize_with = "as_texts")]
        senders: Vec<AddressPattern> = [], string_list(AddressPattern::parse);
        /// Maximum messages per system user and hour; 0 means no limit.
        messages_per_hour: u64 = 1000, number(0, 1_000_000_000);
        /// Maximum total recipients per system user and hour; 0 means no limit.
        recipients_per_hour: u64 = 10000, number(0, 1_000_000_000);
        /// Directory in which `sendmail` leaves mail for the server to pick up. With a non-default
        /// `data_dir`, the default is its subdirectory `spool`, which other users cannot access:
        /// set this key so that their programs can send mail.
        spool: PathBuf = (DEFAULT_SPOOL), value::path => |default| spool_for(data_dir, default);
    }
}

fn as_text<S: Serializer>(value: &Option<Address>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&value.as_ref().map(Address::to_string).unwrap_or_default())
}

fn as_texts<S: Serializer>(values: &[AddressPattern], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(values.iter().map(AddressPattern::to_string))
}

fn address(text: &str) -> Result<Address, String> {
    Address::parse(text).map_err(|error| format!("{text:?} is not a valid address: {error}"))
}

fn spool_for(data_dir: &Path, default: PathBuf) -> PathBuf {
    match data_dir == Path::new(DEFAULT_DATA_DIR) {
        true => default,
        false => data_dir.join("spool"),
    }
}

/// Returns the spool directory, even if the configuration is invalid or unreadable, because local
/// programs must still be able to send mail.
pub fn spool_path(config: &Path) -> PathBuf {
    let text =
        mailrook_net::read_text_file(config, crate::source::FILE_BYTES_MAX).unwrap_or_default();
    let config = std::path::absolute(config).unwrap_or_else(|_| config.to_owned());
    let environment = crate::Environment::of_process();
    let reader = ConfigReader::new(&text, config.parent().unwrap_or(Path::new("/")))
        .with_environment(&environment);
    let document = reader.parse_recoverable();
    let root = reader.root(&document);
    let data_dir = root.get("data_dir", value::path);
    let data_dir = data_dir.unwrap_or_else(|| DEFAULT_DATA_DIR.into());
    LocalMailConfig::read(&root.table("local"), &data_dir).spool
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{assert_shown_whole, parse};

    #[test]
    fn local_mail_is_read() {
        let config = parse("[local]\nmail_to = 'admin@a.test'\nsenders = ['@b.test']").unwrap();
        assert_eq!(config.local.spool, Path::new(DEFAULT_SPOOL));
        assert_shown_whole(&config);
    }
}
