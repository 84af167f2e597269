//! Delayed messages in the Scheduled mailbox.

use mailrook_store_api::{
    MailstoreCalls,
    shard::{
        AccountAdminOperation, AccountOperation, DeliveryJobAction, EmailUpdate, MailboxesUpdate,
        NewMailbox, QuotaLimit, account_operation,
    },
};
use mailrook_types::{FlagUpdate, Flags, MailboxId, MailboxName, MessageId, SpecialUse, Timestamp};

use super::{taking_back::queued, *};
use crate::held_jobs::HeldJobs;

/// Delayed message with two jobs. The rig only echoes patches, so the tests move its email.
struct Letter {
    rig: Rig,
    email: String,
    id: String,
    log_id: String,
}

impl Letter {
    async fn draft() -> Letter {
        let rig = Rig::new().await;
        let create = account_operation::create_mailbox(NewMailbox {
            name: MailboxName::parse("Later").unwrap(),
            special_use: Some(SpecialUse::Scheduled),
            subscribed: true,
        });
        rig.operate(create.request).await;
        let email = rig.draft("u@a.test", "u@a.test").await;
        Letter { rig, email, id: String::new(), log_id: String::new() }
    }

    async fn waiting_in(mailbox: &str) -> Letter {
        let mut letter = Letter::draft().await;
        letter.move_to(&[mailbox], SystemFlags::SEEN).await;
        letter.submit(mailbox).await;
        letter
    }

    async fn submit(&mut self, mailbox: &str) {
        let identity = self.rig.get("Identity/get").await[0]["id"].clone();
        let envelope = json!({
            "mailFrom": {"email": "u@a.test", "parameters": {"HOLDFOR": "3600"}},
            "rcptTo": [{"email": "u@a.test"}, {"email": "far@b.test"}],
        });
        let path = format!("mailboxIds/{}", self.mailbox(mailbox).await);
        let set = json!({
            "create": {"s": {"identityId": identity, "emailId": self.email, "envelope": envelope}},
            "onSuccessUpdateEmail": {"#s": {path: true}},
        });
        let answer = self.rig.call("EmailSubmission/set", set).await;
        let id = Id::parse(answer["created"]["s"]["id"].as_str().unwrap()).unwrap();
        let records = self.rig.methods.held_submissions(self.rig.account);
        self.log_id = records.get(&id).await.unwrap().unwrap().log_id;
        self.id = id.to_string();
    }

    async fn mailbox(&self, text: &str) -> MailboxId {
        self.rig.status(text).await.unwrap().id
    }

    async fn move_to(&self, names: &[&str], flags: SystemFlags) {
        let mut mailboxes = Vec::new();
        for name in names {
            mailboxes.push(self.mailbox(name).await);
        }
        let update = account_operation::update_emails(vec![EmailUpdate {
            message: MessageId::parse(&self.email).unwrap(),
            flags: Some(vec![(FlagUpdate::Add, Flags::system(flags))]),
            mailboxes: Some(MailboxesUpdate::Set(mailboxes)),
        }]);
        let store = self.rig.mailstore();
        let mut sequence = store.open_operation_sequence().await.unwrap();
        let updated = store.write_account(&mut sequence, self.rig.account, update);
        assert_eq!(updated.await.unwrap().unwrap().outcomes, [Ok(())]);
    }

    /// Asserts that the account's only message, apart from notices, is in this mailbox.
    async fn assert_in(&self, mailbox: &str, is_draft: bool) {
        let flags = match is_draft {
            true => (SystemFlags::DRAFT, SystemFlags::DELETED),
            false => (SystemFlags::NONE, SystemFlags::DRAFT | SystemFlags::DELETED),
        };
        let store = self.rig.mailstore();
        let uids = store.uids_by_flags(self.rig.account, self.mailbox(mailbox).await, None, flags);
        assert_eq!(uids.await.unwrap().unwrap().len(), 1, "{mailbox}");
        assert_eq!(self.rig.messages().await, 1 + self.notices().await);
    }

    async fn first_text_in(&self, mailbox: &str) -> String {
        let store = self.rig.mailstore();
        let (account, mailbox) = (self.rig.account, self.mailbox(mailbox).await);
        let flags = (SystemFlags::NONE, SystemFlags::DELETED);
        let uids = store.uids_by_flags(account, mailbox, None, flags).await;
        let details = store.details(account, mailbox, uids.unwrap().unwrap(), 1);
        let first = details.await.unwrap().unwrap().remove(0);
        let text = mailrook_jmap_mail::read_range(store, account, first.hash, 0..first.body_size);
        String::from_utf8_lossy(&text.await.unwrap()).into_owned()
    }

    async fn notices(&self) -> u64 {
        self.rig.status("INBOX").await.unwrap().messages
    }

    async fn release(&self) -> bool {
        let mail = self.rig.methods.scheduled_mail();
        mail.release(self.rig.account, &self.log_id).await.unwrap()
    }

    async fn sweep(&self) {
        self.rig.methods.scheduled_mail().sweep(Timestamp::now()).await.unwrap();
    }
}

#[tokio::test]
async fn released_message_moves_to_sent_and_reaches_all_recipients() {
    let letter = Letter::waiting_in("Later").await;
    letter.sweep().await;
    letter.assert_in("Later", false).await;
    assert!(letter.release().await);
    letter.assert_in("Sent", false).await;
    letter.sweep().await;
    assert!(letter.release().await);
    assert_eq!(queued(&letter.rig).await, (2, 0));
}

