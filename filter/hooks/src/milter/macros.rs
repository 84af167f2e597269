//! Macros: named values that go with milter commands, as in Sendmail.
//!
//! By default, each stage sends the same macros as Postfix. The milter may request others.

use mailrook_types::ReversePath;

use super::negotiation::NegotiatedOptions;
use crate::envelope::{HookClientInfo, MailFrom, RcptTo};

/// Stage of the protocol with macros of its own, numbered as in `SMFIM_…`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MacroStage {
    Connect = 0,
    Hello = 1,
    Mail = 2,
    Rcpt = 3,
    Data = 4,
    EndOfMessage = 5,
    EndOfHeader = 6,
}

impl MacroStage {
    fn defaults(self) -> &'static [&'static str] {
        match self {
            MacroStage::Connect => {
                &["j", "{daemon_name}", "v", "_", "{client_addr}", "{client_name}", "{client_port}"]
            }
            MacroStage::Hello => &["{tls_version}", "{cipher}"],
            MacroStage::Mail => {
                &["{auth_type}", "{auth_authen}", "{mail_addr}", "{mail_host}", "{mail_mailer}"]
            }
            MacroStage::Rcpt => &["{rcpt_addr}", "{rcpt_host}", "{rcpt_mailer}"],
            MacroStage::Data | MacroStage::EndOfHeader | MacroStage::EndOfMessage => &["i"],
        }
    }
}

/// Values for the macros.
#[derive(Clone, Copy, Debug)]
pub(super) struct MacroContext<'a> {
    pub(super) client: &'a HookClientInfo,
    pub(super) sender: &'a MailFrom,
    /// Set at [`MacroStage::Rcpt`].
    pub(super) recipient: Option<&'a RcptTo>,
    /// ID of the message in the logs; empty before it arrives.
    pub(super) id: &'a str,
}

impl MacroContext<'_> {
    /// Encodes names and values, each with its NUL. Unknown values are left out, as in Sendmail.
    pub(super) fn encode_macros(&self, stage: MacroStage, options: &NegotiatedOptions) -> Vec<u8> {
        let mut list = Vec::new();
        let mut add = |name: &str| {
            if let Some(value) = self.value(name.trim_matches(['{', '}'])) {
                for text in [name, &value] {
                    list.extend(text.bytes().filter(|b| *b != 0));
                    list.push(0);
                }
            }
        };
        match options.macros(stage as usize) {
            Some(chosen) => chosen.iter().for_each(|name| add(name)),
            None => stage.defaults().iter().for_each(|name| add(name)),
        }
        list
    }

    fn value(&self, name: &str) -> Option<String> {
        let client = self.client;
        let sender = match &self.sender.reverse_path {
            ReversePath::Null => None,
            ReversePath::Address(address) => Some(address),
        };
        let recipient = self.recipient.map(|recipient| &recipient.address);
        let tls = client.tls.as_ref();
        match name {
            "j" => Some(client.hostname.to_string()),
            "v" => Some(concat!("Mailrook ", env!("CARGO_PKG_VERSION")).to_owned()),
            "daemon_name" => Some("mailrook".to_owned()),
            "_" => Some(match client.ip {
                Some(ip) => format!("{} [{ip}]", client.display_name()),
                None => client.display_name(),
            }),
            "client_addr" => client.ip.map(|ip| ip.to_string()),
            "client_name" => Some(client.display_name()),
            "client_port" => (client.port != 0).then(|| client.port.to_string()),
            "tls_version" => tls.map(|tls| tls.version.clone()),
            "cipher" => tls.map(|tls| tls.cipher.clone()),
            // The actual mechanism is no longer known. Milters only test whether the macro is set
            // (opendkim: "is authenticated").
            "auth_type" => client.user.as_ref().map(|_| "PLAIN".to_owned()),
            "auth_authen" | "auth_author" => client.user.clone(),
            "mail_addr" => Some(sender.map_or(String::new(), ToString::to_string)),
            "mail_host" => sender.map(|address| address.domain.to_string()),
            "mail_mailer" => Some("esmtp".to_owned()),
            "rcpt_addr" => recipient.map(ToString::to_string),
            "rcpt_host" => recipient.map(|address| address.domain.to_string()),
            "rcpt_mailer" => recipient.map(|_| "local".to_owned()),
            "i" => (!self.id.is_empty()).then(|| self.id.to_owned()),
            _ => None,
        }
    }
}
