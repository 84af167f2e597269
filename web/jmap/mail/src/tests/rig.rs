//! The rig with the methods for mail and blobs.

use std::{collections::HashMap, ops::Deref, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_bayes::{JunkClassifier, JunkTrainer};
use mailrook_jmap::uploads::UploadError;
use mailrook_jmap::{CORE_CAPABILITY, Id};
use mailrook_store_api::{
    StoreFuture, default_mailboxes,
    shard::{AccountAdminOperation, AccountOperation, QuotaLimit},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_test_jmap::JmapRig;
use mailrook_types::AccountId;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::{BlobMethods, MAIL_CAPABILITY, MailMethods, UploadSource};

/// Longest message that may be created.
pub(crate) const MESSAGE_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct Uploads(Mutex<HashMap<(AccountId, Id), Bytes>>);

impl UploadSource for Uploads {
    fn read<'a>(&'a self, account: AccountId, id: &'a Id) -> StoreFuture<'a, Option<Bytes>> {
        let file = self.0.lock().get(&(account, id.clone())).cloned();
        async move { Ok(file) }.boxed()
    }

    fn write(&self, account: AccountId, file: Bytes) -> BoxFuture<'_, Result<Id, UploadError>> {
        let mut files = self.0.lock();
        let id = Id::parse(&format!("Uw{}", files.len())).unwrap();
        files.insert((account, id.clone()), file);
        async move { Ok(id) }.boxed()
    }
}

/// User with two accounts, `a1` and `a2`. A third one is somebody else's.
pub(crate) struct Rig {
    jmap: JmapRig,
    pub(crate) bayes: Arc<JunkClassifier>,
    pub(crate) methods: Arc<MailMethods>,
    uploads: Arc<Uploads>,
}

impl Deref for Rig {
    type Target = JmapRig;

    fn deref(&self) -> &JmapRig {
        &self.jmap
    }
}

impl Rig {
    pub(crate) async fn new() -> Rig {
        let rig = Rig::over(MemoryCluster::new());
        for account in 1..=3 {
            let create = AccountOperation::Account(AccountAdminOperation::Create {
                mailboxes: default_mailboxes(),
                quota: QuotaLimit::default(),
            });
            rig.operate_on(AccountId(account), create).await;
        }
        rig
    }

    /// Another node that serves the same user.
    pub(crate) fn beside(&self) -> Rig {
        Rig::over(self.cluster.connect_process())
    }

    pub(super) fn over(store: MemoryCluster) -> Rig {
        let uploads = Arc::new(Uploads::default());
        let files = Arc::clone(&uploads) as Arc<dyn UploadSource>;
        let methods = MailMethods::new(Arc::new(store.clone()), files, MESSAGE_BYTES_MAX);
        let methods = methods.with_sharing(Arc::new(store.clone()), Arc::new(store.clone()));
        let bayes = JunkClassifier::new(Arc::new(store.clone()));
        let trainer = JunkTrainer::with_ham_delay(
            Arc::clone(&bayes),
            Arc::new(store.clone()),
            Some(Default::default()),
        );
        let methods = Arc::new(methods.with_trainer(trainer));
        let mut jmap = JmapRig::new(store, &[CORE_CAPABILITY, MAIL_CAPABILITY]);
        jmap.secondary_accounts.push(AccountId(2));
        jmap.register("", methods.clone());
        jmap.register("Blob/", Arc::new(BlobMethods(Arc::clone(&methods))));
        Rig { jmap, bayes, methods, uploads }
    }

    pub(crate) fn upload(&self, id: &str, file: &[u8]) {
        let id = Id::parse(id).unwrap();
        let file = Bytes::copy_from_slice(file);
        self.uploads.0.lock().insert((AccountId(1), id), file);
    }

    /// Id of a mailbox of the first account.
    pub(crate) async fn mailbox(&self, name: &str) -> String {
        let arguments = json!({"properties": ["name"]});
        let response = self.try_call("Mailbox/get", arguments).await.unwrap();
        let mailboxes = response["list"].as_array().unwrap();
        let found = mailboxes.iter().find(|mailbox| mailbox["name"] == name);
        found.unwrap()["id"].as_str().unwrap().to_owned()
    }

    /// Ids that a query finds.
    pub(crate) async fn query(&self, arguments: Value) -> Vec<String> {
        let response = self.try_call("Email/query", arguments).await.unwrap();
        strings(&response["ids"])
    }
}

pub(crate) fn strings(list: &Value) -> Vec<String> {
    let items = list.as_array().unwrap().iter();
    items.map(|item| item.as_str().unwrap().to_owned()).collect()
}
