//! Tables `[[hook]]`: external filters, in the order in which they run.

use std::{
    fmt,
    net::{Ipv6Addr, SocketAddr},
    path::PathBuf,
};

use serde::{Serialize, Serializer};

use super::{
    Config,
    declaration::settings,
    reader::TableReader,
    value::{TimeSpan, choice, parsed_string, path, single_line, span, string_list},
};

/// Maximum number of hooks. They run sequentially for each message.
const HOOKS_MAX: usize = 16;

settings! {
    /// [External filters](../guides/inbound/milters.md), run in order; each sees the changes made
    /// by the previous one.
    pub(super) struct HookKeys for Array("hook") {
        /// Protocol: `"milter"` is the filter protocol of Postfix and Sendmail; `"rspamd"` uses
        /// HTTP to rspamd's normal worker.
        kind: Option<HookProtocolConfig>, choice(KINDS), required, agree(Front), shown("milter");
        /// Address of the filter: `"HOST:PORT"` or `"unix:PATH"`.
        address: Option<HookAddressConfig>, parsed_string(HookAddressConfig::parse), required,
            shown("127.0.0.1:8891");
        /// Unique name of the filter in logs, header fields and metrics.
        name: Option<String>, single_line, default_is("the address"), shown("opendkim");
        /// Mail to filter: from remote hosts (`"inbound"`), from users (`"submission"`), or over
        /// LMTP (`"lmtp"`).
        applies_to: Vec<HookMailSource> = ["inbound"], string_list(judged), agree(Front);
        // The maximum equals the time limit for all filters together. Virus scanners take seconds.
        /// Timeout for each response. In addition, all filters share a budget of 18 seconds per
        /// SMTP command and 90 seconds per message.
        timeout: TimeSpan = "20s", span("100ms", "90s");
        /// Action if the filter does not respond: `"accept"` passes the message and marks it,
        /// `"defer"` returns a temporary failure.
        on_failure: HookFailureConfig = "accept", choice(FAILING), agree(Front);
        /// File that contains only the password, for rspamd only.
        password_file: Option<PathBuf>, path, example("/etc/mailrook/rspamd-password");
        /// Address of rspamd's controller, which then learns the mail that users report or rescue,
        /// and that of `mailrook bayes train`. Also for rspamd as a milter.
        controller: Option<HookAddressConfig>, parsed_string(HookAddressConfig::parse),
            example("127.0.0.1:11334");
        /// File that contains only the controller's `enable_password`. Without it, `password_file`
        /// is used.
        controller_password_file: Option<PathBuf>, path,
            example("/etc/mailrook/rspamd-controller-password");
    }
}

/// Settings of a filter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HookConfig {
    /// Protocol of the filter.
    pub kind: HookProtocolConfig,
    /// Address that the filter listens on.
    pub address: HookAddressConfig,
    /// Name in logs and header fields.
    pub name: String,
    /// Mail sources that the filter applies to; never empty.
    pub applies_to: Vec<HookMailSource>,
    /// Timeout for each response.
    pub timeout: TimeSpan,
    /// Action when the filter does not respond.
    pub on_failure: HookFailureConfig,
    /// File containing the rspamd password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_file: Option<PathBuf>,
    /// Address of rspamd's controller.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub controller: Option<HookAddressConfig>,
    /// File containing the controller's password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub controller_password_file: Option<PathBuf>,
}

/// Protocol of a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum HookProtocolConfig {
    /// The milter protocol of Sendmail and Postfix.
    Milter,
    /// The HTTP protocol of rspamd's normal worker.
    Rspamd,
}

/// Source of mail that a filter applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum HookMailSource {
    /// Inbound mail from remote hosts.
    Inbound,
    /// Mail submitted by users.
    Submission,
    /// Mail that another MTA delivers over LMTP.
    Lmtp,
}

/// Action when a filter does not respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum HookFailureConfig {
    /// Accepts the message and marks it.
    Accept,
    /// Defers the message.
    Defer,
}

/// Address that a filter listens on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HookAddressConfig {
    /// `127.0.0.1:8891`, `filter.example.org:11333`
    Tcp {
        /// Host name or IP address; IPv6 addresses have no brackets.
        host: String,
        /// Port number; never 0.
        port: u16,
    },
    /// `unix:/run/opendkim/opendkim.sock`
    Unix(PathBuf),
}

