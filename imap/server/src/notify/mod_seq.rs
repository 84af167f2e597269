//! Keeps the client's HIGHESTMODSEQ below every change that it has not been sent (RFC 7162 §3.2).
//!
//! At each tagged response, a client adopts the HIGHESTMODSEQ code, or else the highest MODSEQ that
//! it has received (RFC 7162 §6). It never asks for earlier changes again. Commands therefore only
//! note the MODSEQs that they send, and this module decides how their responses end.

use mailrook_imap_proto::response::{ImapResponseCode, ResponseStatus};
use mailrook_types::ModSeq;

use super::ExpungeReporting;
use crate::{
    command_result::{CommandError, TaggedResponse},
    session::{ImapSession, SelectedMailbox},
};

impl SelectedMailbox {
    /// Records a MODSEQ of this mailbox that is sent to the client.
    pub(crate) fn note_sent_mod_seq(&mut self, mod_seq: ModSeq) {
        self.sent_mod_seq = self.sent_mod_seq.max(mod_seq);
    }

    /// MODSEQ up to which all changes were reported. Never zero (RFC 7162 §7).
    fn reported_mod_seq(&self) -> ModSeq {
        let held = [self.mod_seq_before_expunges, self.mod_seq_before_muted_flags];
        let lowest = held.into_iter().flatten().fold(self.known_mod_seq, ModSeq::min);
        lowest.max(ModSeq(1))
    }
}

impl ImapSession {
    /// Ends the untagged responses of a command: reports the changes below the MODSEQs that it has
    /// sent, or else sends a lower HIGHESTMODSEQ, also if it returns an error.
    pub(crate) async fn settle_mod_seq(
        &mut self,
        reply: &mut TaggedResponse,
        expunges: ExpungeReporting,
    ) -> Result<(), CommandError> {
        let result = self.send_changes_if_any(expunges).await;
        let Some(selected) = self.selected.as_deref_mut() else {
            return result;
        };
        if matches!(reply.code, Some(ImapResponseCode::HighestModSeq(_))) {
            // RFC 7162 §3.2.7: the client assumes that it knows all changes up to this MODSEQ.
            let code = ImapResponseCode::HighestModSeq(selected.reported_mod_seq());
            reply.code = result.is_ok().then_some(code);
        }
        // The client may have seen any MODSEQ on another connection.
        if self.enabled.qresync && (result.is_err() || selected.mod_seq_before_expunges.is_some()) {
            selected.note_sent_mod_seq(ModSeq::MAX);
        }
        self.lower_mod_seq_if_ahead();
        result
    }

    /// Sends HIGHESTMODSEQ if a higher MODSEQ was sent since the last call.
    pub(super) fn lower_mod_seq_if_ahead(&mut self) {
        let Some(selected) = self.selected.as_deref_mut() else {
            return;
        };
        let sent = std::mem::take(&mut selected.sent_mod_seq);
        if sent > selected.reported_mod_seq() {
            self.send_mod_seq();
        }
    }

    /// Sends the MODSEQ up to which all changes were reported.
    pub(crate) fn send_mod_seq(&mut self) {
        if let Some(selected) = &self.selected {
            let reported = selected.reported_mod_seq();
            self.send_highest_mod_seq(reported);
        }
    }

    /// Sends the HIGHESTMODSEQ code, which is never zero (RFC 7162 §7).
    pub(crate) fn send_highest_mod_seq(&mut self, mod_seq: ModSeq) {
        let code = ImapResponseCode::HighestModSeq(mod_seq.max(ModSeq(1)));
        self.send_untagged(ResponseStatus::Ok, Some(code), "highest MODSEQ");
    }
}
