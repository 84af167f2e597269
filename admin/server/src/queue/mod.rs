//! Handlers for outbound queue requests.
//!
//! Each request does a bounded amount of work: lists are paginated, changes cover at most
//! [`CHANGED_MAX`](mailrook_admin_api::CHANGED_MAX) jobs, and messages are read in chunks.
//! Clients send further requests for more.

mod accounts;
mod audit_details;
mod change;
mod content;
mod filter;
mod individual_holds;
mod named_job;
mod overview;
mod quarantine;
mod quarantined_reports;
mod queue_info;
mod redirect;
mod removals;
mod senders;
mod undeliverable;

use std::collections::HashMap;

use accounts::update_names;
use base64::{Engine, engine::general_purpose::STANDARD};
use filter::Selection;
use mailrook_admin_api::{
    AdminReply, AdminRequest, QueueCursor, QueueFilter, QueuePage, QueuedJobInfo,
    QueuedMessageName, UnreachedShard,
};
use mailrook_sender::{
    ShardQueueSummaries, expiry_grace, retain_outbound, retain_redirected, with_timeout,
};
use mailrook_store_api::{
    decompress_chunk,
    shard::{QueuedMessageId, QueuedMessageInfo, limits::JOBS_LISTED_MAX},
};
use mailrook_types::{AccountId, ShardId, Timestamp};
use overview::{add_oldest_failures, queue_overview};
use queue_info::{queued_job, queued_message};

use super::{
    operator::Operator,
    request_handler::{AdminError, AdminResult, RequestHandler, no_handler},
};

pub(crate) use accounts::hold_domain;
pub(crate) use audit_details::split_audit_subject;
pub(crate) use content::check_subject_count;
pub(crate) use named_job::NamedJob;
pub use overview::queue_status;
pub use quarantine::quarantine_problem;
pub(crate) use senders::senders_of;
pub use undeliverable::undeliverable_backlog;

/// Number of envelopes, accounts or domains that are read concurrently.
pub(crate) const LOOKUPS_AT_ONCE: usize = 64;

/// Maximum shard queries per page. Each may scan thousands of jobs, so a page takes a few tenths of
/// a second.
const READS_PER_PAGE: usize = 20;

/// Number of full shard reads after which a page with a `limit` ends, unless it is still empty. The
/// first matches of a filter then take no longer in a long queue than in a short one.
const READS_PER_SHORT_PAGE: usize = 2;

/// Number of 256 KiB chunks returned per read request (1 MiB).
const CHUNKS_PER_PIECE: u32 = 4;

impl RequestHandler {
    pub(super) async fn handle_queue(&self, request: AdminRequest) -> AdminResult {
        match request {
            AdminRequest::QueueList { filter, after, limit } => {
                self.queue_page(filter, after, limit).await
            }
            AdminRequest::QueueShow { id } => self.show_queued(id).await,
            AdminRequest::QueueFind { log_id } => self.find_queued(&log_id).await,
            AdminRequest::QueueRead { id, piece } => self.read_queued(id, piece).await,
            AdminRequest::QueueSubjects { ids } => Box::pin(self.queued_subjects(ids)).await,
            AdminRequest::QueuePreview { id } => Box::pin(self.preview_queued(id)).await,
            AdminRequest::QueueChange { jobs, change, recipient, to, individual } => {
                Box::pin(self.change_queued(
                    Operator::SITE,
                    &jobs,
                    change,
                    recipient,
                    to,
                    individual,
                ))
                .await
            }
            AdminRequest::QueueSummary { limit } => {
                let (queue, now) = (&*self.queue, Timestamp::now());
                let summaries = ShardQueueSummaries::of_all(queue).await;
                let summaries =
                    Box::pin(summaries.separate_scheduled(queue, limit.is_none())).await;
                let shards: Vec<ShardId> =
                    summaries.shards.iter().map(|(shard, _)| *shard).collect();
                let mut overview = queue_overview(summaries, now);
                if limit.is_none() {
                    add_oldest_failures(&mut overview, queue, &shards, now).await;
                }
                let senders = senders::top_senders(queue, &*self.directory, &shards, limit, now);
                overview.senders = Some(Box::pin(senders).await);
                Ok(AdminReply::QueueOverview(overview))
            }
            other => Err(no_handler(&other)),
        }
    }

