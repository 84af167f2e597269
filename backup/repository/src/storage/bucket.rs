//! Storage backend for a prefix in an S3 bucket.
//!
//! The `object_store` crate handles signing, pagination and retries. Without credentials it would
//! query the instance metadata service, so credentials may be omitted only if the target enables
//! the instance role.

use std::{
    env,
    error::Error as _,
    iter,
    ops::Range,
    sync::atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::{
    BackoffConfig, Error, ObjectMeta, ObjectStore, ObjectStoreExt, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, Checksum},
    path::Path,
};
use tokio::runtime::Runtime;

use super::{Storage, StoredFile, http::BucketConnector, is_hidden};
use crate::{BackupError, BackupTarget, BucketTarget};

/// Number of runtime threads. They only poll the network; requests run on the calling threads.
const NETWORK_THREADS: usize = 2;

/// Backup storage in an S3 bucket.
pub(super) struct BucketStorage {
    /// S3 client that sends a checksum with each upload, as a bucket with object lock requires.
    store: AmazonS3,
    /// S3 client that sends no checksum, for stores that reject the header.
    without_checksum: AmazonS3,
    rejects_checksum: AtomicBool,
    target: String,
    prefix: String,
    /// Tokio runtime for the S3 clients. Taken on drop, because the dropping thread may not be
    /// allowed to block.
    runtime: Option<Runtime>,
}

impl BucketStorage {
    pub(super) fn new(target: &BucketTarget) -> Result<BucketStorage, BackupError> {
        let name = BackupTarget::Bucket(target.clone()).to_string();
        let wrong = |reason: String| BackupError::Refused { target: name.clone(), reason };
        let retry = RetryConfig {
            backoff: BackoffConfig::default(),
            max_retries: usize::MAX,
            retry_timeout: target.retry_for,
        };
        let connector = BucketConnector::new(&name, target.ca_file.as_deref())?;
        let mut store = AmazonS3Builder::new()
            .with_bucket_name(&target.bucket)
            .with_virtual_hosted_style_request(target.virtual_hosted)
            .with_retry(retry)
            .with_http_connector(connector);
        store = with_login(store, target).ok_or_else(|| {
            wrong(
                "an S3 access key and secret key are required: set them in the configuration, or \
                 in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. On EC2, set \
                 s3_instance_role"
                    .to_owned(),
            )
        })?;
        let region = target.region.clone().or_else(|| set("AWS_REGION"));
        if let Some(region) = region.or_else(|| set("AWS_DEFAULT_REGION")) {
            store = store.with_region(region);
        }
        let endpoint = target.endpoint.clone().or_else(|| set("AWS_ENDPOINT_URL_S3"));
        if let Some(endpoint) = endpoint.or_else(|| set("AWS_ENDPOINT_URL")) {
            if !endpoint.starts_with("https://") && !endpoint.starts_with("http://") {
                return Err(BackupError::Target(format!(
                    "invalid S3 endpoint {endpoint:?}: expected a URL such as https://s3.example.org"
                )));
            }
            store = store.with_endpoint(bucket_endpoint(&endpoint, target));
        }
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(NETWORK_THREADS)
            .thread_name("backup-network")
            .enable_all()
            .build();
        let build =
            |store: AmazonS3Builder| store.build().map_err(|error| wrong(error.to_string()));
        Ok(BucketStorage {
            store: build(store.clone().with_checksum_algorithm(Checksum::SHA256))?,
            without_checksum: build(store)?,
            rejects_checksum: AtomicBool::new(false),
            prefix: target.prefix.clone(),
            runtime: Some(runtime.map_err(|error| wrong(error.to_string()))?),
            target: name,
        })
    }

    fn path(&self, name: &str) -> Path {
        Path::from(format!("{}/{name}", self.prefix))
    }

