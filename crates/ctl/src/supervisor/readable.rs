//! Waits in tokio until a descriptor of any kind is readable. Using `AsyncFd` for this would require `unsafe`.

use std::io;
use std::os::fd::AsFd;

use tokio::net::unix::pipe::Receiver;

/// A source whose reads do not block.
pub(super) struct Readable<T> {
    /// The source itself.
    pub(super) source: T,
    /// A duplicate of the source's descriptor, registered with tokio as a pipe. Only its readiness is used, so the
    /// source need not really be a pipe.
    registration: Receiver,
}

impl<T: AsFd> Readable<T> {
    /// Registers `source` with the runtime.
    pub(super) fn new(source: T) -> io::Result<Self> {
        let registration = Receiver::from_owned_fd_unchecked(source.as_fd().try_clone_to_owned()?)?;
        Ok(Self { source, registration })
    }

    /// Calls `read` whenever the source is readable, and returns the first result other than `WouldBlock`. Cancel-safe.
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
