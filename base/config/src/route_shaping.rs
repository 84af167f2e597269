//! Values of `[[outgoing.route]]` that select a sender and shape its traffic.

use std::{fmt, net::IpAddr, time::Duration};

use mailrook_types::{Address, Domain};
use serde::{Serialize, Serializer};

use crate::value::TimeSpan;

/// Sender that a route applies to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum MailRouteSender {
    /// Envelope sender or account, in lower case.
    Address(Address),
    /// All senders and accounts of a domain.
    Domain(Domain),
}

/// Settings that a route inherits from less specific routes, each on its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct MailRouteShaping {
    /// At most one source address per address family.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub source_addresses: Vec<IpAddr>,
    /// HELO name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub helo: Option<Domain>,
    /// Maximum concurrent connections per node and provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connections: Option<u64>,
    /// Maximum rate of the cluster per provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<MessageRate>,
    /// Maximum number of messages per SMTP session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_per_session: Option<u64>,
}

/// Number of messages per period: `100/1m`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct MessageRate {
    messages: u32,
    period: Duration,
}

impl MailRouteSender {
    pub(crate) fn parse(text: &str) -> Result<MailRouteSender, String> {
        let name = text.strip_prefix('@').unwrap_or(text);
        let sender = match name.contains('@') {
            true => (Address::parse(name).ok()).map(|one| Self::Address(one.to_lowercase())),
            false => Domain::parse(name).ok().map(Self::Domain),
        };
        sender.filter(|_| !name.contains('*')).ok_or_else(|| {
            format!("{text:?} is not a sender; use \"news@example.org\" or \"example.org\"")
        })
    }
}

impl fmt::Display for MailRouteSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MailRouteSender::Address(address) => write!(f, "{address}"),
            MailRouteSender::Domain(domain) => write!(f, "{domain}"),
        }
    }
}

impl MessageRate {
    /// Reads `100/1m`, `1/5s` or `500/h`.
    pub fn parse(text: &str) -> Result<MessageRate, String> {
        let rate = text.split_once('/').and_then(|(messages, period)| {
            let period = period.trim();
            let span = TimeSpan::parse(period).or_else(|_| TimeSpan::parse(&format!("1{period}")));
            Some(MessageRate { messages: messages.trim().parse().ok()?, period: span.ok()?.0 })
        });
        rate.filter(|rate| rate.messages > 0 && (1..=86_400).contains(&rate.period.as_secs()))
            .ok_or_else(|| {
                format!(
                    "{text:?} is not a rate; use one or more messages per period of 1s to 1d, \
                     such as \"100/1m\""
                )
            })
    }

    /// Time between two messages, rounded up to milliseconds.
    pub fn interval(self) -> Duration {
        Duration::from_millis((self.period.as_millis() as u64).div_ceil(self.messages.into()))
    }
}

impl fmt::Display for MessageRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.messages, TimeSpan(self.period))
    }
}

impl Serialize for MessageRate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_round_trip_and_have_an_interval() {
        for (text, millis) in [("100/1m", 600), ("500 / h", 7_200), ("3/s", 334)] {
            let rate = MessageRate::parse(text).unwrap();
            assert_eq!(rate.interval().as_millis(), millis);
            assert_eq!(MessageRate::parse(&rate.to_string()), Ok(rate));
        }
        for text in ["100", "0/1m", "1/0s", "1/2d", "1/", "-1/s"] {
            assert!(MessageRate::parse(text).is_err(), "{text}");
        }
    }
}