    fn wait<T>(
        &self,
        name: &str,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, BackupError> {
        let runtime = self.runtime.as_ref();
        let runtime = runtime.expect("the runtime is only taken on drop");
        runtime.block_on(request).map_err(|error| self.explain(name, &error))
    }

    /// Converts `error` into an actionable error, based on the S3 error code (Amazon S3 API
    /// Reference, "Error responses").
    fn explain(&self, name: &str, error: &Error) -> BackupError {
        let target = self.target.clone();
        let mut text = error.to_string();
        for cause in causes(error) {
            if !text.contains(&cause) {
                text = format!("{text}: {cause}");
            }
        }
        let ErrorResponse { status, code } = ErrorResponse::of(error).unwrap_or_default();
        // Some stores add a prefix, as in `XMinioStorageFull`.
        let says = |codes: &[&str]| codes.iter().any(|known| code.contains(known));
        let refused = |reason: &str| BackupError::Refused {
            target: target.clone(),
            reason: reason.to_owned(),
        };
        if says(&["RequestTimeTooSkewed", "RequestExpired"]) {
            return refused("this machine's clock is wrong: synchronize it, for example with NTP");
        }
        if says(&["InvalidAccessKeyId", "SignatureDoesNotMatch", "InvalidToken"]) {
            return refused("the access key or its secret is wrong");
        }
        if says(&["InvalidObjectState"]) {
            return refused(&format!(
                "{name} is in an archive storage class such as Glacier, and cannot be read: \
                 restore the objects in the S3 store first, and remove the lifecycle rule that \
                 moves them"
            ));
        }
        if says(&["NoSuchBucket"]) {
            return refused("there is no such bucket: create it first");
        }
        if says(&["AuthorizationHeaderMalformed", "PermanentRedirect"]) {
            return refused("the bucket is in another region: configure the correct region");
        }
        // RFC 9110 §15.5.17: the range starts beyond the end.
        if status == 416 {
            let reason = "the object is truncated".to_owned();
            return BackupError::Damaged { target, name: name.to_owned(), reason };
        }
        if status == 507 || says(&["QuotaExceeded", "InsufficientStorage", "StorageFull"]) {
            return BackupError::Full { target };
        }
        match error {
            Error::NotFound { .. } => BackupError::Missing { target, name: name.to_owned() },
            Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => refused(
                "access denied. The access key needs permission to list the bucket, and to read, \
                 write and delete objects in it",
            ),
            _ => BackupError::Unreachable { target, reason: without_retry_limits(&text) },
        }
    }

    fn stored_file(object: ObjectMeta) -> Option<StoredFile> {
        Some(StoredFile {
            name: object.location.filename()?.to_owned(),
            bytes: object.size,
            modified_ms: object.last_modified.timestamp_millis(),
        })
    }
}

/// HTTP status and S3 error code of a failed request.
#[derive(Default)]
struct ErrorResponse {
    status: u16,
    /// Content of the body's `Code` element; empty if there is none.
    code: String,
}

impl ErrorResponse {
    /// Returns the response that caused `error`; `None` if the store did not respond.
    ///
    /// `object_store` does not export the type that holds the response, so this parses that one
    /// cause. The other causes, and the rest of the body, contain the URL or the object's key.
    fn of(error: &Error) -> Option<ErrorResponse> {
        causes(error).find_map(|cause| {
            // S3 redirects in this way to a bucket in another region.
            if cause.starts_with("Received redirect without LOCATION") {
                return Some(ErrorResponse { status: 301, code: "PermanentRedirect".to_owned() });
            }
            let response = cause.strip_prefix("Server returned non-2xx status code: ")?;
            let (status, rest) = response.split_once(' ')?;
            let element = rest.split_once("<Code>");
            let code = element.and_then(|(_, content)| content.split_once("</Code>"));
            Some(ErrorResponse {
                status: status.parse().ok()?,
                code: code.map_or("", |(code, _)| code).to_owned(),
            })
        })
    }
}

/// Messages of an error's causes, outermost first.
fn causes(error: &Error) -> impl Iterator<Item = String> {
    iter::successors(error.source(), |&cause| cause.source()).map(ToString::to_string)
}

/// Builds the endpoint for `object_store`, which appends the bucket to the path itself but does not
/// add it to a custom host name.
fn bucket_endpoint(endpoint: &str, target: &BucketTarget) -> String {
    let endpoint = endpoint.trim_end_matches('/');
    match target.virtual_hosted {
        true => endpoint.replacen("://", &format!("://{}.", target.bucket), 1),
        false => endpoint.to_owned(),
    }
}

/// Strips the retry settings from an `object_store` error: the operator did not choose them, and
/// one is `usize::MAX`.
fn without_retry_limits(text: &str) -> String {
    let parts = text.split_once(", max_retries: ");
    let parts = parts.and_then(|(before, rest)| Some((before, rest.split_once(" - ")?.1)));
    match parts {
        Some((before, cause)) => format!("{before}: {cause}"),
        None => text.to_owned(),
    }
}

/// Value of an environment variable, unless it is empty.
fn set(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// Adds the first available S3 credentials: the target's keys, its instance role, or the keys in
/// the environment. Returns `None` if none are available.
fn with_login(store: AmazonS3Builder, target: &BucketTarget) -> Option<AmazonS3Builder> {
    if let Some((key, secret)) = &target.credentials {
        return Some(store.with_access_key_id(key).with_secret_access_key(secret.as_str()));
    }
    if let Some(endpoint) = &target.metadata_endpoint {
        return Some(store.with_metadata_endpoint(endpoint.trim_end_matches('/')));
    }
    let store = store
        .with_access_key_id(set("AWS_ACCESS_KEY_ID")?)
        .with_secret_access_key(set("AWS_SECRET_ACCESS_KEY")?);
    Some(match set("AWS_SESSION_TOKEN") {
        Some(token) => store.with_token(token),
        None => store,
    })
}

/// True for the HTTP statuses that S3 stores return for an unsupported header.
fn may_be_about_checksum(error: &Error) -> bool {
    ErrorResponse::of(error).is_some_and(|response| matches!(response.status, 400 | 501))
}

impl Drop for BucketStorage {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Storage for BucketStorage {
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, BackupError> {
        let read = async { self.store.get(&self.path(name)).await?.bytes().await };
        match self.wait(name, read) {
            Ok(content) => Ok(Some(content.into())),
            Err(BackupError::Missing { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn read_range(&self, name: &str, range: Range<u64>) -> Result<Vec<u8>, BackupError> {
        let len = range.end - range.start;
        let path = self.path(name);
        let content = self.wait(name, self.store.get_range(&path, range))?;
        if content.len() as u64 == len {
            return Ok(content.into());
        }
        Err(BackupError::Damaged {
            target: self.target.clone(),
            name: name.to_owned(),
            reason: "the object is truncated".to_owned(),
        })
    }

    fn write(&self, name: &str, content: Bytes) -> Result<(), BackupError> {
        let path = self.path(name);
        let put = async {
            if !self.rejects_checksum.load(Ordering::Relaxed) {
                match self.store.put(&path, content.clone().into()).await {
                    Err(error) if may_be_about_checksum(&error) => {}
                    put => return put,
                }
            }
            let put = self.without_checksum.put(&path, content.into()).await;
            self.rejects_checksum.store(put.is_ok(), Ordering::Relaxed);
            put
        };
        self.wait(name, put).map(drop)
    }

    fn list(&self, folder: &str) -> Result<Vec<StoredFile>, BackupError> {
        let objects = self.store.list(Some(&self.path(folder)));
        let objects: Vec<ObjectMeta> = self.wait(folder, objects.try_collect())?;
        let files = objects.into_iter().filter_map(BucketStorage::stored_file);
        let mut files: Vec<StoredFile> = files.collect();
        files.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(files)
    }

    fn list_folders(&self, folder: &str) -> Result<Vec<String>, BackupError> {
        let prefix = self.path(folder);
        let found = self.wait(folder, self.store.list_with_delimiter(Some(&prefix)))?;
        let names = found.common_prefixes.iter().filter_map(Path::filename);
        Ok(names.map(str::to_owned).collect())
    }

    fn remove(&self, name: &str) -> Result<(), BackupError> {
        let path = self.path(name);
        match self.wait(name, self.store.delete(&path)) {
            Err(BackupError::Missing { .. }) => Ok(()),
            removed => removed,
        }
    }

    fn prepare(&self, folders: &[&str]) -> Result<(), BackupError> {
        let prefix = self.path("");
        let found = self.wait("", self.store.list_with_delimiter(Some(&prefix)))?;
        let files = found.objects.iter().map(|object| &object.location);
        let names = files.chain(&found.common_prefixes);
        let other = names
            .filter_map(Path::filename)
            .find(|name| !folders.contains(name) && !is_hidden(name));
        match other {
            None => Ok(()),
            Some(other) => Err(BackupError::Foreign {
                target: self.target.clone(),
                reason: format!(
                    "it contains other objects, such as {other}. Specify a dedicated prefix"
                ),
            }),
        }
    }

    fn remove_unfinished(&self) -> Result<(), BackupError> {
        // An object is uploaded in one request, so there are no partial uploads.
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_omit_the_retry_limits() {
        let text = "GET in 121s, after 1 retries, max_retries: 18446744073709551615, retry_timeout: 120s  - timeout";
        assert_eq!(without_retry_limits(text), "GET in 121s, after 1 retries: timeout");
        assert_eq!(without_retry_limits("GET - refused"), "GET - refused");
    }

    #[test]
    fn a_virtual_hosted_bucket_is_in_the_host_name() {
        let Ok(BackupTarget::Bucket(mut target)) = "s3://mail/one".parse() else {
            panic!("it is a bucket");
        };
        let endpoint = "https://s3.example.net/";
        assert_eq!(bucket_endpoint(endpoint, &target), "https://s3.example.net");
        target.virtual_hosted = true;
        assert_eq!(bucket_endpoint(endpoint, &target), "https://mail.s3.example.net");
    }
}
