//! Client of rspamd's controller, which learns spam and ham.
//!
//! Messages wait in memory and are sent in order, so that a correction follows the mistake, and a
//! controller that is down holds up no other training.

use std::{path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_config::HookConfig;
use mailrook_net::{load_secret, read_secret, send_http_request};
use mailrook_types::TrainingLabel;
use reqwest::Method;
use tokio::{
    sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc, watch},
    time::{sleep, timeout},
};
use tracing::warn;

use super::{RspamdEndpoint, header_value};
use crate::{HookSetupError, error::HookError};

/// Capacity of the queue: several hundred typical messages.
const QUEUE_BYTES_MAX: usize = 16 << 20;

/// Least size that a message is charged, which bounds the number of messages.
const MESSAGE_BYTES_MIN: usize = 1 << 10;

/// Maximum size of a reply, which is one line of JSON.
const REPLY_BYTES_MAX: usize = 64 << 10;

/// Attempts after which a message that rspamd fails on is skipped, so that it blocks no others.
const ATTEMPTS_MAX: u64 = 5;

/// Longest pause between attempts.
const PAUSE_SECONDS_MAX: u64 = 10;

/// Parts of the errors by which rspamd declines a message that it need not learn. Their status
/// varies with version and back end: 3.4 with SQLite answers 404 for a repeat.
const DECLINED: [&str; 3] = ["already learned", "learn conditions", "tokens than"];

/// Queued message, with its share of the queue.
type QueuedMessage = (TrainingLabel, Bytes, OwnedSemaphorePermit);

/// Queue of messages for one controller. [`RspamdController::run`] sends them.
#[derive(Debug)]
pub struct RspamdController {
    hook: String,
    endpoint: RspamdEndpoint,
    timeout: Duration,
    password_file: Option<PathBuf>,
    room: Arc<Semaphore>,
    sender: mpsc::UnboundedSender<QueuedMessage>,
    receiver: Mutex<mpsc::UnboundedReceiver<QueuedMessage>>,
    /// Message that is being sent. It outlives a cancelled [`RspamdController::run`].
    current: Mutex<Option<QueuedMessage>>,
    last_failure: watch::Sender<Option<String>>,
}

impl RspamdController {
    /// Creates the client, if the hook has a controller.
    ///
    /// # Errors
    /// Fails if the password file cannot be read.
    pub fn new(settings: &HookConfig) -> Result<Option<RspamdController>, HookSetupError> {
        let Some(address) = &settings.controller else {
            return Ok(None);
        };
        let password_file = settings.controller_password_file.as_ref();
        let password_file = password_file.or(settings.password_file.as_ref());
        if let Some(path) = password_file {
            load_secret(path).map_err(|error| HookSetupError::Password {
                hook: settings.name.clone(),
                path: path.clone(),
                error,
            })?;
        }
        let (sender, receiver) = mpsc::unbounded_channel();
        Ok(Some(RspamdController {
            hook: settings.name.clone(),
            endpoint: RspamdEndpoint::new(address),
            timeout: settings.timeout.0,
            password_file: password_file.cloned(),
            room: Arc::new(Semaphore::new(QUEUE_BYTES_MAX)),
            sender,
            receiver: Mutex::new(receiver),
            current: Mutex::new(None),
            last_failure: watch::Sender::new(None),
        }))
    }

    /// Name of the hook.
    pub fn hook(&self) -> &str {
        &self.hook
    }

    /// Last failure, unless a request has succeeded since.
    pub fn last_failure(&self) -> Option<String> {
        self.last_failure.borrow().clone()
    }

    /// Queues a message. If the queue is full, waits while the controller works, and otherwise
    /// drops the message.
    pub async fn learn(&self, label: TrainingLabel, message: Bytes) {
        let size = message.len().clamp(MESSAGE_BYTES_MIN, QUEUE_BYTES_MAX) as u32;
        let mut failure = self.last_failure.subscribe();
        let failing = async { failure.wait_for(Option::is_some).await.is_ok() };
        tokio::select! {
            biased;
            Ok(room) = Arc::clone(&self.room).acquire_many_owned(size) => {
                // `self` holds the receiver, so this cannot fail.
                let _ = self.sender.send((label, message, room));
            }
            _ = failing => warn!(hook = %self.hook, "rspamd's training queue is full; skipping a message"),
        }
    }

