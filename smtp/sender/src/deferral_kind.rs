//! Deferrals on which a later attempt depends, and their stored form.
//!
//! The store keeps only the text of a recipient's last status. That of these deferrals is a format
//! that older releases read too: only this file may write or read it, and it must not be reworded.

use std::fmt::Display;

use mailrook_store_api::shard::QueuedRecipient;
use mailrook_types::Address;

use crate::{
    DeliveryDiagnostic,
    shaping::{POSTPONED_STATUS, PauseScope, replies},
};

/// Kind of a deferral.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DeferralKind {
    /// This postmaster has no recipient. Its mail does not expire, because the address must always
    /// work (RFC 5321 §4.5.1).
    VacantPostmaster(Address),
    /// The message still needs its journal reports.
    JournalPending,
    /// The job waits for its turn at a provider.
    Postponed,
    /// This host was unreachable or refused the connection. It is empty if none was found.
    Unreachable(String),
}

impl DeferralKind {
    /// Decodes a recipient's last status.
    pub(crate) fn of(recipient: &QueuedRecipient) -> Option<DeferralKind> {
        DeliveryDiagnostic::parse(recipient.last_diagnostic.as_deref()?).kind()
    }
}

/// True if the last attempt for this recipient found no postmaster.
pub fn awaits_postmaster(recipient: &QueuedRecipient) -> bool {
    matches!(DeferralKind::of(recipient), Some(DeferralKind::VacantPostmaster(_)))
}

/// True if this recipient was last deferred by a provider's limit, or postponed for a pause or rate.
/// A limit on one message or mailbox does not count.
pub fn is_throttled(recipient: &QueuedRecipient) -> bool {
    let last = recipient.last_diagnostic.as_deref().map(DeliveryDiagnostic::parse);
    last.is_some_and(|last| match (last.kind(), &last.reason) {
        (Some(DeferralKind::Postponed), Some(reason)) => !PauseScope::is_individual_in(reason),
        _ => replies::is_general_limit(&last, &recipient.address),
    })
}

impl DeliveryDiagnostic {
    pub(crate) fn vacant_postmaster(postmaster: &Address) -> DeliveryDiagnostic {
        let reason = format!("{postmaster} has no recipient, and needs an alias");
        // RFC 3463 §3.4: the system is incorrectly configured.
        DeliveryDiagnostic::local("4.3.5", reason)
    }

    /// A DSN may quote this status, so it does not reveal the journal.
    pub(crate) fn journal_pending() -> DeliveryDiagnostic {
        // RFC 3463 §3.4: other mail system status.
        DeliveryDiagnostic::local("4.3.0", "temporary failure while preparing the delivery")
    }

    /// Creates a locally generated status about a remote host.
    pub(crate) fn about_host(host: &str, status: &str, why: impl Display) -> DeliveryDiagnostic {
        let local = DeliveryDiagnostic::local(status, format!("{host}: {why}"));
        DeliveryDiagnostic { remote: Some(host.to_owned()), ..local }
    }