    async fn queue_page(
        &self,
        filter: QueueFilter,
        from: Option<QueueCursor>,
        limit: Option<u32>,
    ) -> AdminResult {
        let full_reads_max = limit.map_or(READS_PER_PAGE, |_| READS_PER_SHORT_PAGE);
        let limit = crate::listing::page_size(limit, JOBS_LISTED_MAX)?;
        let account = match &filter.user {
            Some(user) => Some(self.known_account(user).await?.id),
            None => None,
        };
        let mut selection =
            Selection { filter, account, is_to_local: false, now: Timestamp::now() };
        if let Some(domain) = selection.destination() {
            let is_local = with_timeout(self.directory.has_domain(&domain)).await;
            selection.is_to_local = is_local == Ok(true);
        }
        let mut shards = self.queue.shards().await?;
        shards.sort_unstable();
        let first = from.map_or(ShardId(0), |place| place.shard);
        shards.retain(|shard| *shard >= first);
        let mut page = QueuePage::default();
        let (mut reads, mut full_reads) = (0, 0);
        for shard in shards {
            let mut after = from.filter(|place| place.shard == shard).and_then(|place| place.after);
            loop {
                let has_enough = full_reads >= full_reads_max && !page.queued.is_empty();
                if has_enough || reads >= READS_PER_PAGE || page.queued.len() >= limit as usize {
                    page.next = Some(QueueCursor { shard, after });
                    return Ok(AdminReply::QueuePage(page));
                }
                reads += 1;
                let room = limit - page.queued.len() as u32;
                // A filter may discard most jobs, so small reads would not get far.
                let batch = if selection.discards_jobs() { JOBS_LISTED_MAX } else { room };
                let list = self.queue.list_jobs(shard, after, selection.destination(), batch);
                match with_timeout(list).await {
                    Ok((mut jobs, mut next)) => {
                        full_reads += usize::from(next.is_some());
                        jobs.retain(|job| selection.takes(job));
                        update_names(&*self.directory, &mut jobs).await;
                        jobs.retain(|job| selection.takes_recipient(job));
                        if selection.filter.outbound {
                            retain_outbound(&*self.directory, &mut jobs).await?;
                        }
                        if let Some(wanted) = selection.filter.redirected {
                            retain_redirected(&*self.queue, shard, &mut jobs, wanted).await?;
                        }
                        if jobs.len() > room as usize {
                            jobs.truncate(room as usize);
                            next = jobs.last().map(|job| job.id);
                        }
                        let grace = expiry_grace(&*self.directory, &jobs).await;
                        let meant = jobs.into_iter();
                        let meant = meant.map(|job| queued_job(shard, job, grace, selection.now));
                        page.queued.extend(self.with_log_ids(shard, meant.collect()).await);
                        after = next;
                    }
                    Err(why) => {
                        page.unreached.push(UnreachedShard { shard: Some(shard.0), why });
                        // Other shards may time out too, so leave them to the next page, which has
                        // its own deadline.
                        reads = READS_PER_PAGE;
                        after = None;
                    }
                }
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(AdminReply::QueuePage(page))
    }

    /// Adds log IDs to a shard's jobs. This is best effort: the list is still useful without them.
    async fn with_log_ids(
        &self,
        shard: ShardId,
        mut jobs: Vec<QueuedJobInfo>,
    ) -> Vec<QueuedJobInfo> {
        let mut messages: Vec<QueuedMessageId> = jobs.iter().map(|job| job.id.id.message).collect();
        messages.dedup();
        if messages.is_empty() {
            return jobs;
        }
        match with_timeout(self.queue.log_ids(shard, messages.clone())).await {
            Ok(ids) => {
                let known: HashMap<QueuedMessageId, Option<String>> =
                    messages.into_iter().zip(ids).collect();
                for job in &mut jobs {
                    job.log_id = known.get(&job.id.id.message).cloned().flatten();
                }
            }
            Err(why) => {
                tracing::debug!(%shard, why, "cannot look up the log IDs of queued mail")
            }
        }
        jobs
    }

    /// Finds the messages with this log ID in all shards.
    async fn find_queued(&self, log_id: &str) -> AdminResult {
        let found = self.queue.find_by_log_id(log_id).await?.into_iter();
        let messages = found.map(|(shard, id)| QueuedMessageName { shard, id }).collect();
        Ok(AdminReply::QueueFound { found_messages: messages })
    }

    async fn show_queued(&self, id: QueuedMessageName) -> AdminResult {
        let mut shown = self.queued(id).await?;
        update_names(&*self.directory, &mut shown.jobs).await;
        let subject = self.subject_of(id.shard, &shown).await;
        let user = match shown.envelope.account {
            Some(account) if !mailrook_sender::is_program_account(account) => {
                Some(self.name_of(account).await?)
            }
            _ => None,
        };
        let grace = expiry_grace(&*self.directory, &shown.jobs).await;
        let queued = queued_message(id, shown, user, subject, grace, Timestamp::now());
        Ok(AdminReply::QueuedMessage { queued_message: Box::new(queued) })
    }

    async fn queued(&self, id: QueuedMessageName) -> Result<QueuedMessageInfo, AdminError> {
        let shards = self.queue.shards().await?;
        if !shards.contains(&id.shard) {
            let names: Vec<String> = shards.iter().map(ToString::to_string).collect();
            let text = format!(
                "{id} refers to shard {}, but the existing shards are: {}",
                id.shard,
                names.join(", ")
            );
            return Err(AdminError::Refused(text));
        }
        let shown = self.queue.queued_message(id.shard, id.id).await?;
        let gone = || {
            AdminError::Refused(format!(
                "{id} is not in the queue: it was delivered, bounced or deleted, or never existed"
            ))
        };
        shown.map(|shown| *shown).ok_or_else(gone)
    }

    async fn name_of(&self, account: AccountId) -> Result<String, AdminError> {
        let record = self.directory.account_by_id(account).await?;
        Ok(record.map_or(account.to_string(), |record| record.address.to_string()))
    }

    /// Reads one piece of a queued message. The first piece is the data prepended to the original
    /// message.
    async fn read_queued(&self, id: QueuedMessageName, piece: u32) -> AdminResult {
        let shown = self.queued(id).await?;
        let Some(number) = piece.checked_sub(1) else {
            return Ok(AdminReply::QueuedOctets {
                octets: STANDARD.encode(&shown.envelope.prefix),
                ends: false,
            });
        };
        let first = number.saturating_mul(CHUNKS_PER_PIECE);
        let chunks =
            self.queue.read_body_chunks(id.shard, shown.hash, first, CHUNKS_PER_PIECE).await?;
        let gone = || AdminError::Refused(format!("{id} left the queue while it was being read"));
        let chunks = chunks.ok_or_else(gone)?;
        let ends = chunks.len() < CHUNKS_PER_PIECE as usize;
        let mut octets = Vec::new();
        for chunk in chunks {
            octets.extend(decompress_chunk(chunk)?);
        }
        Ok(AdminReply::QueuedOctets { octets: STANDARD.encode(octets), ends })
    }
}
