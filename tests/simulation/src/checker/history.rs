//! Acknowledged changes, and the events that permit a site to lack them.

use std::{collections::BTreeSet, time::Duration};

use mailrook_simulated_os::now;

use super::{Exception, Moment};
use crate::plan::SitePlan;

/// Value that clients or the operator have set, with all its changes.
pub struct Fact<T> {
    first: T,
    changes: Vec<Change<T>>,
}

struct Change<T> {
    value: T,
    /// `None` without a reply.
    receipt: Option<Receipt>,
}

/// Meaning of an acknowledgement.
#[derive(Clone)]
pub struct Receipt {
    /// Time of the request.
    began: Duration,
    /// Time of the reply.
    at: Duration,
    /// Least number of disks that had the change.
    copies: usize,
    /// Nodes among which those disks are.
    nodes: BTreeSet<usize>,
    is_backed_up: bool,
}

/// Possible value of a fact, with the exception that it needs; the acknowledged value needs none.
pub type Possibility<T> = (T, Option<Exception>);

impl<T: Copy + PartialEq> Fact<T> {
    /// Creates a fact that nothing has changed yet.
    pub fn new(first: T) -> Fact<T> {
        Fact { first, changes: Vec::new() }
    }

    /// Notes a request.
    pub fn request(&mut self, value: T) {
        self.changes.push(Change { value, receipt: None });
    }

    /// Notes the positive reply to the latest request.
    pub fn acknowledge(&mut self, receipt: Receipt) {
        self.changes.last_mut().expect("a request precedes its reply").receipt = Some(receipt);
    }

    /// Notes a value that a healed site has shown.
    pub fn confirm(&mut self, value: T, receipt: Receipt) {
        self.changes.push(Change { value, receipt: Some(receipt) });
    }

    /// Lists the values that the site may show now, the latest first. It may lack changes since
    /// `fork`, by the exception given with it.
    pub fn possible(&self, history: &History, fork: Option<Exception>) -> Vec<Possibility<T>> {
        let (mut values, mut exception) = (Vec::new(), None);
        for Change { value, receipt } in self.changes.iter().rev() {
            let Some(receipt) = receipt else {
                values.push((*value, exception.or(Some(Exception::NoReply))));
                continue;
            };
            values.push((*value, exception));
            exception = match fork {
                _ if history.is_lost(receipt) => exception.or(Some(Exception::AllCopiesLost)),
                Some(_) if history.fork.is_some_and(|fork| receipt.at > fork) => fork,
                _ => return values,
            };
        }
        values.push((self.first, exception));
        values
    }

    /// Returns the value, if the site must show just that once it has healed.
    pub fn certain(&self, history: &History) -> Option<T> {
        only(&self.possible(history, None))
    }

    /// True if the site must have shown just `value` from `time` on.
    pub fn is_since(&self, value: T, time: Duration, history: &History, moment: Moment) -> bool {
        let is_due = |change: &Change<T>| change.receipt.as_ref().is_some_and(|it| it.at <= time);
        let mut latest = self.changes.iter().rev().take_while(|change| change.value == value);
        let has_always_been = self.first == value && latest.clone().count() == self.changes.len();
        only(&self.possible(history, moment.exception())) == Some(value)
            && (has_always_been || latest.any(is_due))
    }

    /// Returns the last value that was acknowledged by `time`, and those that were requested after it.
    pub fn changes_since(&self, time: Duration) -> (T, Vec<T>) {
        let is_due = |change: &Change<T>| change.receipt.as_ref().is_some_and(|it| it.at <= time);
        let count = self.changes.iter().rposition(is_due).map_or(0, |last| last + 1);
        let value = self.changes[..count].last().map_or(self.first, |change| change.value);
        (value, self.requested().skip(count).collect())
    }

    /// Lists all values that have been requested.
    pub fn requested(&self) -> impl Iterator<Item = T> {
        self.changes.iter().map(|change| change.value)
    }

    /// Returns the value, if the site must show just that even now.
    pub fn certain_now(&self, history: &History) -> Option<T> {
        only(&self.possible(history, Some(Exception::UnmergedHistory)))
    }
}

