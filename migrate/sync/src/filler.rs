//! Raising the old server's UIDNEXT, for which IMAP has no command: small messages are appended and
//! expunged until it is high enough.

use mailrook_imap_client::NewMessage;
use mailrook_types::{Uid, UidSet};

use crate::{
    error::Fault,
    pass::Pass,
    remote::{imap, validity_changed},
    uid_ranges::take_first,
};

/// Maximum filler messages that are appended at once.
const APPENDS_MAX: u32 = 100;

/// Maximum filler messages in a folder. Repeated COPY reaches this in a few commands.
const FILLERS_MAX: u32 = 10_000;

const HEADER: &str = "X-Mailrook-Filler: 1\r\n\
    From: Mailrook <mailrook@invalid>\r\n\
    Subject: Placeholder from a mailbox migration; it can be deleted\r\n\
    Message-ID: <";

const END: &str = "@filler.invalid>\r\n\r\nPlaceholder\r\n";

/// True for a filler message (appended to raise UIDNEXT) left by an interrupted rollback.
pub(crate) fn is_filler(body: &[u8]) -> bool {
    let id =
        body.strip_prefix(HEADER.as_bytes()).and_then(|rest| rest.strip_suffix(END.as_bytes()));
    id.is_some_and(|id| id.iter().all(|byte| byte.is_ascii_digit() || *byte == b'.'))
}

impl Pass<'_> {
    /// Consumes the UIDs in `uid_next..floor` in the link's folder, which must be open
    /// for writing.
    pub async fn advance_uid_next(
        &mut self,
        at: usize,
        mut uid_next: Uid,
        floor: Uid,
        can_copy: bool,
    ) -> Result<(), Fault> {
        let link = &self.checkpoint.links[at];
        let (source, validity) = (link.source.clone(), link.validity);
        let flags = ["\\Seen".to_owned(), "\\Deleted".to_owned()];
        let after = |uids: &UidSet| uids.last().map(|last| last.next().unwrap_or(Uid::MAX));
        while uid_next < floor {
            let count = (floor.get() - uid_next.get()).min(APPENDS_MAX);
            // Gmail stores identical messages only once.
            let body = |n: u32| format!("{HEADER}{validity}.{}{END}", uid_next.get() + n);
            let bodies: Vec<_> = (0..count).map(body).collect();
            let messages: Vec<_> = (bodies.iter())
                .map(|body| NewMessage { body: body.as_bytes(), flags: &flags, date: None })
                .collect();
            let (mut fillers, mut refusal) = (UidSet::new(), None);
            for result in self.append(&source, &messages).await? {
                match result {
                    Ok((reported, uid)) if reported == validity => fillers.insert(uid),
                    Ok(_) => return Err(validity_changed()),
                    Err(reason) => refusal = Some(reason),
                }
            }
            while can_copy
                && let Some(next) = after(&fillers).filter(|next| *next < floor)
                && 2 * fillers.len() <= u64::from(FILLERS_MAX)
                && let Some(needed) =
                    take_first(&mut fillers.clone(), u64::from(floor.get() - next.get()))
            {
                imap!(self.remote, client => client.noop())?;
                match imap!(once self.remote, client => client.copy(&needed, &source)) {
                    Ok(Some(copied)) if copied.destination.first() >= Some(next) => {
                        fillers = fillers.union(&copied.destination);
                    }
                    Err(fault @ Fault::Fatal(_)) => return Err(fault),
                    _ => break,
                }
            }
            // A session may not know of its own appended messages yet (RFC 9051 §6.3.12).
            imap!(self.remote, client => client.noop())?;
            imap!(self.remote, client => client.expunge(&fillers))?;
            let link = &mut self.checkpoint.links[at];
            link.accounted = link.accounted.union(&fillers);
            uid_next = after(&fillers).filter(|next| *next > uid_next).ok_or_else(|| {
                let reason = refusal
                    .unwrap_or_else(|| "appended messages do not get higher UIDs".to_owned());
                Fault::Item(format!("its UIDNEXT cannot be raised on the old server: {reason}"))
            })?;
        }
        Ok(())
    }
}
