//! Clients: one for the cluster's setup, and those that generate load.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mailrook_cluster::ConsensusGroup;
use mailrook_mailbox::{AccountOperation, CommandRefusal, MailboxRef, shard_query};
use mailrook_meta::{MetaCommand, MetaReply, NewAccount, NodeDescription};
use mailrook_store_api::call_context::SharedBarrier;
use mailrook_store_api::{
    AccountDirectory, AppendRequest, Mailstore, OperationTracker, PreparedMessage, StoreError,
};
use mailrook_store_client::{StoreClient, StoreClientDependencies, StoreClientOptions};
use mailrook_types::{
    AccountId, Address, Domain, Flags, MailboxId, MailboxName, NodeId, ShardId, StoreClientId,
    Timestamp, Uid, UidSet,
};
use parking_lot::Mutex;

use crate::simulation::{
    boot::{member, nonce},
    chance::Chance,
    ledger::Ledger,
    world::{FRONT, Shared},
};

/// Pause between attempts during the setup.
const PAUSE: Duration = Duration::from_millis(100);

/// Short deadline of a call, so that clients often miss an answer.
pub const DEADLINE: Duration = Duration::from_secs(4);

/// Behaviour of a client after an append with an unknown outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// Does not repeat it.
    Never,
    /// Repeats it as another operation: an injected bug.
    UnderANewId,
}

/// New client that knows these nodes.
pub fn client(shared: &Shared, peers: &[NodeId]) -> StoreClient {
    let copies: BTreeMap<ShardId, Arc<dyn ConsensusGroup>> = BTreeMap::new();
    let reach = StoreClientDependencies {
        replicas: Arc::new(copies),
        network: shared.net.network(FRONT),
        peers: Arc::new(peers.to_vec()),
    };
    let options = StoreClientOptions { deadline: DEADLINE };
    StoreClient::new(reach, nonce(), options)
}

