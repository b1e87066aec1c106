//! Waits in tokio for a descriptor of any kind. `AsyncFd` could do so only with `unsafe`.

use std::io;
use std::os::fd::AsFd;

use tokio::net::unix::pipe::Receiver;

/// A source whose reads do not block.
pub(super) struct Readable<T> {
    /// The source itself.
    pub(super) source: T,
    /// A copy of its descriptor. Only its readiness is used, so it need not be a pipe.
    registration: Receiver,
}

impl<T: AsFd> Readable<T> {
    /// Registers `source` with the runtime.
    pub(super) fn new(source: T) -> io::Result<Self> {
        let registration = Receiver::from_owned_fd_unchecked(source.as_fd().try_clone_to_owned()?)?;
        Ok(Self { source, registration })
    }

    /// Calls `read` whenever the source is readable, until that does not fail with `WouldBlock`. Cancel-safe.
    pub(super) async fn read<R>(&self, read: impl Fn(&T) -> io::Result<R>) -> io::Result<R> {
        loop {
            self.registration.readable().await?;
            match self.registration.try_io(|| read(&self.source)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
        }
    }
}
