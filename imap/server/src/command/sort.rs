//! SORT and UID SORT (RFC 5256 §3, RFC 5957), with the result options of RFC 5267 §3.
//!
//! The matches are found as for SEARCH; `tables` sorts them.

mod tables;

use mailrook_imap_proto::{
    command::{ResultRange, SearchReturnOptions, SortCommand, Tag},
    response::EsearchResponse,
};
use mailrook_types::{ModSeq, Uid, UidSet};

pub(crate) use self::tables::SortCache;
use self::tables::sort_messages;
use super::search::{
    PreparedSearch, ResultLimit, returned_indices, returned_mod_seq, send_number_list,
};
use crate::{
    command_result::{CommandError, CommandResult, TaggedResponse},
    session::{ImapSession, SelectedMailbox},
};

/// Number of sorted results written between flushes.
const NUMBERS_PER_PIECE: usize = 4_096;

pub(crate) async fn run(session: &mut ImapSession, tag: &Tag, sort: &SortCommand) -> CommandResult {
    let returns = sort.search.returns;
    let prepared = PreparedSearch::new(session, &sort.search.key, ResultLimit::All).await?;
    let found = find(session, tag, prepared, sort).await;
    if returns.is_some_and(|returns| returns.save) {
        // RFC 5182 §2.1: after a failed command the saved result is empty.
        session.selected()?.saved_search = match &found {
            Ok(found) => found.returned_uids(returns),
            Err(_) => UidSet::new(),
        };
    }
    respond(session, tag, sort, found?).await?;
    Ok(TaggedResponse::ok("SORT completed"))
}

/// Result of a search in the requested order.
struct SortResult {
    uids: Vec<Uid>,
    /// Highest MODSEQ of the returned messages, if it was requested.
    mod_seq: Option<ModSeq>,
}

impl SortResult {
    fn returned_uids(&self, returns: Option<SearchReturnOptions>) -> UidSet {
        let mut returned: Vec<Uid> = match returned_indices(returns, self.uids.len()) {
            Some(places) => {
                let returned = places.into_iter().flat_map(|places| &self.uids[places]);
                returned.copied().collect()
            }
            None => self.uids.clone(),
        };
        // Insert in ascending order, so that the set is only appended to.
        returned.sort_unstable();
        returned.into_iter().collect()
    }
}

async fn find(
    session: &mut ImapSession,
    tag: &Tag,
    prepared: PreparedSearch,
    sort: &SortCommand,
) -> Result<SortResult, CommandError> {
    let returns = sort.search.returns;
    let found = prepared.run(session, tag).await?;
    let is_in_order = returns.is_none_or(|returns| {
        returns.min || returns.max || returns.all || returns.partial.is_some()
    });
    let uids = match is_in_order {
        true => sort_messages(session, tag, &sort.criteria, &found.uids).await?,
        // The requested result options do not depend on the order.
        false => found.uids.iter().collect(),
    };
    let mut sorted = SortResult { uids, mod_seq: None };
    if found.mod_seq.is_some() {
        let returned = sorted.returned_uids(returns);
        sorted.mod_seq = returned_mod_seq(session, &found, &returned).await?;
    }
    Ok(sorted)
}

async fn respond(
    session: &mut ImapSession,
    tag: &Tag,
    sort: &SortCommand,
    found: SortResult,
) -> Result<(), CommandError> {
    let by_uid = sort.search.by_uid;
    let numbers = numbers(session.selected()?, &found.uids, by_uid);
    let Some(returns) = sort.search.returns else {
        return send_number_list(session, "SORT", numbers.into_iter(), found.mod_seq).await;
    };
    if returns.has_no_response() {
        return Ok(());
    }
    let count = || u32::try_from(numbers.len()).unwrap_or(u32::MAX);
    let some = |range: ResultRange| (range, numbers[range.indices(numbers.len())].to_vec());
    let result = EsearchResponse {
        by_uid,
        min: numbers.first().copied().filter(|_| returns.min),
        max: numbers.last().copied().filter(|_| returns.max),
        count: returns.count.then(count),
        all: None,
        partial: returns.partial.map(some),
        mod_seq: found.mod_seq,
    };
    session.writer().begin_esearch(tag, &result);
    if returns.all {
        let mut separator: &[u8] = b" ALL ";
        for piece in numbers.chunks(NUMBERS_PER_PIECE) {
            session.stream.output().extend_from_slice(separator);
            session.writer().sorted_numbers(piece);
            session.stream.flush_if_large().await?;
            separator = b",";
        }
    }
    session.stream.output().extend_from_slice(b"\r\n");
    session.stream.flush_if_large().await?;
    Ok(())
}

/// Converts UIDs to the numbers of the response: UIDs, or sequence numbers.
fn numbers(selected: &SelectedMailbox, uids: &[Uid], by_uid: bool) -> Vec<u32> {
    let number = |uid: &Uid| match by_uid {
        true => Some(uid.get()),
        false => selected.sequence_map.sequence_number(*uid),
    };
    uids.iter().filter_map(number).collect()
}