impl HookAddressConfig {
    fn parse(text: &str) -> Result<HookAddressConfig, String> {
        let wrong = || {
            format!(
                "{text:?} is not a filter address; use \"127.0.0.1:8891\", \"[::1]:8891\", \
                 \"filter.example.org:8891\" or \"unix:/run/filter.sock\""
            )
        };
        if let Some(path) = text.strip_prefix("unix:") {
            let absolute = path.starts_with('/');
            return absolute.then(|| HookAddressConfig::Unix(path.into())).ok_or_else(wrong);
        }
        let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
        let port = port.parse().ok().filter(|port| *port > 0);
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let is_host = match bare {
            Some(v6) => v6.parse::<Ipv6Addr>().is_ok(),
            None => {
                let fits = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_');
                !host.is_empty() && host.bytes().all(fits)
            }
        };
        match port {
            Some(port) if is_host => {
                Ok(HookAddressConfig::Tcp { host: bare.unwrap_or(host).to_owned(), port })
            }
            _ => Err(wrong()),
        }
    }
}

impl From<SocketAddr> for HookAddressConfig {
    fn from(address: SocketAddr) -> HookAddressConfig {
        HookAddressConfig::Tcp { host: address.ip().to_string(), port: address.port() }
    }
}

impl fmt::Display for HookAddressConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HookAddressConfig::Tcp { host, port } if host.contains(':') => {
                write!(f, "[{host}]:{port}")
            }
            HookAddressConfig::Tcp { host, port } => write!(f, "{host}:{port}"),
            HookAddressConfig::Unix(path) => write!(f, "unix:{}", path.display()),
        }
    }
}