/// Repeats a change of the directory until it is answered. An earlier attempt may make the last one refused.
pub async fn command(client: &StoreClient, command: MetaCommand) -> MetaReply {
    loop {
        match client.command(command.clone()).await {
            Ok(reply) => return reply,
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}

/// Has the nodes join that `founder` does not know yet.
pub async fn join(client: &StoreClient, founder: NodeId, nodes: &[NodeId], now_ms: i64) {
    for node in nodes.iter().filter(|node| **node != founder) {
        let secret_hash = [node.0 as u8; 32];
        let token =
            MetaCommand::AddJoinToken { secret_hash, expires: Timestamp(now_ms + 3_600_000) };
        let new = member(*node);
        let node = NodeDescription {
            id: *node,
            name: new.name,
            address: new.address,
            zone: new.zone,
            levels: new.levels,
        };
        loop {
            command(client, token.clone()).await;
            let join = MetaCommand::JoinNode { secret_hash, node: node.clone() };
            // The founder announces itself first.
            if let MetaReply::Node(_) = command(client, join).await {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Adds accounts.
pub async fn add_accounts(client: &StoreClient, count: u64) -> Vec<AccountId> {
    let domain = Domain::parse("example.test").unwrap();
    command(client, MetaCommand::AddDomain(domain)).await;
    let mut accounts = Vec::new();
    while (accounts.len() as u64) < count {
        let name = format!("user{}@example.test", accounts.len());
        let new = NewAccount {
            address: Address::parse(&name).unwrap(),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        };
        match command(client, MetaCommand::AddAccount(new)).await {
            MetaReply::Account(record) => accounts.push(record.id),
            // No shard takes accounts yet.
            _ => tokio::time::sleep(PAUSE).await,
        }
    }
    accounts
}

/// Client that appends and reads in random order.
pub struct Load {
    pub client: StoreClient,
    pub accounts: Vec<AccountId>,
    pub ledger: Arc<Mutex<Ledger>>,
    pub chance: Chance,
    pub retry: Retry,
    /// Percentage of appends among its calls.
    pub append_percent: u64,
    pub message: Arc<PreparedMessage>,
    /// Returns false once the client must stop.
    pub goes_on: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl Load {
    /// Generates load until told to stop.
    pub async fn run(mut self) {
        let mut sequence = None;
        let mut inboxes = BTreeMap::new();
        while (self.goes_on)() {
            let think = self.chance.range(5, 250);
            tokio::time::sleep(Duration::from_millis(think)).await;
            let Some(account) = self.chance.pick(&self.accounts).copied() else {
                return;
            };
            if self.chance.percent(self.append_percent) {
                if let Err(StoreError::Internal(cause)) = self.append(&mut sequence, account).await
                {
                    panic!("an append failed: {cause}");
                }
            } else {
                // A failed read is repeated later.
                let _ = self.read(&mut inboxes, account).await;
            }
        }
    }

    /// Executes commands that have arrived together, and so share a read barrier or a commit.
    pub async fn run_pipeline(mut self) {
        let Some(account) = self.chance.pick(&self.accounts).copied() else {
            return;
        };
        let moment = self.ledger.lock().moment();
        let arrived = Some(moment);
        let commands = SharedBarrier::scope(async move {
            let mut inboxes = BTreeMap::new();
            if moment.is_multiple_of(3) {
                self.expunge_nothing(account, moment).await;
            }
            for _ in 0..4 {
                // The ledger records the outcome.
                let _ = match self.chance.percent(self.append_percent) {
                    true => self.append(&mut None, account).await,
                    false => self.read_since(&mut inboxes, account, arrived).await,
                };
                tokio::time::sleep(Duration::from_millis(self.chance.range(0, 500))).await;
            }
        });
        let _elapsed = tokio::time::timeout(DEADLINE, commands).await;
    }

    /// Expunges the inbox, in which no message is deleted. The leader's check covers later reads.
    async fn expunge_nothing(&self, account: AccountId, sequence: u64) {
        let mut sequence = OperationTracker::new(StoreClientId(u64::MAX), sequence);
        let expunge = AccountOperation::Expunge { mailbox: MailboxId(1), uids: None };
        let reply = self.client.execute_operation(&mut sequence, account, expunge).await;
        assert!(!matches!(reply, Ok(Err(CommandRefusal::NoSuchMailbox))));
    }

    /// Appends a message, and records it in the ledger.
    pub async fn append(
        &self,
        sequence: &mut Option<OperationTracker>,
        account: AccountId,
    ) -> Result<(), StoreError> {
        let sequence = match sequence {
            Some(sequence) => sequence,
            None => sequence.insert(self.client.open_operation_sequence().await?),
        };
        let number = self.ledger.lock().begin(account);
        let append = AppendRequest {
            mailbox: MailboxRef::Name(MailboxName::inbox()),
            messages: vec![(Arc::clone(&self.message), Flags::default(), Timestamp(number as i64))],
        };
        loop {
            match self.client.append(sequence, account, append.clone()).await {
                Ok(Ok(appended)) => {
                    let uid = appended.uids.ranges().next();
                    let uid = uid.map_or(0, |range| range.start().get());
                    self.ledger.lock().acknowledged(number, uid);
                    return Ok(());
                }
                Ok(Err(refusal)) => panic!("append {number} was refused: {refusal:?}"),
                Err(error @ StoreError::Internal(_)) => return Err(error),
                // In its own sequence it would be the same operation.
                Err(_) if self.retry == Retry::UnderANewId => {
                    *sequence = self.client.open_operation_sequence().await?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads the inbox, and records its content in the ledger.
    pub async fn read(
        &self,
        inboxes: &mut BTreeMap<AccountId, MailboxId>,
        account: AccountId,
    ) -> Result<(), StoreError> {
        self.read_since(inboxes, account, None).await
    }

    /// Like [`Load::read`], for a command that may have arrived at an earlier moment.
    async fn read_since(
        &self,
        inboxes: &mut BTreeMap<AccountId, MailboxId>,
        account: AccountId,
        arrived: Option<u64>,
    ) -> Result<(), StoreError> {
        let mailstore: &dyn Mailstore = &self.client;
        let inbox = match inboxes.get(&account) {
            Some(inbox) => *inbox,
            None => {
                let list = mailstore.mailboxes(account).await?;
                let list = list.map(|list| list.mailboxes).unwrap_or_default();
                let inbox = list.iter().find(|known| known.name == MailboxName::inbox());
                let Some(inbox) = inbox else { return Ok(()) };
                inboxes.insert(account, inbox.status.id);
                inbox.status.id
            }
        };
        let begun = arrived.unwrap_or_else(|| self.ledger.lock().moment());
        let all = UidSet::from_range(Uid::MIN..=Uid::MAX);
        // One page holds all messages of a simulation.
        let call = shard_query::index(account, inbox, all, u32::MAX);
        let seen = call.decoder.decode(mailstore.query(account, call.request).await?)?;
        let seen = seen.unwrap_or_default();
        let messages = seen.iter().map(|entry| (entry.uid.get(), entry.internal_date.0 as usize));
        self.ledger.lock().saw(account, begun, messages.collect());
        Ok(())
    }
}

/// Reads each mailbox once more, until all have answered.
pub async fn read_all(load: Load) {
    let mut inboxes = BTreeMap::new();
    for account in &load.accounts {
        loop {
            let before = load.ledger.lock().reads.len();
            let read = load.read(&mut inboxes, *account).await;
            if read.is_ok() && load.ledger.lock().reads.len() > before {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
