//! Read-ahead across the batches of a FETCH that sets `\Seen`, so that the disk stays busy while
//! each batch is marked.

use mailrook_read_ahead::BodyReadAhead;
use mailrook_types::UidSet;

use super::{FetchPlan, page::PageReader};
use crate::MailAccessContext;

/// Plans the body reads of a command, one page ahead of its responses.
pub(super) struct DownloadPlanner<'s> {
    pub(super) context: &'s MailAccessContext,
    pub(super) reader: PageReader<'s>,
    pub(super) plan: FetchPlan<'s>,
    pub(super) bodies: &'s BodyReadAhead,
}

impl DownloadPlanner<'_> {
    /// Appends the reads of a page, if there is one. An error recurs when the page is sent.
    pub(super) async fn add_page(&self, uids: Option<UidSet>) {
        let Some(uids) = uids else {
            return;
        };
        let (account, mut pages) = (self.reader.account, self.reader.details(uids));
        while let Ok(Some(details)) = pages.next(self.reader.store).await {
            self.plan.plan_bodies(self.context, self.bodies, account, details.iter());
        }
    }
}
