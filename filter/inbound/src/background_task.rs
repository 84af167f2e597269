//! Task that is started before its result is needed.

use tokio::task::JoinHandle;

/// Background task and its result. Dropping this cancels the task.
#[derive(Debug)]
pub(crate) struct BackgroundTask<T> {
    task: JoinHandle<T>,
    answer: Option<T>,
}

impl<T: Send + 'static> BackgroundTask<T> {
    /// Starts the task.
    pub(crate) fn spawn(question: impl Future<Output = T> + Send + 'static) -> BackgroundTask<T> {
        BackgroundTask { task: tokio::spawn(question), answer: None }
    }

    /// Waits for the result. Cancel-safe. `None` if the task panicked.
    pub(crate) async fn result(&mut self) -> Option<&T> {
        if self.answer.is_none() {
            self.answer = (&mut self.task).await.ok();
        }
        self.answer.as_ref()
    }
}

impl<T> Drop for BackgroundTask<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}