#[tokio::test]
async fn message_that_leaves_scheduled_is_canceled_and_leaves_a_draft() {
    for is_due in [false, true] {
        for (mailboxes, flags, draft_in) in [
            (&["Trash"][..], SystemFlags::SEEN, "Trash"),
            (&["Later"][..], SystemFlags::DELETED, "Drafts"),
            (&[][..], SystemFlags::SEEN, "Drafts"),
        ] {
            let letter = Letter::waiting_in("Later").await;
            letter.move_to(mailboxes, flags).await;
            if is_due {
                assert!(!letter.release().await);
                assert_eq!(queued(&letter.rig).await, (2, 2));
            }
            for _ in 0..2 {
                letter.sweep().await;
                letter.assert_in(draft_in, true).await;
            }
            assert_eq!(queued(&letter.rig).await, (0, 0));
            assert_eq!(letter.notices().await, 1);
            let submissions = letter.rig.get("EmailSubmission/get").await;
            assert_eq!(submissions[0]["undoStatus"], "canceled");
            assert!(!letter.release().await);
        }
    }
}

#[tokio::test]
async fn message_that_was_never_in_scheduled_is_sent() {
    let deleted = Letter::waiting_in("Sent").await;
    deleted.move_to(&[], SystemFlags::SEEN).await;
    let mut unmoved = Letter::draft().await;
    unmoved.submit("Later").await;
    for letter in [deleted, unmoved] {
        letter.sweep().await;
        assert!(letter.release().await);
        assert_eq!(queued(&letter.rig).await, (2, 0));
    }
}

#[tokio::test]
async fn unavailable_mailbox_neither_cancels_nor_releases() {
    let letter = Letter::waiting_in("Later").await;
    let down = MemoryCluster::new();
    down.set_reachable(false);
    let mail =
        ScheduledMail { mailstore: &down, tables: &letter.rig.cluster, queue: &letter.rig.cluster };
    assert!(mail.sweep(Timestamp::now()).await.is_err());
    assert!(mail.release(letter.rig.account, &letter.log_id).await.is_err());
    assert!(letter.release().await);
}

#[tokio::test]
async fn explicit_cancellation_leaves_a_draft_unless_it_is_scheduled_again() {
    for (is_again, mailbox) in [(false, "Drafts"), (true, "Later")] {
        let mut letter = Letter::waiting_in("Later").await;
        let cancel = json!({"update": {&*letter.id: {"undoStatus": "canceled"}}});
        letter.rig.call("EmailSubmission/set", cancel).await;
        if is_again {
            letter.submit("Later").await;
        }
        letter.sweep().await;
        letter.assert_in(mailbox, !is_again).await;
        assert_eq!(letter.release().await, is_again);
        assert_eq!(letter.notices().await, 0);
    }
}

#[tokio::test]
async fn overdue_message_moves_to_sent_only_if_it_is_queued() {
    for (is_lost, mailbox) in [(false, "Sent"), (true, "Drafts")] {
        let letter = Letter::waiting_in("Later").await;
        if is_lost {
            let jobs = HeldJobs::find(&letter.rig.cluster, letter.rig.account, &letter.log_id);
            let jobs = jobs.await.unwrap();
            jobs.change(DeliveryJobAction::Delete).await.unwrap();
        }
        let overdue = Timestamp::now().saturating_add(Duration::from_secs(7200));
        let mail = letter.rig.methods.scheduled_mail();
        mail.sweep(overdue).await.unwrap();
        letter.assert_in(mailbox, is_lost).await;
        assert_eq!(letter.notices().await, u64::from(is_lost));
    }
}

#[tokio::test]
async fn release_does_not_cancel_another_submission_of_the_email() {
    let mut letter = Letter::waiting_in("Later").await;
    let first = letter.log_id.clone();
    letter.submit("Later").await;
    assert!(letter.release().await);
    letter.log_id = first;
    assert!(letter.release().await);
    letter.assert_in("Sent", false).await;
}

#[tokio::test]
async fn draft_of_an_expunged_message_has_its_bcc() {
    let letter = Letter::waiting_in("Later").await;
    letter.move_to(&[], SystemFlags::SEEN).await;
    letter.sweep().await;
    let draft = letter.first_text_in("Drafts").await;
    assert!(draft.starts_with("Bcc: far@b.test\r\n"), "{draft}");
}

#[tokio::test]
async fn cancellation_notice_names_the_subject() {
    let letter = Letter::waiting_in("Later").await;
    letter.move_to(&[], SystemFlags::SEEN).await;
    letter.sweep().await;
    let notice = letter.first_text_in("INBOX").await;
    assert!(notice.contains("\r\nSubject: x\r\n"), "{notice}");
}

#[tokio::test]
async fn full_account_gets_its_draft_and_the_notice() {
    let letter = Letter::waiting_in("Later").await;
    letter.move_to(&[], SystemFlags::SEEN).await;
    let shrink = AccountOperation::Account(AccountAdminOperation::SetQuota(QuotaLimit {
        storage_bytes: Some(1),
        messages: None,
    }));
    letter.rig.operate(shrink).await;
    letter.sweep().await;
    letter.assert_in("Drafts", true).await;
    assert_eq!(letter.notices().await, 1);
}
