//! `mailrook sending relay …`

use std::{
    io::{self, IsTerminal},
    net::IpAddr,
};

use clap::{Args, Subcommand};
use mailrook_admin_api::{
    RelayInfo, RelayLogin, RelaySender, RelayTlsPolicy, ScriptOwner, Secret, SendingReply,
    SendingRequest,
};
use mailrook_types::Domain;

use super::{parse_owner, warn_of_omitted};
use crate::{CliError, Context, output::table, password::read_line};

/// Port of SMTP (RFC 5321 §4.5.4.2), the default as in `[[outgoing.route]]`.
const SMTP_PORT: u16 = 25;

/// Subcommands of `mailrook sending relay`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Send a sender's outbound mail through a relay host
    #[command(
        after_help = "Examples:\n  mailrook sending relay set example.org smtp.example.net\n  mailrook sending \
         relay set news@example.org smtp.example.net:587 --login news\n  mailrook sending relay set \
         --account shop@example.org 10.0.0.7:2525 --tls never\n\nThe command replaces all settings \
         of that sender. An address takes precedence over an account, and an account over\na \
         domain. Recipient domains with their own [[outgoing.route]] keep that route."
    )]
    Set {
        #[command(flatten)]
        sender: SenderArguments,
        /// Relay host; the port is 25 by default, and port 465 uses implicit TLS
        #[arg(value_parser = parse_host, value_name = "HOST[:PORT]")]
        host: (Domain, u16),
        /// TLS policy; `verified` by default with --login, otherwise `policy`
        #[arg(long, value_enum)]
        tls: Option<RelayTlsPolicy>,
        /// User name for SMTP AUTH; the password is prompted for
        #[arg(long = "login", value_name = "NAME")]
        user: Option<String>,
        /// Read the password from the first line of standard input
        #[arg(long, requires = "user")]
        password_stdin: bool,
    },
    /// List the relay hosts by sender
    #[command(after_help = "Example:\n  mailrook sending relay list")]
    List,
    /// Remove a sender's relay host
    #[command(after_help = "Example:\n  mailrook sending relay remove news@example.org")]
    Remove(SenderArguments),
}

/// Arguments that select the sender for which a relay host is set.
#[derive(Debug, Args)]
pub struct SenderArguments {
    /// Envelope sender, or its domain
    #[arg(value_parser = parse_owner, value_name = "ADDRESS|DOMAIN")]
    sender: ScriptOwner,
    /// Treat the address as an account, and match its mail with any envelope sender
    #[arg(long)]
    account: bool,
}

pub(super) fn run(command: Command, context: &Context) -> Result<(), CliError> {
    let (verb, call) = match command {
        Command::Set { sender, host: (host, port), tls, user, password_stdin } => {
            let sender = sender.resolve()?;
            let login = user.map(|user| login(user, password_stdin)).transpose()?;
            ("Set", SendingRequest::relay_set(sender, host, port, tls, login))
        }
        Command::List => return list(context),
        Command::Remove(sender) => ("Removed", SendingRequest::relay_remove(sender.resolve()?)),
    };
    let (relay, changed, warning) = context.send(call)?;
    let text = match changed {
        false => "Nothing changed.".to_owned(),
        true => format!(
            "{verb} the relay host {}:{} for the {}. The change applies to queued mail at its \
             next attempt; `mailrook queue retry --all` starts that now.",
            relay.host, relay.port, relay.sender
        ),
    };
    if let Some(warning) = &warning {
        context.output.warn(warning);
    }
    let reply = SendingReply::Relay { relay, changed, warning };
    context.output.print(&reply, || text);
    Ok(())
}

fn list(context: &Context) -> Result<(), CliError> {
    let (relays, omitted) = context.send(SendingRequest::relay_list())?;
    warn_of_omitted(omitted, context);
    let rows: Vec<_> = relays.iter().map(row).collect();
    let heads = ["SENDER", "RELAY HOST", "TLS", "USER"];
    let text = || table(&heads, &rows, "No sender has a relay host of its own.");
    (context.output).print(&SendingReply::RelayList { relays, omitted }, text);
    Ok(())
}

impl SenderArguments {
    fn resolve(self) -> Result<RelaySender, CliError> {
        let problem = match (self.sender, self.account) {
            (ScriptOwner::Account(address), true) => return Ok(RelaySender::Account(address)),
            (ScriptOwner::Account(address), false) => return Ok(RelaySender::Address(address)),
            (ScriptOwner::Domain(domain), false) => return Ok(RelaySender::Domain(domain)),
            (ScriptOwner::Domain(_), true) => "--account needs an address, not a domain",
            (ScriptOwner::Site, _) => {
                "the relay host for all senders is the [[outgoing.route]] with domain = \"*\""
            }
        };
        Err(CliError::Usage(problem.to_owned()))
    }
}

fn row(relay: &RelayInfo) -> Vec<String> {
    vec![
        relay.sender.to_string(),
        format!("{}:{}", relay.host, relay.port),
        relay.tls.to_string(),
        relay.user.clone().unwrap_or_else(|| "-".to_owned()),
    ]
}

fn login(user: String, from_stdin: bool) -> Result<RelayLogin, CliError> {
    let typed = if from_stdin {
        read_line(&mut io::stdin().lock())
    } else if io::stdin().is_terminal() {
        rpassword::prompt_password("Password for the relay host: ")
    } else {
        let text =
            "--login needs a password: use --password-stdin, or run the command on a terminal";
        return Err(CliError::Usage(text.to_owned()));
    };
    let password = typed
        .map(Secret::new)
        .map_err(|error| CliError::Refused(format!("cannot read the password: {error}")))?;
    Ok(RelayLogin { user, password })
}

/// Parses a name or an IP address, with an optional port. Brackets are allowed, as in Postfix.
fn parse_host(text: &str) -> Result<(Domain, u16), String> {
    let expected = || "expected HOST or HOST:PORT, such as smtp.example.net:587".to_owned();
    let text = text.trim();
    let has_port = !text.ends_with(']') && text.parse::<IpAddr>().is_err();
    let (host, port) = match text.rsplit_once(':').filter(|_| has_port) {
        Some((host, port)) => (host, port.parse().map_err(|_| expected())?),
        None => (text, SMTP_PORT),
    };
    let host = host.trim_matches(['[', ']']).trim_start_matches("ipv6:");
    let host = match host.parse() {
        Ok(IpAddr::V4(address)) => format!("[{address}]"),
        Ok(IpAddr::V6(address)) => format!("[ipv6:{address}]"),
        Err(_) => host.trim_end_matches('.').to_owned(),
    };
    Ok((Domain::parse_lenient(&host).map_err(|_| expected())?, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_read_as_people_type_them() {
        for (typed, meant) in [
            (" SMTP.example.net. ", "smtp.example.net:25"),
            ("[smtp.example.net]:587", "smtp.example.net:587"),
            ("192.0.2.1:2525", "[192.0.2.1]:2525"),
            ("2001:db8::1", "[ipv6:2001:db8::1]:25"),
            ("[2001:db8::1]:465", "[ipv6:2001:db8::1]:465"),
            ("[ipv6:2001:db8::1]", "[ipv6:2001:db8::1]:25"),
        ] {
            let (host, port) = parse_host(typed).unwrap();
            assert_eq!(format!("{host}:{port}"), meant);
        }
        for wrong in ["", "a.test:70000", "smtp://a.test", "us:secret@a.test"] {
            assert!(parse_host(wrong).is_err(), "{wrong}");
        }
    }
}