impl Serialize for HookAddressConfig {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Reads all `[[hook]]` tables and reports errors.
pub(super) fn read(root: &TableReader<'_, '_>) -> Vec<HookConfig> {
    let tables = root.tables("hook");
    if let Some((entry, line)) = tables.get(HOOKS_MAX) {
        let text = format!("hook: at most {HOOKS_MAX} filters are allowed");
        entry.reader.report(Some(*line), text);
    }
    let mut hooks: Vec<HookConfig> = Vec::new();
    for (entry, line) in &tables {
        let Some(hook) = read_hook(entry, *line) else {
            continue;
        };
        if hooks.iter().any(|other| other.name == hook.name) {
            let name = &hook.name;
            let text = format!(
                "hook: another filter is already named {name:?}; give this one a unique name"
            );
            entry.reader.report(Some(*line), text);
        }
        hooks.push(hook);
    }
    hooks
}

const KINDS: &[(&str, HookProtocolConfig)] =
    &[("milter", HookProtocolConfig::Milter), ("rspamd", HookProtocolConfig::Rspamd)];

const FAILING: &[(&str, HookFailureConfig)] =
    &[("accept", HookFailureConfig::Accept), ("defer", HookFailureConfig::Defer)];

fn read_hook(entry: &TableReader<'_, '_>, line: usize) -> Option<HookConfig> {
    let HookKeys {
        kind,
        address,
        name,
        applies_to,
        timeout,
        on_failure,
        password_file,
        controller,
        controller_password_file,
    } = HookKeys::read(entry);
    for (name, example) in [("kind", "\"milter\""), ("address", "\"127.0.0.1:8891\"")] {
        if entry.line_of(name).is_none() {
            let text = format!("hook: {name} is missing; for example, {name} = {example}");
            entry.reader.report(Some(line), text);
        }
    }
    if applies_to.is_empty() {
        let text = "hook.applies_to: expected at least one entry; to disable the hook, remove it";
        entry.reader.report(entry.line_of("applies_to"), text);
    }
    if kind == Some(HookProtocolConfig::Milter) && password_file.is_some() {
        let text = "hook.password_file requires kind = \"rspamd\"; remove it";
        entry.reader.report(entry.line_of("password_file"), text);
    }
    if controller_password_file.is_some() && entry.line_of("controller").is_none() {
        let text = "hook.controller_password_file requires hook.controller; for example, \
                    controller = \"127.0.0.1:11334\"";
        entry.reader.report(Some(line), text);
    }
    let address = address?;
    Some(HookConfig {
        kind: kind?,
        name: name.unwrap_or_else(|| address.to_string()),
        address,
        applies_to,
        timeout,
        on_failure,
        password_file,
        controller,
        controller_password_file,
    })
}

impl Config {
    /// Returns a warning for each way by which inbound mail bypasses the hooks.
    pub fn hook_bypasses(&self) -> Vec<String> {
        let has_hook =
            |source: HookMailSource| self.hook.iter().any(|hook| hook.applies_to.contains(&source));
        let mut warnings = Vec::new();
        if !has_hook(HookMailSource::Inbound) {
            return warnings;
        }
        if !self.listen.lmtp.is_empty() && !has_hook(HookMailSource::Lmtp) {
            let text = "no hook checks LMTP mail; to scan it, add \"lmtp\" to hook.applies_to";
            warnings.push(text.to_owned());
        }
        warnings
    }
}

fn judged(text: &str) -> Result<HookMailSource, String> {
    match text {
        "inbound" => Ok(HookMailSource::Inbound),
        "submission" => Ok(HookMailSource::Submission),
        "lmtp" => Ok(HookMailSource::Lmtp),
        _ => Err(format!("{text:?} is not one of \"inbound\", \"submission\", \"lmtp\"")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{assert_shown_whole, parse};

    #[test]
    fn filters_are_read_in_their_order() {
        let config = parse(
            "[[hook]]\nkind = \"milter\"\naddress = \"unix:/run/a.sock\"\n\
             [[hook]]\nkind = \"rspamd\"\naddress = \"[::1]:11333\"\nname = \"r\"\napplies_to = [\"submission\", \"inbound\"]\n\
             timeout = \"5s\"\non_failure = \"defer\"\npassword_file = \"secret\"\n\
             controller = \"[::1]:11334\"\ncontroller_password_file = \"enable\"\n",
        )
        .unwrap();
        let [first, second] = [0, 1].map(|n| &config.hook[n]);
        assert_eq!(
            (first.name.as_str(), first.kind, first.on_failure),
            ("unix:/run/a.sock", HookProtocolConfig::Milter, HookFailureConfig::Accept)
        );
        assert_eq!(first.applies_to, [HookMailSource::Inbound]);
        assert_eq!(second.kind, HookProtocolConfig::Rspamd);
        assert_eq!(second.password_file, Some("/etc/secret".into()));
        assert_eq!(second.on_failure, HookFailureConfig::Defer);
        assert_eq!(second.applies_to.len(), 2);
        assert_shown_whole(&config);
    }

    #[test]
    fn mail_that_bypasses_the_hooks_is_reported() {
        let hook = "[[hook]]\nkind = 'milter'\naddress = 'unix:/run/a.sock'\n";
        let closed = "applies_to = ['inbound', 'lmtp']\n";
        for (parts, count) in [(["", ""], 0), ([hook, ""], 1), ([hook, closed], 0)] {
            let mut config = parse(&parts.concat()).unwrap();
            config.listen.lmtp = vec![crate::ListenAddress::Any(24)];
            let warnings = config.hook_bypasses();
            assert_eq!(warnings.len(), count, "{warnings:?}");
        }
    }

    #[test]
    fn addresses_print_what_they_read() {
        for text in ["127.0.0.1:8891", "[::1]:8891", "filter.example.org:11333", "unix:/run/x.sock"]
        {
            assert_eq!(HookAddressConfig::parse(text).unwrap().to_string(), text);
        }
        for text in [
            "",
            "8891",
            ":8891",
            "host:",
            "host:0",
            "host:99999",
            "a b:1",
            "[x]:1",
            "::1:25x",
            "unix:relative",
            "inet:8891@localhost",
        ] {
            assert!(HookAddressConfig::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (hook, expected) in [
            (
                "name = \"x\"",
                "5: hook: kind is missing; for example, kind = \"milter\"\n5: hook: address is \
                 missing; for example, address = \"127.0.0.1:8891\"",
            ),
            (
                "kind = \"miltre\"\naddress = \"a:1\"",
                "6: hook.kind: \"miltre\" is not one of \"milter\", \"rspamd\"; did you mean \"milter\"?",
            ),
            (
                "kind = \"milter\"\naddress = \"a:1\"\napplies_to = []\npassword_file = \"x\"",
                "8: hook.applies_to: expected at least one entry; to disable the hook, remove \
                 it\n9: hook.password_file requires kind = \"rspamd\"; remove it",
            ),
            (
                "kind = \"milter\"\naddress = \"a:1\"\napplies_to = [\"all\"]",
                "8: hook.applies_to: \"all\" is not one of \"inbound\", \"submission\", \"lmtp\"",
            ),
        ] {
            assert_eq!(parse(&format!("[[hook]]\n{hook}\n")).unwrap_err(), expected);
        }
        let twice = "[[hook]]\nkind = \"milter\"\naddress = \"a:1\"\n".repeat(2);
        assert_eq!(
            parse(&twice).unwrap_err(),
            "8: hook: another filter is already named \"a:1\"; give this one a unique name"
        );
        let many = (0..=HOOKS_MAX)
            .map(|n| format!("[[hook]]\nkind = \"milter\"\naddress = \"a:{}\"\n", n + 1));
        let many: String = many.collect();
        assert_eq!(parse(&many).unwrap_err(), "53: hook: at most 16 filters are allowed");
    }
}
