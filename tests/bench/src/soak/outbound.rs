//! Ledger of submitted mail, which is delivered at least once.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use mailrook_tests::corpus::Message;
use mailrook_tests::ledger::{body_digest, ledger_id};

use super::ensure;

#[derive(Default)]
pub(super) struct OutboundLedger {
    digests: BTreeMap<String, [u8; 32]>,
    acknowledged: BTreeSet<String>,
}

impl OutboundLedger {
    /// Records a message that is in doubt until it is acknowledged.
    pub fn sending(&mut self, message: &Message) {
        self.digests.insert(message.id.clone(), body_digest(&message.bytes));
    }

    pub fn acknowledge(&mut self, message: &Message) {
        self.acknowledged.insert(message.id.clone());
    }

    /// Compares the ledger with the messages that the remote host accepted.
    pub fn check(&self, arrivals: &[Vec<u8>], duplicates_max: usize) -> io::Result<String> {
        let mut arrived = BTreeSet::new();
        for text in arrivals {
            let id = ledger_id(text).unwrap_or_default();
            let is_intact = self.digests.get(&id) == Some(&body_digest(text));
            ensure(is_intact, format!("message {id:?} was changed, or never submitted"))?;
            arrived.insert(id);
        }
        let lost: Vec<_> = self.acknowledged.difference(&arrived).collect();
        let duplicates = arrivals.len() - arrived.len();
        let counts = format!(
            "{} acknowledged, {} in doubt, {duplicates} duplicates, lost: {lost:?}",
            self.acknowledged.len(),
            self.digests.len() - self.acknowledged.len()
        );
        ensure(lost.is_empty() && duplicates <= duplicates_max, &counts)?;
        Ok(counts)
    }
}

#[cfg(test)]
mod tests {
    use mailrook_tests::corpus::Corpus;

    use super::*;

    #[test]
    fn outbound_ledger_finds_lost_changed_unknown_and_repeated_mail() {
        let mut corpus = Corpus::new(1);
        let [sent, in_doubt, unknown] = [(); 3].map(|()| corpus.tiny());
        let mut changed = sent.clone();
        changed.bytes.push(b'x');
        let mut ledger = OutboundLedger::default();
        ledger.sending(&sent);
        ledger.sending(&in_doubt);
        ledger.acknowledge(&sent);
        let passes = |arrivals: &[&Message]| {
            let texts: Vec<_> = arrivals.iter().map(|it| it.bytes.clone()).collect();
            ledger.check(&texts, 1).is_ok()
        };
        assert!(passes(&[&sent]));
        assert!(passes(&[&sent, &sent, &in_doubt]));
        assert!(!passes(&[&in_doubt]));
        assert!(!passes(&[&changed]));
        assert!(!passes(&[&sent, &unknown]));
        assert!(!passes(&[&sent, &sent, &sent]));
    }
}
