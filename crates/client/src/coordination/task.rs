//! The background task of a guard, a lease session or a reporter. The task cleans up when its owner is released or
//! dropped.

use futures_util::FutureExt;
use futures_util::future::Shared;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::error::Error;

/// Completes when the task should clean up and end.
pub(crate) type Stop = Shared<oneshot::Receiver<()>>;

/// A running task. Dropping it stops the task without waiting.
#[derive(Debug)]
pub(crate) struct Task {
    stop: oneshot::Sender<()>,
    handle: JoinHandle<Result<(), Error>>,
}

impl Task {
    /// Runs `work` on the current runtime.
    #[expect(clippy::disallowed_methods, reason = "a library runs on its caller's runtime")]
    pub(crate) fn spawn<F>(work: impl FnOnce(Stop) -> F) -> Self
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        let (stop, stopped) = oneshot::channel();
        let handle = tokio::spawn(Box::pin(work(stopped.shared())));
        Self { stop, handle }
    }

    /// Stops the task, and returns its result.
    pub(crate) async fn finish(self) -> Result<(), Error> {
        drop(self.stop);
        match self.handle.await.map_err(|error| error.try_into_panic()) {
            Ok(result) => result,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            Err(Err(_)) => Err(Error::Config("the tokio runtime has shut down".to_owned())),
        }
    }
}
