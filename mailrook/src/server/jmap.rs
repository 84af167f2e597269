//! Wires the JMAP server of the public site to this node's components.

use std::sync::Arc;

use axum::Router;
use bytes::Bytes;
use futures::{FutureExt, TryStreamExt, future::BoxFuture};
use mailrook_auth::BrowserLogins;
use mailrook_bayes::JunkTrainer;
use mailrook_jmap::uploads::{UploadError, UploadedFiles};
use mailrook_jmap::{Id, Limits, Methods};
use mailrook_jmap_contacts::{CONTACTS_CAPABILITY, ContactMethods};
use mailrook_jmap_mail::{
    BLOB_CAPABILITY, Blob, BlobMethods, DELETED_CAPABILITY, DeletedEmailMethods, MAIL_CAPABILITY,
    MAIL_SHARE_CAPABILITY, MailMethods, SharedMailAccounts, UploadSource,
};
use mailrook_jmap_principals::{PRINCIPALS_CAPABILITY, PrincipalMethods};
use mailrook_jmap_sieve::{
    FILTERS_CAPABILITY, SIEVE_CAPABILITY, ScriptBlobs, SieveMethods, SieveServices,
    VACATION_CAPABILITY,
};
use mailrook_jmap_submission::{
    QUOTA_CAPABILITY, SUBMISSION_CAPABILITY, SubmissionMethods, Submitter,
    submission_account_properties,
};
use mailrook_sieve_store::SieveStore;
use mailrook_smtp_server::{DirectSubmission, SubmissionRefusal};
use mailrook_store_api::{Mailstore, StoreFuture};
use mailrook_store_client::StoreClient;
use mailrook_types::AccountId;
use mailrook_web::{
    BlobContent, BlobSource, JmapCapability, JmapServices, UploadedBlobs, WebPushServices,
    jmap_router,
};
use serde_json::json;

use super::running_server::RunningServer;

/// Builds the JMAP router. Only its size limits follow a reload.
pub(super) fn router(
    running: &Arc<RunningServer>,
    client: &StoreClient,
    logins: Arc<BrowserLogins>,
    trainer: JunkTrainer,
    sieve: SieveStore,
    web_push: Option<WebPushServices>,
) -> Router {
    let message_bytes_max = running.config.read().smtp.message_size_max.0;
    let memory_bytes_max = running.config.read().message_memory().as_usize();
    let limits = Limits {
        // An upload may be a complete message for import.
        max_size_upload: message_bytes_max,
        ..Limits::default()
    };
    let store = Arc::new(client.clone());
    let memory = client.memory_pool().clone();
    let uploads = UploadedFiles::new(Arc::clone(&store) as _, memory, limits.max_size_upload)
        .with_size_limit(Arc::clone(&running.message_size_max))
        .limited_by(Arc::clone(&store) as _);
    let emails = Arc::new(
        MailMethods::new(
            Arc::clone(&store) as _,
            Arc::new(ScriptBlobs {
                sieve: sieve.clone(),
                uploads: Arc::new(WholeUploads(UploadedBlobs(uploads.clone()))),
            }),
            usize::try_from(message_bytes_max).unwrap_or(usize::MAX),
        )
        .with_sharing(Arc::new(client.cached_directory()), Arc::clone(&store) as _)
        .with_size_limit(Arc::clone(&running.message_size_max))
        .with_trainer(trainer),
    );
    let submission: Arc<dyn Methods> = Arc::new(SubmissionMethods {
        mailstore: Arc::clone(&store) as _,
        directory: Arc::new(client.cached_directory()),
        tables: Arc::clone(&store) as _,
        queue: Arc::clone(&store) as _,
        submitter: Arc::new(CurrentSmtpServer(Arc::clone(running))),
        emails: Arc::clone(&emails) as _,
        message_bytes_max: Arc::clone(&running.message_size_max),
    });
    let blobs = BlobMethods(Arc::clone(&emails));
    let filters = SieveMethods::new(SieveServices {
        sieve,
        mailstore: Arc::clone(&store) as _,
        directory: Arc::new(client.cached_directory()),
        tables: Arc::clone(&store) as _,
        blobs: Arc::clone(&emails),
    });
    let mut capabilities = vec![
        JmapCapability {
            uri: MAIL_CAPABILITY,
            properties: json!({}),
            account_properties: emails.account_properties(),
            data_types: &["Mailbox", "Thread", "Email", "SearchSnippet"],
            polled_types: &[],
            methods: Arc::clone(&emails) as _,
        },
        JmapCapability {
            uri: SUBMISSION_CAPABILITY,
            properties: json!({}),
            account_properties: submission_account_properties(),
            data_types: &["Identity", "EmailSubmission"],
            polled_types: &["Identity", "EmailSubmission"],
            methods: Arc::clone(&submission),
        },
        JmapCapability {
            uri: BLOB_CAPABILITY,
            properties: json!({}),
            account_properties: blobs.account_properties(),
            data_types: &["Blob"],
            polled_types: &[],
            methods: Arc::new(blobs),
        },
        JmapCapability {
            uri: QUOTA_CAPABILITY,
            properties: json!({}),
            account_properties: json!({}),
            data_types: &["Quota"],
            polled_types: &["Quota"],
            methods: submission,
        },
    ];
    capabilities.push(mail_share_capability(Arc::clone(&emails)));
    capabilities.extend(sieve_capabilities(Arc::new(filters)));
    let contacts = ContactMethods::new(Arc::clone(&store) as _, Arc::clone(&emails));
    capabilities.push(contacts_capability(contacts));
    capabilities.push(principals_capability(running, client));
    capabilities.push(deleted_capability(client));
    jmap_router(JmapServices {
        logins,
        mailstore: Arc::clone(&store) as _,
        tables: store,
        uploads: uploads.clone(),
        shared_accounts: Arc::new(SharedMailAccounts(Arc::clone(&emails))),
        blobs: Arc::new(EmailBlobs(emails, UploadedBlobs(uploads))),
        capabilities,
        limits,
        memory_bytes_max,
        web_push,
    })
}

