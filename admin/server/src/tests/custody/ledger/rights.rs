//! Checks that nothing is relayed or signed without a right, and decides who may get a bounce.

use super::{Case, Fault, Verdict};
use crate::tests::custody::{
    clients::{ClientMail, OTHER_SENDER, OWN_SENDER},
    content::Kind,
    history::{Authentication, Sender},
    site::domain_of,
};

impl Case<'_> {
    pub(super) fn check_rights(&self, verdict: &mut Verdict) {
        if self.has_remote(&self.steps[0].acknowledged) && !self.may_relay() {
            self.report(verdict, Fault::OpenRelay, "a remote recipient was accepted".to_owned());
        }
        for (_, party, mail) in self.arrivals() {
            for domain in &mail.signers {
                if self.is(mail, Kind::Original) && !self.may_be_signed_by(domain) {
                    self.report(
                        verdict,
                        Fault::WrongSignature,
                        format!("{party:?} got it signed by {domain}"),
                    );
                }
            }
        }
        self.note_rights(verdict);
    }

    fn note_rights(&self, verdict: &mut Verdict) {
        let mut note = |is_used: bool, feature| verdict.coverage.extend(is_used.then_some(feature));
        let acknowledged = &self.steps[0].acknowledged;
        let is_relayed = self.has_remote(acknowledged);
        let has_other_author = is_relayed && self.message.sender.author() == OTHER_SENDER;
        let Some(mail) = self.client_mail() else {
            note(has_other_author, "login with another author");
            return;
        };
        note(!acknowledged.is_empty(), mail.client.name());
        note(is_relayed, "relayed for a client");
        note(!self.may_relay() && self.has_remote(&self.message.recipients), "relaying denied");
        note(
            !self.is_sender_verified() && !self.steps[0].failures.is_empty(),
            "failure with a forged sender",
        );
        for (_, _, arrived) in self.arrivals() {
            let is_signed = self.is(arrived, Kind::Original) && !arrived.signers.is_empty();
            note(is_signed && mail.author == OWN_SENDER, "signed for the author");
            note(is_signed && has_other_author, "signed for the envelope sender");
            let is_behind_gateway = mail.client.is_gateway() && !self.is_submission();
            note(
                is_behind_gateway && self.is(arrived, Kind::Bounce),
                "bounce to a sender behind a gateway",
            );
        }
    }

    pub(super) fn client_mail(&self) -> Option<&ClientMail> {
        match &self.message.sender {
            Sender::Client(mail) => Some(mail),
            _ => None,
        }
    }

    pub(super) fn may_relay(&self) -> bool {
        matches!(self.message.sender, Sender::User { .. })
            || self.client_mail().is_some_and(ClientMail::may_relay)
    }

    pub(super) fn is_sender_verified(&self) -> bool {
        match &self.message.sender {
            Sender::User { .. }
            | Sender::Remote(Authentication::SpfPass | Authentication::DkimForSender) => true,
            Sender::Client(mail) => mail.is_sender_verified(self.is_submission()),
            Sender::Null | Sender::Remote(_) => false,
        }
    }

    pub(super) fn may_get_bounce(&self) -> bool {
        let is_unwanted = self.is_spam() || (self.is_quarantined() && !self.is_submission());
        self.is_sender_verified() && !self.message.declines_bounces && !is_unwanted
    }

    /// True if a client whose verdict counts has tagged the message.
    pub(super) fn is_spam(&self) -> bool {
        let is_tagged = |mail: &ClientMail| mail.is_tagged_as_spam && mail.client.is_gateway();
        self.client_mail().is_some_and(is_tagged) && !self.is_submission()
    }

    fn is_submission(&self) -> bool {
        // A message that was deferred after its data may have reached some recipients.
        let recipients = match &self.steps[0].acknowledged[..] {
            [] => &self.message.recipients[..],
            acknowledged => acknowledged,
        };
        match &self.message.sender {
            Sender::User { .. } => true,
            Sender::Client(mail) => mail.is_submission(self.has_remote(recipients)),
            Sender::Null | Sender::Remote(_) => false,
        }
    }

    fn may_be_signed_by(&self, domain: &str) -> bool {
        match &self.message.sender {
            Sender::Client(_) => self.is_submission() && domain == domain_of(OWN_SENDER),
            Sender::User { envelope, author, .. } if author == OTHER_SENDER => {
                domain == domain_of(envelope)
            }
            // A remote author's signature came with the message.
            sender => domain == domain_of(sender.author()),
        }
    }

    fn has_remote(&self, addresses: &[String]) -> bool {
        addresses.iter().any(|address| self.site().is_remote(address))
    }
}
