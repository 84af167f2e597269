//! The admin console in a setup: its option, the prompt, and the steps to the first sign-in.

use mailrook_config::{Config, ListenAddress};
use mailrook_types::Address;

use crate::{configuration, ports, questions};

/// Default listen address of the console.
pub const DEFAULT_ADDRESS: &str = "*:8443";

/// Listen address of the console; `None` leaves it off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsoleAddress(pub Option<ListenAddress>);

impl ConsoleAddress {
    /// Parses the value of `--console`.
    pub fn parse(text: &str) -> Result<ConsoleAddress, String> {
        match ListenAddress::parse(text) {
            _ if text == "none" => Ok(ConsoleAddress(None)),
            Ok(ListenAddress::Unix(_)) | Err(_) => Err(format!(
                "expected an address and port, such as 10.0.0.1:8443 or {DEFAULT_ADDRESS}, or none"
            )),
            Ok(address) => Ok(ConsoleAddress(Some(address))),
        }
    }

    /// True if the configuration already has this console address, or has no console yet.
    pub fn fits(&self, config: &Config) -> bool {
        let configured = &config.admin.listen_tls;
        configured.is_empty() || self.0.iter().any(|address| configured.contains(address))
    }
}

/// Asks whether to enable the console at its default address, if that address is free.
pub fn offer() -> Option<ListenAddress> {
    let address = ListenAddress::parse(DEFAULT_ADDRESS).ok()?;
    let is_free = ports::closed_port("console", &address).is_none();
    let question = format!("Enable the web admin console on {address}?");
    (is_free && questions::accepts_offer(&question)).then_some(address)
}

/// Adds the console to the text of a configuration file.
pub fn enabled_in(text: &str, address: &ListenAddress) -> String {
    let setting = format!(
        "# Admin console and API, over TLS.\nlisten_tls = [{}]\n",
        configuration::quoted(address)
    );
    configuration::with_setting(text, "[admin]", &setting)
}

/// URL of the console, if it listens on a known port.
pub fn url(config: &Config) -> Option<String> {
    let (host, port) = match config.admin.listen_tls.first()? {
        ListenAddress::Tcp(address) if address.ip().is_loopback() => ("localhost", address.port()),
        ListenAddress::Tcp(address) => (config.hostname.as_str(), address.port()),
        ListenAddress::Any(port) => (config.hostname.as_str(), *port),
        ListenAddress::Unix(_) | ListenAddress::Systemd(_) => return None,
    };
    Some(format!("https://{host}:{port}/"))
}

/// Explains how the first administrator signs in, or how to enable the console.
pub fn instructions(config: &Config, program: &str, account: Option<&Address>) -> String {
    if config.admin.listen_tls.is_empty() {
        return format!(
            "\nThe web admin console is off. To enable it:\n  {program} setup --console\n"
        );
    }
    let account = account.map_or("ADDRESS".to_owned(), Address::to_string);
    format!(
        "\nAdmin console: {} (in the firewall, open its port only to administrators)\n\
         To sign in, create a token:\n  \
         {program} admin token add first --role site --expires 1d\n\
         Or make an account an administrator; its mail clients then need app passwords:\n  \
         {program} admin set {account} --role site\n  \
         {program} admin second-factor {account}\n",
        url(config).as_deref().unwrap_or("on")
    )
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    const BASE: &str = "hostname = \"m.test\"\n[[tls.certificate]]\nchain = \"a\"\nkey = \"b\"\n";

    fn parsed(text: &str) -> Config {
        Config::parse(text, Path::new("/etc/mailrook/mailrook.toml")).unwrap()
    }

    #[test]
    fn console_is_added_to_an_existing_admin_table() {
        let off = format!("{BASE}[admin]\nsocket = \"/run/a\"\n[log]\n");
        assert!(instructions(&parsed(&off), "mailrook", None).contains("setup --console"));
        let on = parsed(&enabled_in(&off, &ListenAddress::Any(8443)));
        assert_eq!(on.admin.socket, Path::new("/run/a"));
        assert!(instructions(&on, "mailrook", None).contains("https://m.test:8443/"));
    }

    #[test]
    fn option_must_agree_with_an_enabled_console() {
        let on = parsed(&enabled_in(BASE, &ListenAddress::Any(8443)));
        for (option, fits) in [(DEFAULT_ADDRESS, true), ("*:9443", false), ("none", false)] {
            let option = ConsoleAddress::parse(option).unwrap();
            assert_eq!(option.fits(&on), fits, "{option:?}");
            assert!(option.fits(&parsed(BASE)));
        }
        assert!(ConsoleAddress::parse("unix:/run/a").is_err());
    }
}