    /// True if no message is queued or being sent.
    pub fn is_idle(&self) -> bool {
        self.room.available_permits() == QUEUE_BYTES_MAX
    }

    /// Sends the queued messages. Never returns.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut receiver = self.receiver.lock().await;
            let mut current = self.current.lock().await;
            loop {
                if let Some((label, message, _)) = &*current {
                    self.send_with_retries(*label, message.clone()).await;
                }
                // Frees the message's room before the wait.
                drop(current.take());
                *current = receiver.recv().await;
            }
        })
    }

    async fn send_with_retries(&self, label: TrainingLabel, message: Bytes) {
        let (mut attempts, mut pause) = (0, 1);
        while attempts < ATTEMPTS_MAX {
            let sent = timeout(self.timeout, self.send(label, message.clone())).await;
            let Err(error) = sent.unwrap_or(Err(HookError::Timeout)) else {
                self.last_failure.send_replace(None);
                return;
            };
            if self.last_failure.send_replace(Some(error.to_string())).is_none() {
                warn!(hook = %self.hook, %error, "cannot train rspamd");
            }
            // These would fail for any message.
            if !matches!(error, HookError::Connect(_) | HookError::Status(401 | 403)) {
                attempts += 1;
            }
            sleep(Duration::from_secs(pause)).await;
            pause = PAUSE_SECONDS_MAX.min(pause + 1);
        }
        warn!(hook = %self.hook, "skipping a message that rspamd fails to learn");
    }

    async fn send(&self, label: TrainingLabel, message: Bytes) -> Result<(), HookError> {
        let path = match label {
            TrainingLabel::Junk => "/learnspam",
            TrainingLabel::Good => "/learnham",
        };
        let mut request = self.endpoint.request(Method::POST, path);
        if let Some(Ok(password)) = self.password_file.as_deref().map(read_secret) {
            request = request.header("Password", header_value(&password));
        }
        let reply = send_http_request(request.body(message)).await?;
        let status = reply.status();
        if status.is_success() {
            return Ok(());
        }
        let body = reply.body(REPLY_BYTES_MAX).await.unwrap_or_default();
        let text = String::from_utf8_lossy(&body);
        match DECLINED.into_iter().any(|part| text.contains(part)) {
            true => Ok(()),
            false => Err(HookError::Status(status.as_u16())),
        }
    }
}

#[cfg(test)]
mod tests {
    use mailrook_config::HookAddressConfig;

    use super::*;
    use crate::testing::{Filter, milter_at};

    #[tokio::test]
    async fn verdicts_wait_in_order_for_a_controller_that_is_down() {
        let dir = tempfile::tempdir().unwrap();
        let (socket, password) = (dir.path().join("socket"), dir.path().join("password"));
        std::fs::write(&password, "secret\n").unwrap();
        let address = HookAddressConfig::Unix(socket.clone());
        let settings = HookConfig {
            controller: Some(address.clone()),
            controller_password_file: Some(password),
            ..milter_at(&address)
        };
        let controller = Arc::new(RspamdController::new(&settings).unwrap().unwrap());
        let running = Arc::clone(&controller);
        let job = tokio::spawn(async move { running.run().await });
        for label in [TrainingLabel::Junk, TrainingLabel::Good] {
            let message = Bytes::from_static(b"From: a\r\n\r\nbody\r\n");
            controller.learn(label, message).await;
        }
        // There is no room for this one, so the call returns at the first failure.
        let large = Bytes::from(vec![0; QUEUE_BYTES_MAX]);
        controller.learn(TrainingLabel::Junk, large).await;
        assert!(controller.last_failure().unwrap().starts_with("cannot connect"));

        // A shutdown cancels the job, and then sends the rest.
        job.abort();
        let running = Arc::clone(&controller);
        tokio::spawn(async move { running.run().await });

        let repeat = "HTTP/1.1 404 x\r\nContent-Length: 15\r\n\r\nalready learned";
        let rspamd = Filter::http(socket, repeat);
        let drained = controller.room.acquire_many(QUEUE_BYTES_MAX as u32);
        assert!(timeout(Duration::from_secs(60), drained).await.is_ok());
        assert_eq!(controller.last_failure(), None);
        let heard = rspamd.heard();
        assert_eq!(heard.len(), 2);
        for (request, path) in heard.iter().zip(["/learnspam ", "/learnham "]) {
            assert!(request.contains(path) && request.contains(": secret\r\n"), "{request}");
        }
    }
}