fn principals_capability(running: &Arc<RunningServer>, client: &StoreClient) -> JmapCapability {
    let running = Arc::clone(running);
    JmapCapability {
        uri: PRINCIPALS_CAPABILITY,
        properties: json!({}),
        account_properties: json!({}),
        data_types: &["Principal", "ShareNotification"],
        polled_types: &[],
        methods: Arc::new(PrincipalMethods::new(
            Arc::new(client.cached_directory()),
            Arc::new(client.clone()),
            move || running.config.read().web.directory_lookup,
        )),
    }
}

fn deleted_capability(client: &StoreClient) -> JmapCapability {
    JmapCapability {
        uri: DELETED_CAPABILITY,
        properties: json!({}),
        account_properties: json!({}),
        data_types: &["DeletedEmail"],
        polled_types: &[],
        methods: Arc::new(DeletedEmailMethods {
            directory: Arc::new(client.cached_directory()),
            mailstore: Arc::new(client.clone()),
            tables: Arc::new(client.clone()),
            namespaces: Default::default(),
        }),
    }
}

fn contacts_capability(methods: ContactMethods) -> JmapCapability {
    JmapCapability {
        uri: CONTACTS_CAPABILITY,
        properties: json!({}),
        account_properties: ContactMethods::account_properties(),
        data_types: &["AddressBook", "ContactCard"],
        polled_types: &["ContactCard"],
        methods: Arc::new(methods),
    }
}

/// Builds the JMAP mail sharing capability, which only adds properties to mailboxes.
fn mail_share_capability(methods: Arc<MailMethods>) -> JmapCapability {
    JmapCapability {
        uri: MAIL_SHARE_CAPABILITY,
        properties: json!({}),
        account_properties: json!({}),
        data_types: &[],
        polled_types: &[],
        methods,
    }
}

fn sieve_capabilities(methods: Arc<SieveMethods>) -> [JmapCapability; 3] {
    [
        JmapCapability {
            uri: SIEVE_CAPABILITY,
            properties: methods.sieve_properties(),
            account_properties: json!({}),
            data_types: &["SieveScript"],
            polled_types: &["SieveScript"],
            methods: Arc::clone(&methods) as _,
        },
        JmapCapability {
            uri: VACATION_CAPABILITY,
            properties: json!({}),
            account_properties: json!({}),
            data_types: &["VacationResponse"],
            polled_types: &["VacationResponse"],
            methods: Arc::clone(&methods) as _,
        },
        JmapCapability {
            uri: FILTERS_CAPABILITY,
            properties: json!({}),
            account_properties: json!({}),
            data_types: &["Forwarding", "SavedSearch", "SearchFolder", "Label"],
            polled_types: &["Forwarding"],
            methods,
        },
    ]
}

/// SMTP server with the settings of the last reload.
struct CurrentSmtpServer(Arc<RunningServer>);

impl Submitter for CurrentSmtpServer {
    fn submit(
        &self,
        submission: DirectSubmission,
    ) -> BoxFuture<'_, Result<String, SubmissionRefusal>> {
        let front = self.0.acceptors.front();
        async move { front.submit(submission).await }.boxed()
    }
}

/// Source of uploaded JMAP blobs, each read in full to become part of a message.
struct WholeUploads(UploadedBlobs);

impl UploadSource for WholeUploads {
    fn read<'a>(&'a self, account: AccountId, id: &'a Id) -> StoreFuture<'a, Option<Bytes>> {
        async move {
            let Some(mut file) = self.0.find(account, id).await? else {
                return Ok(None);
            };
            let mut whole: Vec<u8> = Vec::with_capacity(file.size.unwrap_or(0) as usize);
            while let Some(piece) = file.pieces.try_next().await? {
                whole.extend_from_slice(&piece);
            }
            Ok(Some(whole.into()))
        }
        .boxed()
    }

    fn size<'a>(&'a self, account: AccountId, id: &'a Id) -> StoreFuture<'a, Option<u64>> {
        async move { Ok(self.0.find(account, id).await?.and_then(|file| file.size)) }.boxed()
    }

    fn write(&self, account: AccountId, file: Bytes) -> BoxFuture<'_, Result<Id, UploadError>> {
        self.0.store(account, file)
    }
}

/// Source of JMAP blobs: messages, their parts, uploaded files and Sieve scripts.
struct EmailBlobs(Arc<MailMethods>, UploadedBlobs);

impl BlobSource for EmailBlobs {
    fn find<'a>(&'a self, account: AccountId, id: &'a Id) -> StoreFuture<'a, Option<BlobContent>> {
        async move {
            // Streamed, because the mail methods would hold the whole file during the download.
            if let Some(file) = self.1.find(account, id).await? {
                return Ok(Some(file));
            }
            Ok(self.0.find_blob(account, id).await?.map(blob_content))
        }
        .boxed()
    }

    fn find_shared<'a>(
        &'a self,
        user: AccountId,
        owner: AccountId,
        id: &'a Id,
    ) -> StoreFuture<'a, Option<BlobContent>> {
        let blob = self.0.find_shared_blob(user, owner, id);
        async move { Ok(blob.await?.map(blob_content)) }.boxed()
    }
}

fn blob_content(blob: Blob) -> BlobContent {
    BlobContent { size: blob.size(), pieces: blob.into_stream() }
}
