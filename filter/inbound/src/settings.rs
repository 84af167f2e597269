//! Settings of the spam filter, with the reasons for their defaults.

use std::time::Duration;

use mailrook_dns::{DnsName, dns_list::DnsList};
use mailrook_net::IpNetwork;

use crate::{GreylistSettings, SpamScore};

/// Settings of the spam filter.
#[derive(Clone, Debug)]
pub struct SpamFilterSettings {
    /// Enables the built-in filter. If false, only the hooks run.
    pub enabled: bool,
    /// Networks whose mail bypasses the filter.
    pub trusted_networks: Vec<IpNetwork>,
    /// Score at which a message goes to Junk.
    pub junk_score_min: SpamScore,
    /// Score at which a message is rejected. Off by default, because the only trace of a false
    /// positive would be the sender's complaint.
    pub refuse_score_min: Option<SpamScore>,
    /// Forwards spam to remote hosts. Off by default, because it damages this server's reputation
    /// with them.
    pub forward_spam: bool,
    /// Handling of DMARC failures.
    pub dmarc_policy: DmarcEnforcement,
    /// Domains, including subdomains, of trusted mailing lists and forwarders, whose mail would
    /// otherwise fail DMARC.
    pub trusted_forwarders: Vec<DnsName>,
    /// DNS block and allow lists.
    pub dns_lists: Vec<DnsListSettings>,
    /// Settings of greylisting.
    pub greylist: GreylistSettings,
    /// Handling of early talkers.
    pub early_talkers: EarlyTalkerPolicy,
    /// Greeting delay for suspicious clients; others are greeted immediately. Defaults to 5
    /// seconds: postscreen uses 6, and most early talkers send within one.
    pub greeting_pause: Duration,
}

/// Handling of mail that fails DMARC (RFC 9989 §7.4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DmarcEnforcement {
    /// Files the message into Junk if the policy is reject or quarantine. Rejecting would make
    /// mailing lists unsubscribe the recipient.
    Honour,
    /// Rejects the message if the policy is reject, except from mailing lists with a good
    /// reputation.
    Refuse,
    /// Only adds to the score.
    Score,
}

/// Handling of clients that send data before the greeting or before the EHLO reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EarlyTalkerPolicy {
    /// Rejects the client. Exim does this by default (`smtp_enforce_sync`), so no real MTA talks
    /// early.
    Refuse,
    /// Adds to the score of the client's mail.
    Score,
}

/// Settings of a DNS list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsListSettings {
    /// Zone of the list, and the scores of its return codes in tenths of a point.
    pub dns: DnsList,
    /// Value to look up in the list: client address or domain.
    pub subject: DnsListSubject,
    /// Rejects listed clients at connection time.
    pub refuse: bool,
}

/// Kind of entries in a DNS list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DnsListSubject {
    /// Client addresses.
    Address,
    /// Authenticated domains and From domains.
    Domain,
}

impl Default for SpamFilterSettings {
    fn default() -> SpamFilterSettings {
        SpamFilterSettings {
            enabled: true,
            trusted_networks: IpNetwork::loopback().to_vec(),
            // SpamAssassin's default. No single rule reaches it, except a sufficiently trained
            // classifier.
            junk_score_min: SpamScore(50),
            refuse_score_min: None,
            forward_spam: false,
            dmarc_policy: DmarcEnforcement::Honour,
            trusted_forwarders: Vec::new(),
            // Public lists have terms of use and refuse public resolvers, so each site must choose
            // its own.
            dns_lists: Vec::new(),
            greylist: GreylistSettings::default(),
            early_talkers: EarlyTalkerPolicy::Refuse,
            greeting_pause: Duration::from_secs(5),
        }
    }
}
