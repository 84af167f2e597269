//! Client rule: checks that the client behaves and is configured like a real MTA.

use mailrook_dns::dns_list::ReverseDnsStatus;

use crate::{SpamScore, spam_report::SpamReport};

/// Score for a client without reverse DNS. Gmail and others reject such clients, so almost every
/// real MTA has it.
const NO_REVERSE_NAME: SpamScore = SpamScore(15);

/// Score if the reverse DNS name does not resolve back to the address; often just a
/// misconfiguration.
const REVERSE_NAME_UNCONFIRMED: SpamScore = SpamScore(8);

/// Score if the HELO name is not a valid host name. RFC 5321 §4.1.4 forbids rejecting mail for
/// this.
const HELLO_NOT_HOSTNAME: SpamScore = SpamScore(10);

/// Score for an early talker: a client that sends data before its turn.
const EARLY_TALKER: SpamScore = SpamScore(30);

/// Properties of an SMTP client that the client rule scores.
pub(crate) struct ClientFacts<'a> {
    pub(crate) name: &'a ReverseDnsStatus,
    pub(crate) hello_is_name: bool,
    pub(crate) spoke_early: bool,
}

/// Scores the client.
pub(crate) fn score_client(client: &ClientFacts<'_>, report: &mut SpamReport) {
    match client.name {
        ReverseDnsStatus::Confirmed(_) => {}
        ReverseDnsStatus::Unconfirmed(_) => {
            report.add_match("REVERSE_NAME_UNCONFIRMED", REVERSE_NAME_UNCONFIRMED);
        }
        ReverseDnsStatus::NoName => report.add_match("NO_REVERSE_NAME", NO_REVERSE_NAME),
        ReverseDnsStatus::LookupFailed(_) => report.add_unknown("reverse-name"),
    }
    if !client.hello_is_name {
        report.add_match("HELLO_NO_NAME", HELLO_NOT_HOSTNAME);
    }
    if client.spoke_early {
        report.add_match("EARLY_TALKER", EARLY_TALKER);
    }
}

#[cfg(test)]
mod tests {
    use mailrook_dns::{DnsName, resolve::LookupError};

    use super::*;

    #[test]
    fn mail_servers_have_names() {
        let judged = |name: ReverseDnsStatus, hello_is_name, spoke_early| {
            let mut report = SpamReport::default();
            let client = ClientFacts { name: &name, hello_is_name, spoke_early };
            score_client(&client, &mut report);
            (report.score().0, report.has_unknown())
        };
        let name = || DnsName::parse("mx.a.test").unwrap();
        assert_eq!(judged(ReverseDnsStatus::Confirmed(name()), true, false), (0, false));
        assert_eq!(judged(ReverseDnsStatus::Unconfirmed(name()), true, false), (8, false));
        assert_eq!(judged(ReverseDnsStatus::NoName, false, true), (55, false));
        let unknown = ReverseDnsStatus::LookupFailed(LookupError::Timeout);
        assert_eq!(judged(unknown, true, false), (0, true));
    }
}
