//! Uploads and downloads of single objects, which outlast failed requests.

use std::io::{self, Read, Write};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use age::stream::StreamWriter;
use bytes::{Buf, Bytes};
use futures_util::TryStreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::BoxStream;
use object_store::path::Path as Key;
use object_store::{GetOptions, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::listing::RecentUploads;
use crate::client::now;

/// Larger objects are uploaded in parts of this size. S3 allows 10,000 parts, which limits an object to 156 GiB.
const PART_BYTES: usize = 16 << 20;

/// How long a part of an upload is retried.
pub(crate) const PATIENCE: Duration = Duration::from_mins(5);

/// The longest time for which a request can be retried. S3 refuses older signatures.
pub(crate) const PATIENCE_MAX: Duration = Duration::from_mins(15);

/// The last resort against a file system that hangs, or a response that never ends. Requests have limits on silence.
const OPERATION_TIMEOUT: Duration = Duration::from_hours(1);

/// A download that receives nothing for this long continues with a new request.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
const RESUME_DELAY: Duration = Duration::from_millis(200);

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("the main runtime was created in the same way")
});

/// Blocks until `operation` ends.
pub(crate) fn wait<T>(operation: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
    // Erase the type, so that the runtime's code is compiled once per output type.
    let limited: LocalBoxFuture<'_, _> =
        Box::pin(async { timeout(OPERATION_TIMEOUT, Box::pin(operation)).await });
    RUNTIME.block_on(limited)?.map_err(io::Error::other)
}

/// An object that is being written. It is discarded unless [`Upload::finish`] succeeds.
pub(crate) enum Upload {
    Plain(Box<Sink>),
    Encrypted(Box<StreamWriter<Sink>>),
}

impl Upload {
    /// Completes the object.
    pub(crate) fn finish(self) -> io::Result<Uploaded> {
        match self {
            Upload::Plain(sink) => sink.finish(),
            Upload::Encrypted(writer) => writer.finish()?.finish(),
        }
    }
}

impl Write for Upload {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        match self {
            Upload::Plain(sink) => sink.write(data),
            Upload::Encrypted(writer) => writer.write(data),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Takes the bytes of an [`Upload`] as they are stored.
pub(crate) struct Sink {
    pub(crate) objects: Arc<dyn ObjectStore>,
    /// The client for uploads in parts, which retries for [`PATIENCE`]: a failed part discards all others.
    pub(crate) patient: Arc<dyn ObjectStore>,
    pub(crate) key: Key,
    pub(crate) is_in_bucket: bool,
    pub(crate) buffer: Vec<u8>,
    pub(crate) parts: Option<Box<dyn MultipartUpload>>,
    pub(crate) sent_bytes: u64,
    pub(crate) is_aborted: watch::Receiver<bool>,
    pub(crate) recent: RecentUploads,
}

/// A complete object.
pub(crate) struct Uploaded {
    pub(crate) name: String,
    pub(crate) bytes: u64,
}

impl Sink {
    fn finish(mut self) -> io::Result<Uploaded> {
        let bytes = self.sent_bytes + self.buffer.len() as u64;
        let rest = std::mem::take(&mut self.buffer).into();
        wait_unless(&mut self.is_aborted, async {
            let Some(parts) = &mut self.parts else {
                return self.objects.put(&self.key, rest).await.map(drop);
            };
            parts.put_part(rest).await?;
            let Err(error) = parts.complete().await else {
                self.parts = None;
                return Ok(());
            };
            // If the response to a completion is lost, the request is repeated, and finds no upload. In a directory, a
            // file that exists after an error may not be durable.
            let exists = self.is_in_bucket
                && self.objects.head(&self.key).await.is_ok_and(|object| object.size == bytes);
            if exists { Ok(()) } else { Err(error) }
        })?;
        self.recent.insert(self.key.as_ref(), bytes);
        Ok(Uploaded { name: self.key.to_string(), bytes })
    }
}

fn wait_unless<T>(
    is_aborted: &mut watch::Receiver<bool>,
    operation: impl Future<Output = object_store::Result<T>>,
) -> io::Result<T> {
    wait(async {
        tokio::select! {
            biased;
            Ok(_) = is_aborted.wait_for(|is_aborted| *is_aborted) => Err(failure("the upload was aborted")),
            result = operation => result,
        }
    })
}

impl Write for Sink {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.buffer.extend_from_slice(data);
        // Upload exactly `PART_BYTES`, because some servers require all parts but the last to have the same size.
        while self.buffer.len() > PART_BYTES {
            let parts = match &mut self.parts {
                Some(parts) => parts,
                None => self.parts.insert(wait(self.patient.put_multipart(&self.key))?),
            };
            let rest = self.buffer.split_off(PART_BYTES);
            let part = std::mem::replace(&mut self.buffer, rest);
            wait_unless(&mut self.is_aborted, async { parts.put_part(part.into()).await })?;
            self.sent_bytes += PART_BYTES as u64;
        }
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        if let Some(parts) = &mut self.parts {
            // Ignore errors: the result of the upload is already known.
            wait(async { Ok(timeout(STALL_TIMEOUT, parts.abort()).await) }).ok();
        }
    }
}

/// An object that is being read. After a failure, it continues at the same byte.
pub(crate) struct Download {
    objects: Arc<dyn ObjectStore>,
    /// It fails once nothing has arrived for this long.
    patience: Duration,
    pub(crate) meta: ObjectMeta,
    received: u64,
    rest: BoxStream<'static, object_store::Result<Bytes>>,
    piece: Bytes,
}

impl Download {
    pub(crate) async fn start(
        objects: &Arc<dyn ObjectStore>,
        name: &str,
        patience: Duration,
    ) -> object_store::Result<Download> {
        let object = objects.get(&name.into()).await?;
        let (objects, meta) = (Arc::clone(objects), object.meta.clone());
        Ok(Download {
            objects,
            patience,
            meta,
            received: 0,
            rest: object.into_stream(),
            piece: Bytes::new(),
        })
    }

    /// The next bytes; `None` at the end.
    pub(crate) async fn next(&mut self) -> object_store::Result<Option<Bytes>> {
        let deadline = now() + self.patience;
        while self.received < self.meta.size {
            let error = match timeout(STALL_TIMEOUT, self.rest.try_next()).await {
                Ok(Ok(Some(piece))) => {
                    self.received += piece.len() as u64;
                    return Ok(Some(piece));
                }
                Ok(Err(error)) => error,
                Ok(Ok(None)) | Err(_) => failure("the download has stopped"),
            };
            if now() >= deadline {
                return Err(error);
            }
            sleep(RESUME_DELAY).await;
            let rest = GetOptions::new().with_range(Some(self.received..));
            let rest = rest.with_if_match(self.meta.e_tag.clone());
            self.rest = self.objects.get_opts(&self.meta.location, rest).await?.into_stream();
        }
        Ok(None)
    }
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            let Some(piece) = wait(self.next())? else { return Ok(0) };
            self.piece = piece;
        }
        (&mut self.piece).reader().read(buffer)
    }
}

fn failure(text: &str) -> object_store::Error {
    object_store::Error::Generic { store: "backup", source: text.into() }
}