/// Returns the value, if all possibilities agree.
pub fn only<T: Copy + PartialEq>(values: &[Possibility<T>]) -> Option<T> {
    let (first, _) = values[0];
    values.iter().all(|(value, _)| *value == first).then_some(first)
}

/// Loss of all that a node wrote in a period.
struct DiskLoss {
    node: usize,
    since: Duration,
    at: Duration,
}

/// The events that permit exceptions.
pub struct History {
    replicas: usize,
    has_backup: bool,
    losses: Vec<DiskLoss>,
    /// Times at which the site was healed and checked.
    audits: Vec<Duration>,
    /// Earliest time at which the history may have forked, until the site has healed.
    fork: Option<Duration>,
    /// Number of times since the last audit that the operator has chosen a history.
    pub choices: usize,
    /// True from an audit until the next fault.
    pub is_calm: bool,
}

impl History {
    /// Creates the history of a new site.
    pub fn new(plan: &SitePlan) -> History {
        let (replicas, has_backup) = (plan.nodes.min(3), plan.has_backup);
        History {
            replicas,
            has_backup,
            losses: Vec::new(),
            audits: Vec::new(),
            fork: None,
            choices: 0,
            is_calm: false,
        }
    }

    /// Returns the receipt for a reply that arrives now. `nodes` ran at some time since the request.
    pub fn receipt(&self, began: Duration, nodes: BTreeSet<usize>) -> Receipt {
        // After a fault a primary may be alone, and so may the survivor of a recovery.
        let has_quorum = self.is_calm || (self.replicas == 3 && self.choices == 0);
        let copies = if has_quorum { self.replicas.min(2) } else { 1 };
        Receipt { began, at: now(), copies, nodes, is_backed_up: false }
    }

    /// Returns the receipt for what a healed site shows.
    pub fn audit_receipt(&self, nodes: BTreeSet<usize>) -> Receipt {
        Receipt {
            began: now(),
            at: now(),
            copies: self.replicas,
            nodes,
            is_backed_up: self.has_backup,
        }
    }

    /// Notes that a node has lost what it wrote after `since`.
    pub fn lose_disk(&mut self, node: usize, since: Duration) {
        self.losses.push(DiskLoss { node, since, at: now() });
    }

    /// Notes that the site may go on from an earlier state, of which only the last audit before
    /// `time` is sure to be a part.
    pub fn fork_before(&mut self, time: Duration) {
        self.fork = self.fork.into_iter().chain([self.audit_before(time)]).min();
    }

    /// Time of the last audit before the node's last loss of data.
    pub fn audit_before_loss(&self, node: usize) -> Duration {
        let loss = self.losses.iter().rfind(|loss| loss.node == node);
        self.audit_before(loss.map_or(Duration::ZERO, |loss| loss.at))
    }

    fn audit_before(&self, time: Duration) -> Duration {
        self.audits.iter().copied().filter(|audit| *audit <= time).max().unwrap_or_default()
    }

    /// Notes the end of an audit.
    pub fn end_audit(&mut self) {
        self.audits.push(now());
        (self.fork, self.choices, self.is_calm) = (None, 0, true);
    }

    /// Time of the last audit, up to which a backup has all changes.
    pub fn last_audit(&self) -> Duration {
        self.audits.last().copied().unwrap_or_default()
    }

    /// True if the node has lost data since the last audit.
    pub fn has_lost_data(&self, node: usize) -> bool {
        self.losses.iter().any(|loss| loss.node == node && Some(&loss.at) > self.audits.last())
    }

    /// True if the site may have gone on without what happened at `time`.
    pub fn is_after_fork(&self, time: Duration) -> bool {
        self.fork.is_some_and(|fork| time > fork)
    }

    /// True from a possible fork until the next audit has ended.
    pub fn has_forked(&self) -> bool {
        self.fork.is_some()
    }

    fn is_lost(&self, receipt: &Receipt) -> bool {
        let hits = |loss: &&DiskLoss| loss.since < receipt.at && loss.at >= receipt.began;
        let lost = BTreeSet::from_iter(self.losses.iter().filter(hits).map(|loss| loss.node));
        !receipt.is_backed_up && lost.intersection(&receipt.nodes).count() >= receipt.copies
    }
}
