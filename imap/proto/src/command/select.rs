//! SELECT and EXAMINE (RFC 9051 §6.3.2, RFC 7162 §3.1.8 and §3.2.5).

use mailrook_types::{ModSeq, UidValidity};

use super::SequenceSet;

/// `SELECT` and `EXAMINE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelectCommand {
    /// The mailbox's name.
    pub mailbox: String,
    /// True if the command is `EXAMINE`.
    pub read_only: bool,
    /// The `CONDSTORE` parameter.
    pub condstore: bool,
    /// The `QRESYNC` parameter.
    pub qresync: Option<QresyncParameters>,
}

/// Parameters of QRESYNC: the client's cached state of the mailbox (RFC 7162 §3.2.5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QresyncParameters {
    /// UIDVALIDITY of the cached state.
    pub uid_validity: UidValidity,
    /// Highest MODSEQ of the cached state.
    pub mod_seq: ModSeq,
    /// UIDs that the client knows; all up to UIDNEXT if `None`. Never with `*` or `$`.
    pub known_uids: Option<SequenceSet>,
    /// Sequence match data: sequence numbers and their UIDs, used to identify expunges that the
    /// client already knows about. Neither set contains `*` or `$`.
    pub match_data: Option<(SequenceSet, SequenceSet)>,
}
