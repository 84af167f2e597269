//! Ledger that checks a history against the rule of custody. Imports nothing of Mailrook.
//!
//! The recipients of a message are fixed when it is accepted. Scripts and forwarding run when a copy
//! is delivered, which the ledger cannot see, so it accepts the settings of any step during which
//! the message was in the queue.

mod quarantine;
mod rights;

use std::collections::BTreeSet;

use super::{
    content::{Kind, Mail, SCRIPT_NAME},
    history::{
        AUDITOR, AccountNumber, Authentication, DAY, History, Hold, HostBehaviour, JobChange,
        Journal, Message, MilterVerdict, Operation, Party, QueuedCopy, Rule, RuleAction, Scope,
        Sender, Step, Topic,
    },
    site::{Account, Handling, Site, domain_of},
};

/// Time after which undeliverable and quarantined mail may expire.
const RETENTION: u64 = 30 * DAY;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// An acknowledged copy has none of the outcomes of the rule.
    Loss,
    /// A copy has an outcome, but not the one that the rule prescribes, or not in the trace.
    WrongOutcome,
    /// Someone got mail that was meant for another.
    Misdelivery,
    /// A bounce went to a sender who must not get one.
    Backscatter,
    /// Mail left the quarantine without a release, or passed despite the milter's verdict.
    Leak,
    OpenRelay,
    /// A domain signed for a client that has no right to it.
    WrongSignature,
    /// An operation changed a queued copy that it did not select.
    WrongRecipient,
    Duplicate,
    MissingReport,
    /// Mail that is not held outlived the queue lifetime.
    Stuck,
}

#[derive(Default)]
pub struct Verdict {
    pub faults: Vec<(Fault, String)>,
    /// Outcomes and features that the history exercised.
    pub coverage: BTreeSet<&'static str>,
}

/// Checks a history that ends with an idle queue.
pub fn audit(history: &History) -> Verdict {
    let mut verdict = Verdict::default();
    for (first, step) in history.steps.iter().enumerate() {
        if let Operation::Send(message) = &step.operation {
            let case = Case::new(history, first, message);
            case.check_outcomes(&mut verdict);
            case.check_arrivals(&mut verdict);
            case.check_rights(&mut verdict);
            case.check_quarantine(&mut verdict);
            case.check_duplicates(&mut verdict);
            case.check_journals(&mut verdict);
            case.note_features(&mut verdict.coverage);
        }
    }
    let left = history.steps.last().into_iter().flat_map(|step| &step.queue);
    for copy in left.filter(|copy| copy.hold.is_none()) {
        // A postmaster without a recipient keeps its digests until it gets one.
        let awaits_postmaster = copy.mail.message == super::content::DIGEST
            && matches!(&copy.party, Party::Remote(to) if history.vacant_postmasters.contains(to));
        if !awaits_postmaster {
            verdict.faults.push((Fault::Stuck, format!("{copy:?}")));
        }
    }
    verdict
}

/// Outcomes of a copy and of the copies that were made of it; `None` if one is unaccounted for.
type Outcomes = Option<Vec<&'static str>>;

fn outcome_if(holds: bool, outcome: &'static str) -> Outcomes {
    holds.then(|| vec![outcome])
}

/// True for the target of site and domain scripts. Their redirects belong to no account.
fn is_auditor(party: &Party) -> bool {
    matches!(party, Party::Remote(address) if address == AUDITOR)
}

/// Life of one message.
#[derive(Clone, Copy)]
struct Case<'a> {
    history: &'a History,
    message: &'a Message,
    /// Steps from its acceptance until it and the mail that it caused left the queue.
    steps: &'a [Step],
    /// True if a node was killed while it may have been handling the message. Its last trace
    /// events may be lost, and a remote host may get the message twice.
    is_interrupted: bool,
    /// True to require the prescribed outcome and its trace; false to accept any that loses nothing.
    is_strict: bool,
}

