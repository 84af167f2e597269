//! Initial training on mail that a migration or import has brought.
//!
//! Junk supplies the spam. Ham is read mail in INBOX and Archive only: any other folder could be a
//! second spam folder under a name that we do not know.

use std::cmp::Reverse;

use futures::future::BoxFuture;
use mailrook_shared_state::Change;
use mailrook_store_api::{Mailstore, StoreError};
use mailrook_types::{
    AccountId, FlagUpdate, Flags, MailboxId, SpecialUse, SystemFlags, TrainingLabel, Uid, UidSet,
};

use crate::{
    JunkClassifier, TrainingSample, TrainingVerdict, VerdictSource,
    rows::{RETENTION, USER_COUNTERS, expiry},
    scope::ModelScope,
    stored_message::find_messages,
    user_action::Intent,
};

/// Maximum messages per account and label: twice what a personal model needs on its own.
const ACCOUNT_MESSAGES_MAX: usize = 100;

/// Messages per label at which the site model needs no more seeding. Seeding every account of a
/// large site would create more personal models than their cache holds.
const SITE_MESSAGES_MAX: u32 = 2_000;

/// Number of messages at the end of a mailbox among which the newest are chosen.
const CANDIDATES_MAX: u32 = 4_096;

/// Messages trained per batch. Each takes up to a megabyte.
const MESSAGES_PER_BATCH: usize = 20;

impl JunkClassifier {
    /// Trains an account's model on its newest mail, and the site model within the user's share.
    /// Returns the number of messages trained. Repeated calls share one limit, and never replace a
    /// label in the account's model.
    ///
    /// # Errors
    /// Fails like [`JunkClassifier::learn`].
    pub fn seed<'a>(
        &'a self,
        store: &'a dyn Mailstore,
        account: AccountId,
    ) -> BoxFuture<'a, Result<usize, StoreError>> {
        Box::pin(async move {
            let spam = newest(store, account, TrainingLabel::Junk).await?;
            if spam.is_empty() {
                return Ok(0);
            }
            let site = self.stats(None).await?;
            if site.junk.min(site.good) >= SITE_MESSAGES_MAX {
                return Ok(0);
            }
            let mut ham = newest(store, account, TrainingLabel::Good).await?;
            // More ham adds nothing, as with the labels that users' actions imply.
            ham.truncate(2 * spam.len());
            let trained = self.seed_label(store, account, TrainingLabel::Junk, &spam).await?;
            Ok(trained + self.seed_label(store, account, TrainingLabel::Good, &ham).await?)
        })
    }

    async fn seed_label(
        &self,
        store: &dyn Mailstore,
        account: AccountId,
        label: TrainingLabel,
        messages: &[(MailboxId, Uid)],
    ) -> Result<usize, StoreError> {
        let (tables, key) = (&*self.shared, ModelScope::User(account).seeded_key(label));
        let earlier = USER_COUNTERS.get(tables, &key).await?.unwrap_or(0);
        let mut room = messages.len().saturating_sub(usize::try_from(earlier).unwrap_or(0));
        let mut trained = 0;
        for batch in messages.chunks(MESSAGES_PER_BATCH) {
            if room == 0 {
                break;
            }
            let found = find_messages(store, account, batch).await?;
            let mut verdicts = Vec::<TrainingVerdict>::new();
            for location in batch {
                if let Some(message) = found.get(location)
                    && verdicts.len() < room
                    && self.learnt_label(account, message.hash).await?.is_none()
                {
                    let source = VerdictSource::Import;
                    let read = message.read_verdict(store, account, Some(label), source);
                    verdicts.extend(read.await?);
                }
            }
            if verdicts.is_empty() {
                continue;
            }
            room -= verdicts.len();
            let is_guess = label == TrainingLabel::Good;
            let samples = Vec::from_iter(
                verdicts.iter().map(|verdict| TrainingSample { is_guess, ..verdict.to_sample() }),
            );
            if !is_guess {
                self.publish(Some(account), verdicts, &[]).await?;
            }
            trained += self.learn_from_user(account, &samples).await?;
            let count = USER_COUNTERS.add(&key, samples.len() as i64, expiry(RETENTION));
            Change::apply_all(tables, vec![count]).await?;
        }
        Ok(trained)
    }
}

