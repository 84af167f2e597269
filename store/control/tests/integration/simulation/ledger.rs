//! Clients' requests and answers in the order in which they occurred, independent of the store.

use mailrook_types::AccountId;

/// Result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The client got no answer.
    Open,
    /// Acknowledged with this UID.
    Acknowledged(u32),
}

/// Message appended by a client, identified by its number, which is also its date.
#[derive(Clone, Copy, Debug)]
pub struct Append {
    pub account: AccountId,
    pub begun: u64,
    pub ended: Option<u64>,
    pub outcome: Outcome,
}

/// Content of a mailbox, as a client read it.
#[derive(Clone, Debug)]
pub struct Seen {
    pub account: AccountId,
    pub begun: u64,
    pub ended: u64,
    /// UIDs and message numbers, ascending.
    pub messages: Vec<(u32, usize)>,
}

/// Record of all appends and reads.
#[derive(Default)]
pub struct Ledger {
    pub appends: Vec<Append>,
    pub reads: Vec<Seen>,
    moment: u64,
}

impl Ledger {
    /// Returns a new moment, after all earlier ones.
    pub fn moment(&mut self) -> u64 {
        self.moment += 1;
        self.moment
    }

    /// Notes the start of an append, and returns the message's number.
    pub fn begin(&mut self, account: AccountId) -> usize {
        let begun = self.moment();
        self.appends.push(Append { account, begun, ended: None, outcome: Outcome::Open });
        self.appends.len() - 1
    }

    /// Notes an acknowledgement.
    pub fn acknowledged(&mut self, number: usize, uid: u32) {
        let moment = self.moment();
        if let Some(append) = self.appends.get_mut(number) {
            append.ended = Some(moment);
            append.outcome = Outcome::Acknowledged(uid);
        }
    }

    /// Notes the result of a read that was started at `begun`.
    pub fn saw(&mut self, account: AccountId, begun: u64, messages: Vec<(u32, usize)>) {
        let ended = self.moment();
        self.reads.push(Seen { account, begun, ended, messages });
    }

    pub fn acknowledged_count(&self) -> usize {
        let acknowledged = |append: &&Append| append.ended.is_some();
        self.appends.iter().filter(acknowledged).count()
    }
}
