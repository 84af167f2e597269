//! Restore test: accounts are restored into memory, and compared with digests.
//!
//! Each shard maintains a digest of every account, and updates it with each record change. The
//! backup therefore contains the digests that the servers had at that time, and the restored data
//! must match them. Bodies are checked against their content hashes.

use mailrook_store_api::meta::AccountRecord;

use super::{
    account_state::{AccountState, PastMessage},
    error::RestoreError,
    source::GroupSource,
};

/// Totals of a restore test.
#[derive(Default)]
pub(super) struct Compared {
    pub(super) accounts: usize,
    /// Number of messages, kept mail included.
    pub(super) messages: usize,
    pub(super) bytes: u64,
    /// Descriptions of the differences found.
    pub(super) problems: Vec<String>,
}

/// Restores an account into memory, and verifies all its data.
pub(super) fn compare(
    source: &dyn GroupSource,
    record: &AccountRecord,
    compared: &mut Compared,
) -> Result<(), RestoreError> {
    AccountState::with(source, record, |state| {
        let differences = state.check()?.into_iter();
        let of_account = |text| format!("{}: {text}", record.address);
        compared.problems.extend(differences.map(of_account));
        let folders = state.mailboxes()?.mailboxes.into_iter();
        let folders = folders.map(|info| state.messages(&info).map(|messages| (info, messages)));
        for mailbox in folders.chain(state.kept()?.into_iter().map(|of| Ok((of.info, of.messages))))
        {
            let (info, messages) = mailbox?;
            let messages: Vec<&PastMessage> = messages.iter().collect();
            let mut rest = &messages[..];
            while !rest.is_empty() {
                let (now, later) = rest.split_at(state.read_ahead(rest)?);
                for message in now {
                    let body = state.body(message)?;
                    compared.bytes += body.len() as u64;
                    if *blake3::hash(&body).as_bytes() != message.detail.hash.0 {
                        compared.problems.push(format!(
                            "{}: the {} does not match its digest",
                            record.address,
                            message.loss_text(&info)
                        ));
                    }
                }
                rest = later;
            }
            compared.messages += messages.len();
        }
        compared.accounts += 1;
        Ok(())
    })
}
