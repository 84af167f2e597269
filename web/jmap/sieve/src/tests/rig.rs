//! The rig with the methods for Sieve, and those for mail and blobs that the tests need.

use std::{collections::HashMap, ops::Deref, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_jmap::uploads::UploadError;
use mailrook_jmap::{CORE_CAPABILITY, Id};
use mailrook_jmap_mail::{BlobMethods, MailMethods, UploadSource};
use mailrook_sieve_store::{SieveConfig, SieveStore};
use mailrook_store_api::StoreFuture;
use mailrook_store_memory::MemoryCluster;
use mailrook_test_jmap::JmapRig;
use mailrook_types::AccountId;
use parking_lot::Mutex;

use crate::{FILTERS_CAPABILITY, ScriptBlobs, SieveMethods, SieveServices};

#[derive(Default)]
struct Uploads(Mutex<HashMap<(AccountId, Id), Bytes>>);

impl UploadSource for Uploads {
    fn read<'a>(&'a self, account: AccountId, id: &'a Id) -> StoreFuture<'a, Option<Bytes>> {
        let file = self.0.lock().get(&(account, id.clone())).cloned();
        async move { Ok(file) }.boxed()
    }

    fn write(&self, account: AccountId, file: Bytes) -> BoxFuture<'_, Result<Id, UploadError>> {
        let mut files = self.0.lock();
        let id = Id::parse(&format!("U{}", files.len())).unwrap();
        files.insert((account, id.clone()), file);
        async move { Ok(id) }.boxed()
    }
}

/// User `u@a.test`, who can also access the account of `other@a.test`.
pub(super) struct Rig {
    jmap: JmapRig,
    pub(super) store: SieveStore,
    pub(super) other: AccountId,
    pub(super) methods: Arc<SieveMethods>,
    uploads: Arc<Uploads>,
}

impl Deref for Rig {
    type Target = JmapRig;

    fn deref(&self) -> &JmapRig {
        &self.jmap
    }
}

impl Rig {
    pub(super) async fn new() -> Rig {
        Rig::with_config(SieveConfig::default()).await
    }

    pub(super) async fn with_config(config: SieveConfig) -> Rig {
        let mut jmap = JmapRig::new(MemoryCluster::new(), &[CORE_CAPABILITY, FILTERS_CAPABILITY]);
        jmap.add_domain("a.test").await;
        jmap.account = jmap.add_account("u@a.test", None).await;
        let other = jmap.add_account("other@a.test", None).await;
        jmap.secondary_accounts.push(other);
        let shared = Arc::new(jmap.cluster.clone());
        let store = SieveStore::new(shared.clone(), shared.clone(), config);
        let uploads = Arc::new(Uploads::default());
        let files = Arc::new(ScriptBlobs { sieve: store.clone(), uploads: uploads.clone() });
        let mail = Arc::new(MailMethods::new(shared.clone(), files, 4 << 20));
        let methods = Arc::new(SieveMethods::new(SieveServices {
            sieve: store.clone(),
            mailstore: shared.clone(),
            directory: shared.clone(),
            tables: shared,
            blobs: Arc::clone(&mail),
        }));
        jmap.register("", methods.clone());
        jmap.register("Email/", mail.clone());
        jmap.register("Mailbox/", mail.clone());
        jmap.register("Blob/", Arc::new(BlobMethods(mail)));
        Rig { jmap, store, other, methods, uploads }
    }

    pub(super) async fn upload(&self, text: &str) -> Id {
        let file = Bytes::copy_from_slice(text.as_bytes());
        self.uploads.write(self.account, file).await.unwrap()
    }
}