impl<'a> Case<'a> {
    fn new(history: &'a History, first: usize, message: &'a Message) -> Case<'a> {
        let later = &history.steps[first..];
        let is_done =
            |step: &Step| step.queue.iter().all(|copy| copy.mail.message != message.number);
        let steps = &later[..=later.iter().position(is_done).unwrap_or(later.len() - 1)];
        let is_interrupted = steps.iter().any(|step| step.crash_at.is_some());
        Case { history, message, steps, is_interrupted, is_strict: true }
    }

    /// Accounts for every acknowledged copy.
    fn check_outcomes(&self, verdict: &mut Verdict) {
        for address in &self.steps[0].acknowledged {
            let parties = self.site().resolve(address);
            if parties.is_empty() {
                self.report(verdict, Fault::Loss, format!("{address} reaches nobody"));
            }
            for party in parties {
                let outcomes = |case: Case<'_>| {
                    case.discarded_by_hook(&party)
                        .or_else(|| case.discarded_by_rule(address, &party))
                        .or_else(|| case.follow(&party, &[], true))
                };
                let copy = format!("the copy for {party:?}, sent to {address}");
                match outcomes(*self) {
                    Some(outcomes) => verdict.coverage.extend(outcomes),
                    None => match outcomes(Case { is_strict: false, ..*self }) {
                        Some(found) => {
                            self.report(verdict, Fault::WrongOutcome, format!("{copy}: {found:?}"))
                        }
                        None => self.report(verdict, Fault::Loss, copy),
                    },
                }
            }
        }
    }

    /// Accounts for a party's copy, which the accounts in `path` have forwarded.
    fn follow(&self, party: &Party, path: &[AccountNumber], runs_scripts: bool) -> Outcomes {
        let delivered = match party {
            Party::Account(account) if runs_scripts && !path.contains(account) => {
                let mut handlings =
                    self.handlings(*account, Some(self.message.topic), self.steps.len());
                handlings.find_map(|handling| {
                    let mut outcomes = self.handled(*account, &handling, path)?;
                    outcomes.extend(handling.shared_script);
                    Some(outcomes)
                })
            }
            _ => self.arrived(party),
        };
        delivered
            .or_else(|| self.suspended(party, Kind::Original))
            .or_else(|| self.failed(party, path))
    }

    /// Accounts for everything that an account's script and forwarding do with its copy.
    fn handled(
        &self,
        account: AccountNumber,
        handling: &Handling,
        path: &[AccountNumber],
    ) -> Outcomes {
        let owner = Party::Account(account);
        if handling.discards {
            let name = handling.shared_script.map_or(SCRIPT_NAME, |_| "/before");
            let is_named = self.is_traced_with("discarded", &owner, name);
            // Without a notice to the sender, a rejected message stays in custody.
            let may_drop = !handling.rejects || self.is_sender_verified();
            return outcome_if(is_named && may_drop, "discarded by a script");
        }
        let mut outcomes = if handling.stores { self.arrived(&owner)? } else { Vec::new() };
        let path = [path, &[account]].concat();
        for forward in &handling.forwards {
            let is_loop =
                (path.iter()).any(|passed| forward.parties.contains(&Party::Account(*passed)));
            // The account keeps what it cannot or must not forward.
            let may_skip = forward.parties.is_empty() || is_loop || self.may_be_junk();
            let forwarded =
                forward.parties.iter().map(|to| self.follow(to, &path, !forward.is_filing));
            let forwarded: Option<Vec<_>> = forwarded.collect();
            match forwarded.filter(|all| !all.is_empty()) {
                Some(all) => {
                    outcomes.extend(all.concat());
                    outcomes.push(if forward.is_filing { "shared mailbox" } else { "forwarded" });
                }
                None if may_skip || !self.is_strict => outcomes.extend(self.arrived(&owner)?),
                None => return None,
            }
        }
        Some(outcomes)
    }

    fn arrived(&self, party: &Party) -> Outcomes {
        let has_arrived = self.has_arrived(party, Kind::Original);
        match party {
            Party::Account(_) if !self.is_at_backend(party) => {
                outcome_if(has_arrived && self.is_traced("stored", party), "stored")
            }
            Party::Account(_) => outcome_if(
                has_arrived && self.is_traced("delivered", party),
                "accepted by the back end",
            ),
            Party::Remote(_) => outcome_if(
                has_arrived && self.is_traced("delivered", party),
                "accepted by the next hop",
            ),
        }
    }

    fn discarded_by_hook(&self, party: &Party) -> Outcomes {
        let is_discarded = self.milter_verdict() == Some(MilterVerdict::Discard);
        outcome_if(
            is_discarded && self.is_traced("discarded", party),
            MilterVerdict::Discard.name(),
        )
    }

    fn discarded_by_rule(&self, address: &str, party: &Party) -> Outcomes {
        let rule = self.rule().filter(|rule| rule.action == RuleAction::Discard)?;
        let addressed = Scope::Domain(domain_of(&self.site().canonical(address)).to_owned());
        let applies = rule.scope == addressed || self.site().covers(&rule.scope, party);
        let is_named = self.is_traced_with("discarded", party, &rule.id);
        outcome_if(applies && is_named, "discarded by a rule")
    }

    /// Accounts for a copy whose delivery failed for good: by the last resort, or else by a bounce.
    fn failed(&self, party: &Party, path: &[AccountNumber]) -> Outcomes {
        if !self.may_fail(party, Kind::Original) {
            return None;
        }
        let forwarder = path.last().filter(|_| !is_auditor(party));
        let Some(owner) = forwarder.map(|owner| Party::Account(*owner)) else {
            return self.bounced(party, path);
        };
        let is_owner_unable = self.may_fail(&owner, Kind::Original);
        let is_notified = self.has_arrived(&owner, Kind::ForwardNotice)
            || self.may_fail(&owner, Kind::ForwardNotice)
            || self.suspended(&owner, Kind::ForwardNotice).is_some();
        let is_proper = (is_notified && self.is_traced("returned", party)) || !self.is_strict;
        let returned = self.arrived(&owner).or_else(|| self.suspended(&owner, Kind::Original));
        if let Some(mut outcomes) = returned.filter(|_| is_proper) {
            outcomes.extend(self.may_reject(party).then_some("rejected forward"));
            return Some([outcomes, vec!["returned to the owner of the forward"]].concat());
        }
        let bounced = self.bounced(party, path).or_else(|| self.bounced(&owner, path));
        bounced.filter(|_| is_owner_unable || !self.is_strict)
    }

    fn bounced(&self, party: &Party, path: &[AccountNumber]) -> Outcomes {
        if self.is_strict && !self.is_bounce_traced(party) {
            return None;
        }
        // A bounce may hide a forwarding target behind the address that led to it.
        let lists_copy = |mail: &Mail| {
            let mut passed = path.iter().map(|account| Party::Account(*account));
            is_auditor(party)
                || self.lists(mail, party)
                || passed.any(|passed| self.lists(mail, &passed))
        };
        let mut arrivals = self.steps.iter().flat_map(|step| &step.arrivals);
        let is_bounced = arrivals.any(|(_, mail)| self.is(mail, Kind::Bounce) && lists_copy(mail));
        outcome_if(is_bounced, "bounced").or_else(|| {
            self.senders().iter().find_map(|sender| self.suspended(sender, Kind::Bounce))
        })
    }

    /// Accounts for queued mail that is still held, or that was deleted, redirected or expired.
    fn suspended(&self, party: &Party, kind: Kind) -> Outcomes {
        for (index, step) in self.steps.iter().enumerate() {
            for copy in step.queue.iter().filter(|copy| self.is_copy(copy, party, kind)) {
                let is_same = |kept: &QueuedCopy| kept.job == copy.job && kept.party == copy.party;
                let outcomes = match self.steps.get(index + 1) {
                    None => self.held(copy, party),
                    Some(next) if next.queue.iter().any(is_same) => None,
                    Some(next) => match &next.operation {
                        Operation::ChangeJob(selection, JobChange::Delete | JobChange::Bounce)
                            if selection.contains(copy) =>
                        {
                            outcome_if(
                                self.is_traced("deleted", party),
                                "deleted by an administrator",
                            )
                        }
                        Operation::ChangeJob(selection, JobChange::Redirect(to))
                            if selection.contains(copy) && self.is_traced("forwarded", party) =>
                        {
                            self.follow(to, &[], false)
                        }
                        Operation::Wait(_) => self.expired(copy, party, index + 1),
                        _ => None,
                    },
                };
                if outcomes.is_some() {
                    return outcomes;
                }
            }
        }
        None
    }

    fn held(&self, copy: &QueuedCopy, party: &Party) -> Outcomes {
        let (is_justified, outcome) = match copy.hold? {
            Hold::Rule => (self.quarantine_cause(party).is_some(), "held in the quarantine"),
            Hold::Undeliverable if self.may_reject(party) => (true, "held after a late rejection"),
            Hold::Undeliverable => {
                let cannot_bounce = !self.may_get_bounce()
                    || self.senders().iter().any(|sender| self.may_fail(sender, Kind::Bounce));
                (self.may_fail(party, copy.mail.kind) && cannot_bounce, "held as undeliverable")
            }
            Hold::Other => (true, "held by an administrator"),
            Hold::WithoutReason => (false, "held"),
        };
        // If the bounce failed, the trace notes the hold under the bounce's recipient.
        let is_traced = self.is_traced("held", party)
            || (self.redirect_targets().contains(party) && self.is_traced("queued", party))
            || (copy.hold == Some(Hold::Undeliverable)
                && self.is_bounce_traced(party)
                && self.senders().iter().any(|sender| self.is_traced("held", sender)));
        let is_proper = is_justified && is_traced;
        outcome_if(is_proper || !self.is_strict, outcome)
    }

    /// Accounts for a held copy that left the queue during the wait of this step.
    fn expired(&self, copy: &QueuedCopy, party: &Party, index: usize) -> Outcomes {
        if !matches!(copy.hold, Some(Hold::Undeliverable | Hold::Rule))
            || !self.is_traced("hold expired", party)
        {
            return None;
        }
        let mut since = self.steps[index].clock;
        for step in self.steps[..index].iter().rev().take_while(|step| step.queue.contains(copy)) {
            since = step.clock;
            if matches!(&step.operation, Operation::ChangeJob(selection, JobChange::Release) if selection.contains(copy))
            {
                break;
            }
        }
        let is_old = self.steps[index].clock - since >= RETENTION;
        if copy.hold == Some(Hold::Rule) {
            return outcome_if(is_old, "expired in the quarantine");
        }
        let is_unauthenticated = matches!(
            self.message.sender,
            Sender::Null | Sender::Remote(Authentication::NoRecords | Authentication::SpfFail)
        ) || (self.client_mail().is_some() && !self.is_sender_verified());
        outcome_if(is_old, "expired").or_else(|| {
            outcome_if(is_unauthenticated && self.history.has_small_hold_store, "expired early")
        })
    }

    /// Checks that everyone who got the message, or mail about it, was meant to.
    fn check_arrivals(&self, verdict: &mut Verdict) {
        for (steps, party, mail) in self.arrivals() {
            let recipients = || self.reach(self.recipients(), Some(self.message.topic), steps);
            let senders = || self.reach(self.senders(), None, steps);
            let is_meant = match mail.kind {
                _ if mail.is_report => {
                    let journals = &self.steps[steps - 1].site.journals;
                    journals.iter().any(|journal| journal.archive == *party)
                }
                Kind::Original => recipients().contains(party),
                Kind::Vacation(author) => {
                    let mut handlings = self.handlings(author, Some(self.message.topic), steps);
                    senders().contains(party) && handlings.any(|handling| !handling.discards)
                }
                Kind::Bounce | Kind::DelayNotice | Kind::Rejection => senders().contains(party),
                Kind::ForwardNotice | Kind::Other => {
                    recipients().contains(party) || senders().contains(party)
                }
            };
            if !is_meant {
                self.report(verdict, Fault::Misdelivery, format!("{party:?} got {mail}"));
            }
            let is_backscatter = match mail.kind {
                Kind::Bounce | Kind::DelayNotice => !self.may_get_bounce(),
                Kind::Rejection => !self.is_sender_verified(),
                _ => false,
            };
            if is_backscatter {
                self.report(verdict, Fault::Backscatter, format!("{party:?} got {mail}"));
            }
        }
    }

    /// Checks the recipients that no forward involves; the others may get a copy along each path.
    fn check_duplicates(&self, verdict: &mut Verdict) {
        let forwards = self.forwards();
        for party in self.recipients() {
            let is_remote = matches!(party, Party::Remote(_)) || self.is_at_backend(&party);
            let is_involved = (forwards.iter()).any(|(from, to)| *from == party || *to == party);
            if is_involved
                || self.redirect_targets().contains(&party)
                || (is_remote && self.is_interrupted)
            {
                continue;
            }
            let copies = self
                .arrivals()
                .filter(|(_, to, mail)| **to == party && self.is(mail, Kind::Original));
            let copies_max = if is_remote { self.message.recipients.len() } else { 1 };
            if copies.count() > copies_max {
                self.report(verdict, Fault::Duplicate, format!("{party:?}"));
            }
        }
    }

    /// Checks that the journals saw each delivery to, and each message from, the accounts they cover.
    fn check_journals(&self, verdict: &mut Verdict) {
        let (recipients, forwards) = (self.recipients(), self.forwards());
        for (index, Journal { archive, .. }) in self.site().journals.iter().enumerate() {
            let covers = |party: &Party, steps: usize| {
                (self.sites().take(steps))
                    .all(|site| site.covers(&site.journals[index].scope, party))
            };
            let mut require = |kind: Kind, listed: Option<&Party>, feature| {
                verdict.coverage.insert(feature);
                let is_reported = self.arrivals().any(|(_, to, report)| {
                    let is_listed = listed.is_none_or(|party| self.lists(report, party));
                    to == archive && report.is_report && report.kind == kind && is_listed
                });
                if !is_reported {
                    let text = format!("{feature}: {archive:?} lacks {kind:?} for {listed:?}");
                    self.report(verdict, Fault::MissingReport, text);
                }
            };
            if let Sender::User { account, author, .. } = &self.message.sender
                && !self.steps[0].acknowledged.is_empty()
                && (!self.is_quarantined() || !self.released_to(self.steps.len()).is_empty())
            {
                if covers(&Party::Account(*account), 1) {
                    require(Kind::Original, None, "journal of a submission");
                } else if self.site().resolve(author).iter().any(|author| covers(author, 1)) {
                    require(Kind::Original, None, "journal of a delegate's message");
                }
            }
            for (steps, party, mail) in self.arrivals() {
                // The notice of a script error is written into the mailbox; it is no delivery.
                if mail.is_report || mail.kind == Kind::Other {
                    continue;
                }
                if covers(party, steps) {
                    require(mail.kind, Some(party), "journal of a delivery");
                }
                let mut forwarders = forwards.iter().filter(|(_, to)| to == party);
                match mail.kind {
                    Kind::Vacation(author) if covers(&Party::Account(author), steps) => {
                        require(mail.kind, None, "journal of an automatic reply");
                    }
                    Kind::Original
                        if !recipients.contains(party)
                            && !is_auditor(party)
                            && forwarders.all(|(from, _)| covers(from, steps)) =>
                    {
                        require(mail.kind, Some(party), "journal of a forward");
                    }
                    _ => {}
                }
            }
        }
    }

    fn note_features(&self, coverage: &mut BTreeSet<&'static str>) {
        let mut note = |is_used: bool, feature| coverage.extend(is_used.then_some(feature));
        let (site, accepted) = (self.site(), &self.steps[0]);
        for address in &accepted.acknowledged {
            let canonical = site.canonical(address);
            let is_alias = site.aliases.contains_key(&canonical);
            let is_local = site.domains.contains_key(domain_of(&canonical));
            let sender = &self.message.sender;
            note(matches!(sender, Sender::Null), "null sender");
            note(
                matches!(sender, Sender::Remote(_)) && !self.is_sender_verified(),
                "unverified sender",
            );
            if let Sender::User { account, author, .. } = sender {
                note(
                    !site.is_remote(author)
                        && !site.resolve(author).contains(&Party::Account(*account)),
                    "send-as",
                );
            }
            note(is_alias, "alias");
            note(is_local && !is_alias && site.account_at(address).is_none(), "catch-all");
            note(site.alias_domains.contains_key(domain_of(address)), "alias domain");
        }
        for (_, _, mail) in self.arrivals() {
            note(matches!(mail.kind, Kind::Vacation(_)), "vacation");
        }
        for (_, mail, behaviour) in self.steps.iter().flat_map(|step| &step.failures) {
            note(self.is(mail, Kind::Original) && *behaviour == HostBehaviour::Refuse, "refusal");
            note(self.is(mail, Kind::Original) && *behaviour == HostBehaviour::Defer, "deferral");
            note(self.is(mail, Kind::Bounce), "failed bounce");
        }
        note(self.is_interrupted, "crash");
        for (before, step) in self.steps.iter().zip(&self.steps[1..]) {
            for copy in before.queue.iter().filter(|copy| self.is(&copy.mail, Kind::Original)) {
                let is = |account: &AccountNumber| copy.party == Party::Account(*account);
                match &step.operation {
                    Operation::RenameAccount { account, .. } => {
                        note(is(account), "rename with queued mail")
                    }
                    Operation::RemoveAccount(account) => {
                        note(is(account), "removal with queued mail")
                    }
                    Operation::AddAccount { address, .. } => {
                        note(
                            site.account_at(address).as_ref().is_some_and(is),
                            "reused address with queued mail",
                        );
                    }
                    Operation::RenameDomain { .. } => note(true, "domain rename with queued mail"),
                    Operation::Restart { .. } => note(true, "restart with queued mail"),
                    Operation::ChangeJob(selection, JobChange::Release) => {
                        note(selection.contains(copy) && copy.hold.is_some(), "release")
                    }
                    Operation::Wait(_) if copy.hold.is_none() => {
                        let is_returned = |(_, mail): &(Party, Mail)| self.is(mail, Kind::Bounce);
                        note(step.arrivals.iter().any(is_returned), "queue expiry");
                        let is_full =
                            |(number, account): (_, &Account)| is(number) && account.has_quota;
                        note(step.site.accounts.iter().any(is_full), "full mailbox");
                    }
                    _ => {}
                }
            }
        }
    }

    fn report(&self, verdict: &mut Verdict, fault: Fault, text: String) {
        verdict.faults.push((fault, format!("message {}: {text}", self.message.number)));
    }

    /// Configuration at the moment of acceptance.
    fn site(&self) -> &'a Site {
        &self.steps[0].site
    }

    fn sites(&self) -> impl Iterator<Item = &'a Site> + use<'a> {
        self.steps.iter().map(|step| &step.site)
    }

    fn rule(&self) -> Option<&'a Rule> {
        self.site().rules.get(&self.message.topic)
    }

    /// True if copies may have gone to Junk, as they do if a rule rejects only some recipients.
    fn may_be_junk(&self) -> bool {
        self.is_spam()
            || self
                .rule()
                .is_some_and(|rule| matches!(rule.action, RuleAction::Junk | RuleAction::Reject))
    }

    fn recipients(&self) -> BTreeSet<Party> {
        let addresses = self.message.recipients.iter();
        addresses
            .filter(|address| self.may_relay() || !self.site().is_remote(address))
            .flat_map(|address| self.site().resolve(address))
            .chain(self.redirect_targets())
            .collect()
    }

    /// Party that the envelope sender named at the moment of acceptance.
    fn senders(&self) -> BTreeSet<Party> {
        match &self.message.sender {
            Sender::Null => BTreeSet::new(),
            sender => self.site().resolve(sender.envelope()),
        }
    }

    /// True if a script may have rejected the party's copy.
    fn may_reject(&self, party: &Party) -> bool {
        let Party::Account(account) = party else {
            return false;
        };
        self.handlings(*account, Some(self.message.topic), self.steps.len())
            .any(|handling| handling.rejects)
    }

    fn handlings(
        &self,
        account: AccountNumber,
        topic: Option<Topic>,
        steps: usize,
    ) -> impl Iterator<Item = Handling> + use<'a> {
        self.sites().take(steps).filter_map(move |site| site.handling(account, topic))
    }

    /// Everyone whom mail for these parties may reach within the first `steps`.
    fn reach(
        &self,
        parties: BTreeSet<Party>,
        topic: Option<Topic>,
        steps: usize,
    ) -> BTreeSet<Party> {
        let forwards = self.forwards_from(&parties, topic, steps);
        parties.into_iter().chain(forwards.into_iter().map(|(_, to)| to)).collect()
    }

    /// Forwards that the message may have taken, each from an account to a target.
    fn forwards(&self) -> BTreeSet<(Party, Party)> {
        self.forwards_from(&self.recipients(), Some(self.message.topic), self.steps.len())
    }

    fn forwards_from(
        &self,
        parties: &BTreeSet<Party>,
        topic: Option<Topic>,
        steps: usize,
    ) -> BTreeSet<(Party, Party)> {
        let (mut forwards, mut seen) = (BTreeSet::new(), parties.clone());
        let mut waiting = Vec::from_iter(parties.iter().cloned());
        while let Some(from) = waiting.pop() {
            let Party::Account(account) = from else {
                continue;
            };
            for forward in
                self.handlings(account, topic, steps).flat_map(|handling| handling.forwards)
            {
                for to in forward.parties {
                    if !forward.is_filing && seen.insert(to.clone()) {
                        waiting.push(to.clone());
                    }
                    forwards.insert((from.clone(), to));
                }
            }
        }
        forwards
    }

    /// Arrivals of the message and of the mail that it caused, each with the number of steps until then.
    fn arrivals(&self) -> impl Iterator<Item = (usize, &'a Party, &'a Mail)> + use<'a> {
        let number = self.message.number;
        (1..).zip(self.steps).flat_map(move |(steps, step)| {
            let arrivals = step.arrivals.iter().filter(move |(_, mail)| mail.message == number);
            arrivals.map(move |(party, mail)| (steps, party, mail))
        })
    }

    fn has_arrived(&self, party: &Party, kind: Kind) -> bool {
        self.arrivals().any(|(_, to, mail)| to == party && self.is(mail, kind))
    }

    /// True if delivery to the party had a cause to fail: its host or script did not take the mail,
    /// its account was limited or removed, or an administrator ordered a bounce.
    fn may_fail(&self, party: &Party, kind: Kind) -> bool {
        let mut failures = self.steps.iter().flat_map(|step| &step.failures);
        let is_unable = |site: &Site| match party {
            Party::Account(number) => {
                site.accounts.get(number).is_none_or(|account| account.has_quota)
            }
            Party::Remote(_) => false,
        };
        let is_given_up = |(before, step): (&Step, &Step)| match &step.operation {
            Operation::ChangeJob(selection, JobChange::Bounce) => (before.queue.iter())
                .any(|copy| selection.contains(copy) && self.is_copy(copy, party, kind)),
            _ => false,
        };
        failures.any(|(to, mail, _)| to == party && self.is(mail, kind))
            || (kind == Kind::Original && self.may_reject(party))
            || self.sites().any(is_unable)
            || self.steps.iter().zip(&self.steps[1..]).any(is_given_up)
    }

    fn is_at_backend(&self, party: &Party) -> bool {
        let Party::Account(number) = party else {
            return false;
        };
        self.sites()
            .any(|site| site.accounts.get(number).is_some_and(|account| account.is_at_backend))
    }

    fn is(&self, mail: &Mail, kind: Kind) -> bool {
        mail.is(self.message.number, kind)
    }

    fn is_copy(&self, copy: &QueuedCopy, party: &Party, kind: Kind) -> bool {
        self.is(&copy.mail, kind)
            && match &copy.party {
                Party::Remote(address) if !self.is_strict => self.names(address, party),
                queued => queued == party,
            }
    }

    /// True if the address reached the party at some time in the life of the message.
    fn names(&self, address: &str, party: &Party) -> bool {
        self.sites().any(|site| site.resolve(address).contains(party))
    }

    fn lists(&self, mail: &Mail, party: &Party) -> bool {
        mail.listed.iter().any(|address| self.names(address, party))
    }

    /// True if the trace has the party's failure, and a `bounce` step, which names the envelope sender.
    fn is_bounce_traced(&self, party: &Party) -> bool {
        let mut lines = self.history.trace.iter();
        let has_bounce =
            lines.any(|line| line.message == self.message.number && line.topic == "bounce");
        let has_failure = self.is_traced("rejected", party) || self.is_traced("expired", party);
        self.is_interrupted || (has_bounce && has_failure)
    }

    fn is_traced(&self, topic: &str, party: &Party) -> bool {
        !self.is_strict || self.is_traced_with(topic, party, "")
    }

    fn is_traced_with(&self, topic: &str, party: &Party, text: &str) -> bool {
        self.is_interrupted
            || self.history.trace.iter().any(|line| {
                line.message == self.message.number
                    && line.topic == topic
                    && line.text.contains(text)
                    && self.names(&line.address, party)
            })
    }
}
