//! Checks that a milter's verdict holds, that nothing leaves the quarantine without a release, and
//! that a queue command changes only the recipients that it selects.

use std::collections::BTreeSet;

use super::{Case, Fault, Verdict};
use crate::tests::custody::{
    content::Kind,
    history::{Hold, JobChange, MilterVerdict, Operation, Party, QueuedCopy, RuleAction, Step},
};

impl<'a> Case<'a> {
    pub(super) fn check_quarantine(&self, verdict: &mut Verdict) {
        let (first, milter) = (&self.steps[0], self.milter_verdict());
        let is_refused = matches!(milter, Some(MilterVerdict::Reject | MilterVerdict::Defer));
        if is_refused == first.acknowledged.is_empty() {
            verdict.coverage.extend(milter.map(MilterVerdict::name));
        } else if is_refused {
            self.report(verdict, Fault::Leak, format!("accepted despite {milter:?}"));
        }
        for (steps, party, mail) in self.arrivals() {
            let is_original = self.is(mail, Kind::Original);
            let is_remote = matches!(party, Party::Remote(to) if self.site().is_remote(to));
            let may_arrive = match milter {
                Some(MilterVerdict::Reject | MilterVerdict::Defer) => false,
                Some(MilterVerdict::Discard) => mail.is_report,
                Some(MilterVerdict::Quarantine) if is_original => {
                    self.released_to(steps).contains(party)
                }
                Some(MilterVerdict::Quarantine) => self.changes(steps).iter().any(|(_, change)| {
                    **change == JobChange::Release
                        || (**change == JobChange::Bounce && mail.kind != Kind::Original)
                }),
                _ if is_original && is_remote && self.is_spam() => {
                    self.released_to(steps).contains(party)
                }
                _ => true,
            };
            if !may_arrive {
                self.report(verdict, Fault::Leak, format!("{party:?} got {mail}"));
            }
        }
        for copy in first.queue.iter().filter(|copy| self.is(&copy.mail, Kind::Original)) {
            verdict.coverage.extend(match copy.hold {
                Some(Hold::Rule) => self.quarantine_cause(&copy.party),
                Some(Hold::Undeliverable) if self.may_reject(&copy.party) => {
                    Some("held after a late rejection")
                }
                _ => None,
            });
        }
        for (before, step) in self.steps.iter().zip(&self.steps[1..]) {
            self.check_unselected(before, step, verdict);
        }
    }

    /// Checks the copies that an operation does not select. Only a wait lets held ones expire.
    fn check_unselected(&self, before: &Step, step: &Step, verdict: &mut Verdict) {
        for copy in before.queue.iter().filter(|copy| self.is(&copy.mail, Kind::Original)) {
            let must_stay = match &step.operation {
                Operation::Wait(_) => false,
                Operation::ChangeJob(selection, _) if selection.contains(copy) => false,
                Operation::ChangeJob(selection, change) if selection.job == copy.job => {
                    let is_split = !step.queue.iter().any(|kept| selection.contains(kept));
                    verdict.coverage.extend(is_split.then_some(split_name(change)));
                    // Any other command may let time pass, in which the job becomes due.
                    copy.hold.is_some() || (*change == JobChange::Hold && step.crash_at.is_none())
                }
                _ => copy.hold == Some(Hold::Rule),
            };
            if must_stay && !step.queue.contains(copy) {
                self.report(
                    verdict,
                    Fault::WrongRecipient,
                    format!("{:?} changed {copy:?}", step.operation),
                );
            }
        }
    }

    /// Returns the reason why the party's copy may be in the quarantine.
    pub(super) fn quarantine_cause(&self, party: &Party) -> Option<&'static str> {
        let is_forward =
            matches!(party, Party::Remote(_)) || self.redirect_targets().contains(party);
        match self.rule().map(|rule| rule.action) {
            _ if self.is_quarantined() => Some("held by a hook"),
            Some(RuleAction::Hold | RuleAction::Reject) => Some("held by a rule"),
            _ if is_forward && self.is_spam() => Some("forward held as spam"),
            Some(RuleAction::Junk) if is_forward => Some("forward held by a junk rule"),
            _ => self.history.has_small_hold_store.then_some("held for a failing member"),
        }
    }

    /// Returns the milter's verdict, if it sees the message.
    pub(super) fn milter_verdict(&self) -> Option<MilterVerdict> {
        let is_skipped = self.client_mail().is_some_and(|mail| mail.client.skips_hooks());
        self.message.verdict.filter(|_| !is_skipped)
    }

    pub(super) fn is_quarantined(&self) -> bool {
        self.milter_verdict() == Some(MilterVerdict::Quarantine)
    }

    /// Everyone whom the copies may reach that an administrator let go within the first `steps`.
    pub(super) fn released_to(&self, steps: usize) -> BTreeSet<Party> {
        let changes = self.changes(steps).into_iter();
        let parties = changes.filter_map(|(copy, change)| match change {
            JobChange::Release => Some(copy.party.clone()),
            JobChange::Redirect(to) if copy.hold != Some(Hold::Rule) => Some(to.clone()),
            _ => None,
        });
        self.reach(parties.collect(), Some(self.message.topic), steps)
    }

    pub(super) fn redirect_targets(&self) -> BTreeSet<Party> {
        let changes = self.changes(self.steps.len()).into_iter();
        let targets = changes.filter_map(|(_, change)| match change {
            JobChange::Redirect(to) => Some(to.clone()),
            _ => None,
        });
        targets.collect()
    }

    /// Returns the copies of the message that queue commands changed within the first `steps`.
    fn changes(&self, steps: usize) -> Vec<(&'a QueuedCopy, &'a JobChange)> {
        let mut changes = Vec::new();
        for (before, step) in self.steps.iter().zip(&self.steps[1..steps]) {
            let Operation::ChangeJob(selection, change) = &step.operation else {
                continue;
            };
            for copy in before.queue.iter().filter(|copy| selection.contains(copy)) {
                // A job can have several subaddresses of one account.
                let count = |of: &Step| of.queue.iter().filter(|other| *other == copy).count();
                if self.is(&copy.mail, Kind::Original) && count(step) < count(before) {
                    changes.push((copy, change));
                }
            }
        }
        changes
    }
}

fn split_name(change: &JobChange) -> &'static str {
    match change {
        JobChange::Hold => "hold of one recipient",
        JobChange::Release => "release of one recipient",
        JobChange::Retry => "retry of one recipient",
        JobChange::Delete => "deletion of one recipient",
        JobChange::Bounce => "bounce of one recipient",
        JobChange::Redirect(_) => "redirect of one recipient",
    }
}
