//! Restore of the annotations (RFC 5464) of a recreated mailbox or account. Webmail identities and
//! the order of folders are annotations too.

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::RestoreStep;
use mailrook_store_api::{
    IDENTITIES_ANNOTATION,
    shard::{MailboxInfo, SERVER_MAILBOX_ID},
};

use super::{error::RestoreError, mail_writer::MailWriter};

impl MailWriter<'_, '_> {
    /// Copies the annotations of a backed-up mailbox to the named one or, without `mailbox`, those
    /// of the account.
    pub(super) fn restore_annotations(
        &mut self,
        mailbox: Option<(&MailboxInfo, &str)>,
    ) -> Result<(), RestoreError> {
        let (id, owner) = match mailbox {
            Some((info, _)) => (info.status.id, info.name.as_str()),
            None => (SERVER_MAILBOX_ID, "the account"),
        };
        let annotations = match self.state.annotations(id) {
            Err(RestoreError::Damaged(cause)) => {
                self.report.losses.push(format!("annotations of {owner}: {cause}"));
                return Ok(());
            }
            result => result?,
        };
        for annotation in annotations {
            let what = match annotation.entry.as_str() {
                IDENTITIES_ANNOTATION => "webmail identities".to_owned(),
                entry => format!("annotation {entry} of {owner}"),
            };
            let step = RestoreStep::Annotation {
                mailbox: mailbox.map(|(_, name)| name.to_owned()),
                entry: annotation.entry,
                value: STANDARD.encode(annotation.value),
            };
            self.report.attempt(&what, || self.target.step(step))?;
        }
        Ok(())
    }
}
