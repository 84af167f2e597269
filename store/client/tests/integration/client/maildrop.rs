//! A maildrop's lock has one holder among all processes, once all nodes support that; and QUIT removes its messages
//! once or not at all. It uses a real node whose groups lose every second reply.

use mailrook_mailbox::{
    AccountOperation, AccountOperationReply, CommandRefusal, MailboxRef, MaildropLockAction,
    MaildropLockCommand, MaildropLockHolder,
};
use mailrook_store_api::{AppendRequest, MaildropLockOutcome, Mailstore, OperationTracker};
use mailrook_store_client::StoreClient;
use mailrook_types::{AccountId, Flags, MailboxId, MailboxName, Timestamp, Uid, UidSet};

use crate::client::{
    exactly_once::forgetful_client,
    rig::{add_account, message, open},
};

const TAKE: MaildropLockAction = MaildropLockAction::Take { lease_ms: 600_000 };
const RENEW: MaildropLockAction = MaildropLockAction::Renew { lease_ms: 600_000 };
const DONE: Result<MaildropLockOutcome, CommandRefusal> = Ok(MaildropLockOutcome::Done);
const IN_USE: Result<MaildropLockOutcome, CommandRefusal> = Ok(MaildropLockOutcome::InUse);

/// POP3 session of one process.
struct Session<'a> {
    client: &'a StoreClient,
    sequence: OperationTracker,
    account: AccountId,
}

impl Session<'_> {
    async fn new(client: &StoreClient, account: AccountId) -> Session<'_> {
        let sequence = client.open_operation_sequence().await.unwrap();
        Session { client, sequence, account }
    }

    fn holder(&self) -> MaildropLockHolder {
        self.sequence.maildrop_lock_holder()
    }

    async fn step(&self, step: MaildropLockAction) -> Result<MaildropLockOutcome, CommandRefusal> {
        let (account, holder) = (self.account, self.holder());
        let command = MaildropLockCommand { account, holder, step };
        self.client.update_maildrop_lock(command).await.unwrap()
    }

    async fn inbox(&self) -> (MailboxId, UidSet) {
        let store: &dyn Mailstore = self.client;
        let inbox = MailboxRef::Name(MailboxName::inbox());
        let status = store.status(self.account, inbox).await.unwrap().unwrap();
        let uids = store.uids(self.account, status.id).await.unwrap().unwrap();
        (status.id, uids)
    }

    /// Removes the first message.
    async fn quit(&mut self) -> Result<AccountOperationReply, CommandRefusal> {
        let (mailbox, uids) = self.inbox().await;
        let first: Option<Uid> = uids.iter().next();
        let change = AccountOperation::CloseMaildrop {
            holder: self.holder(),
            mailbox,
            uids: first.into_iter().collect(),
        };
        let account = self.account;
        self.client.execute_operation(&mut self.sequence, account, change).await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_process_at_a_time_holds_a_maildrop() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let (one, two) = (forgetful_client(&node).await, forgetful_client(&node).await);
    let account = add_account(&one, "user").await;
    let append = AppendRequest {
        mailbox: MailboxRef::Name(MailboxName::inbox()),
        messages: ["1", "2", "3"]
            .map(|text| (message(text), Flags::default(), Timestamp(0)))
            .into(),
    };
    let mut sequence = one.open_operation_sequence().await.unwrap();
    one.append(&mut sequence, account, append).await.unwrap().unwrap();

    let mut first = Session::new(&one, account).await;
    let mut second = Session::new(&two, account).await;
    assert_eq!(first.step(TAKE).await, DONE);
    assert_eq!(second.step(TAKE).await, IN_USE);
    assert_eq!(second.step(RENEW).await, Err(CommandRefusal::MaildropLost));
    assert_eq!(second.quit().await, Err(CommandRefusal::MaildropLost));
    assert_eq!(first.inbox().await.1.len(), 3);
    assert_eq!(first.step(RENEW).await, DONE);
    assert!(first.quit().await.is_ok());
    assert_eq!(first.inbox().await.1.len(), 2, "once");
    assert_eq!(second.step(TAKE).await, DONE);
    assert_eq!(second.step(MaildropLockAction::Release).await, DONE);
    assert_eq!(first.step(TAKE).await, DONE);
    // The next session of a process whose last session did not release its lock.
    let third = Session::new(&one, account).await;
    assert_eq!(third.step(TAKE).await, DONE);
    assert_eq!(first.quit().await, Err(CommandRefusal::MaildropLost));
    assert_eq!(first.inbox().await.1.len(), 2);
}
