//! Searches the raw data of a message for text.
//!
//! Only the headers and the searchable parts are read, so a message with a video attachment costs a
//! few kilobytes.

use std::{ops::Range, sync::Arc};

use mailrook_mime::{header_range, limits::SEARCHED_HEADER_BYTES_MAX};
use mailrook_search::{MessageMatcher, SearchedParts};
use mailrook_store_api::{BODY_READ_MAX, StoreError, shard::MessageDetail};
use mailrook_types::{AccountId, BodyPart, MailboxId, UidSet};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{
    program::{SearchProgram, SearchTest, TestResult},
    resources::{acquire_search_memory, run_on_blocking_pool},
};
use crate::{MailAccessContext, command_result::CommandError};

/// Maximum search cost (message bytes times search strings) that runs inline on an I/O thread: less
/// than a millisecond.
const VERIFY_INLINE_MAX: usize = 16 << 10;

/// Message whose bytes must be searched.
pub(super) struct Candidate {
    /// Index of the message in its page, which is returned with the result.
    pub(super) at: usize,
    pub(super) account: AccountId,
    pub(super) mailbox: MailboxId,
    pub(super) detail: MessageDetail,
    pub(super) structure: BodyPart,
    pub(super) results: Box<[TestResult]>,
    /// This search's slots on the blocking pool. The semaphore is never closed.
    pub(super) pool_share: Arc<Semaphore>,
}

/// Search tests that run on a message's raw data.
struct MessageTests {
    program: Arc<SearchProgram>,
    raw: Vec<u8>,
    /// Structure of the bytes in `raw`.
    structure: BodyPart,
    results: Box<[TestResult]>,
    _memory: OwnedSemaphorePermit,
}

/// Search tests on the fields of a message's header.
struct HeaderFieldTests {
    program: Arc<SearchProgram>,
    raw: Vec<u8>,
    results: Box<[TestResult]>,
    _memory: OwnedSemaphorePermit,
}

/// Searches a message. Returns its index in the page, and whether it matches.
pub(super) async fn verify(
    context: Arc<MailAccessContext>,
    program: Arc<SearchProgram>,
    mut candidate: Candidate,
) -> Result<(usize, bool), CommandError> {
    let at = candidate.at;
    match decide(&context, &program, &mut candidate).await {
        Err(CommandError::Store(StoreError::Internal(error))) => {
            // In a slow search, the message may have been expunged long enough ago that its body
            // has been deleted.
            let uids: UidSet = [candidate.detail.uid].into_iter().collect();
            let existing = (*context.store)
                .index(candidate.account, candidate.mailbox, uids, 1)
                .await?;
            match existing {
                Some(entries) if entries.is_empty() => Ok((at, false)),
                _ => Err(StoreError::Internal(error).into()),
            }
        }
        decided => decided.map(|hit| (at, hit)),
    }
}

async fn decide(
    context: &Arc<MailAccessContext>,
    program: &Arc<SearchProgram>,
    candidate: &mut Candidate,
) -> Result<bool, CommandError> {
    // The header alone may decide the result.
    let is_field = |(index, test): (usize, &SearchTest)| {
        candidate.results[index] == TestResult::Unknown
            && matches!(test, SearchTest::Text(test) if test.is_for_header())
    };
    if program.tests().any(is_field) {
        run_header_field_tests(context, program, candidate).await?;
        if let Some(hit) = program.decide(&candidate.results) {
            return Ok(hit);
        }
    }
    let work = read_searched_parts(context, program, candidate).await?;
    if work.cost() <= VERIFY_INLINE_MAX {
        let hit = work.run();
        tokio::task::yield_now().await;
        return Ok(hit);
    }
    let _place = candidate.pool_share.acquire().await;
    run_on_blocking_pool(context, work, MessageTests::run).await
}

/// Runs the tests on fields of the message's own header.
async fn run_header_field_tests(
    context: &Arc<MailAccessContext>,
    program: &Arc<SearchProgram>,
    candidate: &mut Candidate,
) -> Result<(), CommandError> {
    let header = header_range(&candidate.structure);
    let header_end = u32::try_from(header.end.min(SEARCHED_HEADER_BYTES_MAX)).unwrap_or(u32::MAX);
    let end = header_end.min(candidate.detail.body_size);
    // Released on return, because a search must not hold memory while waiting for more.
    let memory = acquire_search_memory(context, end as usize).await?;
    let mut raw = Vec::new();
    read(context, candidate, 0..end, &mut raw).await?;
    let work = HeaderFieldTests {
        program: Arc::clone(program),
        raw,
        results: candidate.results.clone(),
        _memory: memory,
    };
    candidate.results = if work.cost() <= VERIFY_INLINE_MAX {
        let results = work.run();
        tokio::task::yield_now().await;
        results
    } else {
        let _place = candidate.pool_share.acquire().await;
        run_on_blocking_pool(context, work, HeaderFieldTests::run).await?
    };
    Ok(())
}

impl HeaderFieldTests {
    fn open(&self) -> impl Iterator<Item = (usize, &MessageMatcher)> {
        self.program
            .tests()
            .filter_map(|(index, test)| match (test, self.results[index]) {
                (SearchTest::Text(test), TestResult::Unknown) => {
                    test.is_for_header().then_some((index, &**test))
                }
                _ => None,
            })
    }

    fn cost(&self) -> usize {
        self.raw.len() * self.open().count()
    }

    fn run(&self) -> Box<[TestResult]> {
        let mut results = self.results.clone();
        for (index, test) in self.open() {
            if let Some(holds) = test.test_header(&self.raw) {
                results[index] = holds.into();
            }
        }
        results
    }
}

impl MessageTests {
    fn cost(&self) -> usize {
        let unknown = |result: &&TestResult| **result == TestResult::Unknown;
        self.raw.len() * self.results.iter().filter(unknown).count()
    }

    fn run(&self) -> bool {
        self.program.evaluate(&self.results, |_, test| match test {
            SearchTest::Text(test) => test.matches(&self.raw, &self.structure),
            // These tests have results already.
            SearchTest::Index(_) | SearchTest::Sent(_) => false,
        })
    }
}

/// Reads the ranges to be searched, and adjusts the structure's offsets to match.
async fn read_searched_parts(
    context: &Arc<MailAccessContext>,
    program: &Arc<SearchProgram>,
    candidate: &mut Candidate,
) -> Result<MessageTests, CommandError> {
    let parts = SearchedParts::new(&candidate.structure, candidate.detail.body_size);
    let len = parts.len();
    let memory = acquire_search_memory(context, len).await?;
    let mut raw = Vec::with_capacity(len);
    for range in parts.ranges() {
        // Pad after a short read; otherwise the following offsets would be wrong.
        raw.resize(range.at as usize, 0);
        read(context, candidate, range.start..range.end, &mut raw).await?;
    }
    let mut structure = candidate.structure.clone();
    parts.rebase(&mut structure);
    Ok(MessageTests {
        program: Arc::clone(program),
        raw,
        structure,
        results: candidate.results.clone(),
        _memory: memory,
    })
}

async fn read(
    context: &MailAccessContext,
    candidate: &Candidate,
    range: Range<u32>,
    raw: &mut Vec<u8>,
) -> Result<(), StoreError> {
    let mut start = range.start;
    while start < range.end {
        let end = range.end.min(start.saturating_add(BODY_READ_MAX));
        let bytes = context
            .store
            .read_body(candidate.account, candidate.detail.hash, start, end)
            .await?;
        if bytes.is_empty() {
            break;
        }
        raw.extend_from_slice(&bytes);
        start = start.saturating_add(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    }
    Ok(())
}