    /// Decodes the kind. It compares whole statuses, because others can quote a remote host.
    pub(crate) fn kind(&self) -> Option<DeferralKind> {
        let (status, reason) = (self.status.as_str(), self.reason.as_deref().unwrap_or_default());
        let postmaster = reason.split(' ').next().and_then(|word| Address::parse(word).ok());
        if let Some(postmaster) = postmaster.filter(|to| *self == Self::vacant_postmaster(to)) {
            return Some(DeferralKind::VacantPostmaster(postmaster));
        }
        match &self.reply {
            // RFC 5321 §3.8: the service is closing, whatever the command was.
            Some(reply) if reply.starts_with("421") => {
                self.remote.clone().map(DeferralKind::Unreachable)
            }
            None if status == POSTPONED_STATUS => Some(DeferralKind::Postponed),
            // RFC 3463 §3.5: network and routing; §3.8, X.7.5: TLS failed.
            None if status.starts_with("4.4.") || status == "4.7.5" => {
                let host = reason.split_once(": ").map_or("", |(host, _)| host);
                Some(DeferralKind::Unreachable(host.to_owned()))
            }
            _ => (*self == Self::journal_pending()).then_some(DeferralKind::JournalPending),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{DeferralKind::*, *};
    use crate::testing::{address, recipient};

    const VACANCY: &str = "postmaster@a.test has no recipient, and needs an alias (4.3.5)";
    const JOURNAL: &str = "temporary failure while preparing the delivery (4.3.0)";

    fn stored_kind(text: &str) -> Option<DeferralKind> {
        let last_diagnostic = Some(text.to_owned());
        DeferralKind::of(&QueuedRecipient { last_diagnostic, ..recipient("a@a.test") })
    }

    #[test]
    fn deferrals_keep_the_wording_of_0_4_0() {
        let postmaster = address("postmaster@a.test");
        let down = || Unreachable("mx.test".to_owned());
        for (status, kind, stored) in [
            (
                DeliveryDiagnostic::vacant_postmaster(&postmaster),
                VacantPostmaster(postmaster.clone()),
                VACANCY,
            ),
            (DeliveryDiagnostic::journal_pending(), JournalPending, JOURNAL),
            (
                DeliveryDiagnostic::local(POSTPONED_STATUS, "delivery to gmail is resuming"),
                Postponed,
                "delivery to gmail is resuming (4.4.5)",
            ),
            (
                DeliveryDiagnostic::about_host("mx.test", "4.4.1", "no connection: timed out"),
                down(),
                "mx.test: no connection: timed out (4.4.1)",
            ),
            (
                DeliveryDiagnostic::from_remote("mx.test", "4.3.2", "421 4.3.2 closing"),
                down(),
                "mx.test said: 421 4.3.2 closing",
            ),
        ] {
            assert_eq!(status.to_string(), stored);
            assert_eq!([status.kind(), stored_kind(stored)], [Some(kind.clone()), Some(kind)]);
        }
    }

    #[test]
    fn limit_on_one_message_or_mailbox_does_not_throttle_the_destination() {
        for (last, expected) in [
            ("mx.test is throttling delivery: 421 4.7.28 slow down (4.4.5)", true),
            ("mx.test is throttling delivery for a.test: 421 4.7.28 slow down (4.4.5)", true),
            ("delivery to mx.test is resuming (4.4.5)", true),
            ("mx.test said: 450 4.7.1 <a@a.test>: Recipient address rejected: rate limit", true),
            ("mx.test is throttling delivery to a@a.test: 450 4.2.1 too fast (4.4.5)", false),
            ("mx.test is throttling the message <m>: 421 4.7.26 rate limited (4.4.5)", false),
            ("mx.test said: 451 4.7.1 <a@a.test>: rate limit exceeded", false),
            ("mx.test said: 421 4.7.26 rate limited", false),
        ] {
            let last_diagnostic = Some(last.to_owned());
            let to = QueuedRecipient { last_diagnostic, ..recipient("a@a.test") };
            assert_eq!(is_throttled(&to), expected, "{last}");
        }
    }

    /// Covers every sequence of up to three imitations.
    #[test]
    fn words_of_a_remote_host_do_not_change_the_kind() {
        let parts =
            ["", VACANCY, JOURNAL, "mx.other.test said: 421 ", "mx.other.test: ", " (4.4.1)"];
        for number in 0..parts.len().pow(3) {
            let words = [1, 6, 36].map(|unit| parts[number / unit % parts.len()]).concat();
            let down = Some(Unreachable("mx.test".to_owned()));
            let said = |code| {
                DeliveryDiagnostic::from_remote("mx.test", "4.0.0", format!("{code} {words}"))
            };
            for (status, kind) in [
                (said(451), None),
                (said(354), None),
                (said(421), down.clone()),
                (DeliveryDiagnostic::about_host("mx.test", "4.3.0", &words), None),
                (DeliveryDiagnostic::about_host("mx.test", "4.4.2", &words), down),
            ] {
                assert_eq!(stored_kind(&status.to_string()), kind, "{status}");
            }
        }
    }
}