/// Finds the account's newest examples of a label, newest first.
async fn newest(
    store: &dyn Mailstore,
    account: AccountId,
    label: TrainingLabel,
) -> Result<Vec<(MailboxId, Uid)>, StoreError> {
    let mut found = Vec::new();
    for info in store.mailboxes(account).await?.unwrap_or_default().mailboxes {
        let is_source = match label {
            TrainingLabel::Junk => info.special_use == Some(SpecialUse::Junk),
            TrainingLabel::Good => {
                info.name.is_inbox() || info.special_use == Some(SpecialUse::Archive)
            }
        };
        if !is_source {
            continue;
        }
        let id = info.status.id;
        let uids = store.uids(account, id).await?.unwrap_or_default();
        let Some(first) = uids.nth(uids.len().saturating_sub(CANDIDATES_MAX.into())) else {
            continue;
        };
        let index = store.index(account, id, UidSet::from_range(first..=Uid::MAX), CANDIDATES_MAX);
        for entry in index.await?.unwrap_or_default() {
            if is_example(&entry.flags, label) {
                found.push((entry.internal_date, id, entry.uid));
            }
        }
    }
    found.sort_by_key(|(date, _, uid)| Reverse((*date, *uid)));
    found.truncate(ACCOUNT_MESSAGES_MAX);
    Ok(found.into_iter().map(|(_, id, uid)| (id, uid)).collect())
}

/// True if a message's flags agree with the label that its mailbox implies.
fn is_example(flags: &Flags, label: TrainingLabel) -> bool {
    // Clients without MOVE leave a deleted copy behind, also of mail that was filed wrongly.
    !flags.system.contains(SystemFlags::DELETED)
        && (label == TrainingLabel::Junk || flags.system.contains(SystemFlags::SEEN))
        && Intent::of_flags(FlagUpdate::Add, flags)
            .is_none_or(|intent| (intent == Intent::Report) == (label == TrainingLabel::Junk))
}

#[cfg(test)]
mod tests {
    use std::{ops::Range, sync::Arc};

    use mailrook_store_api::{
        AppendRequest, DirectoryCalls, PreparedMessage,
        meta::{NewAccount, meta_command},
        shard::MailboxRef,
    };
    use mailrook_store_memory::MemoryCluster;
    use mailrook_types::{Address, Domain, MailboxName, Timestamp};

    use super::*;

    #[tokio::test]
    async fn seeding_takes_junk_and_read_mail_once_and_within_the_limit() {
        let cluster = MemoryCluster::new();
        let domain = meta_command::add_domain(Domain::parse("example.test").unwrap());
        cluster.write(domain).await.unwrap().unwrap();
        let new = meta_command::add_account(NewAccount {
            address: Address::parse("a@example.test").unwrap(),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        });
        let account = cluster.write(new).await.unwrap().unwrap().id;
        let store: &dyn Mailstore = &cluster;
        let model = JunkClassifier::new(Arc::new(cluster.clone()));
        let append = async |mailbox: &str, numbers: Range<i64>, flags: SystemFlags| {
            let message = |number: i64| {
                let raw = format!("Subject: {mailbox} {number}\r\n\r\nsome words\r\n");
                let message = Arc::new(PreparedMessage::new(raw.as_bytes()).unwrap());
                (message, Flags::system(flags), Timestamp::from_secs(number))
            };
            let request = AppendRequest {
                mailbox: MailboxRef::Name(MailboxName::parse(mailbox).unwrap()),
                messages: numbers.map(message).collect(),
            };
            let mut sequence = store.open_operation_sequence().await.unwrap();
            store.append(&mut sequence, account, request).await.unwrap().unwrap();
        };
        let seed = async || {
            let trained = model.seed(store, account).await.unwrap();
            let own = model.stats(Some(account)).await.unwrap();
            (trained, own.junk, own.good)
        };
        let (seen, unseen) = (SystemFlags::SEEN, SystemFlags::default());
        for mailbox in ["INBOX", "Archive", "Sent", "Trash"] {
            append(mailbox, 0..2, seen).await;
            append(mailbox, 2..4, unseen).await;
        }
        assert_eq!(seed().await, (0, 0, 0));

        append("Junk", 0..10, unseen).await;
        append("Junk", 10..11, SystemFlags::DELETED).await;
        append("Junk", 11..12, SystemFlags::ANSWERED).await;
        assert_eq!(seed().await, (14, 10, 4));
        assert_eq!(seed().await, (0, 10, 4));

        append("Junk", 20..130, unseen).await;
        append("INBOX", 20..130, seen).await;
        assert_eq!(seed().await, (186, 100, 100));
        let site = model.stats(None).await.unwrap();
        assert_eq!((site.junk, site.good), (100, 100));
        model.forget(Some(account)).await.unwrap();
        assert_eq!(seed().await, (0, 0, 0));
    }

    #[test]
    fn counter_key_keeps_its_format() {
        let key = ModelScope::User(AccountId(7)).seeded_key(TrainingLabel::Junk);
        assert!(key.ends_with(b"\0\x07sj"));
    }
}
