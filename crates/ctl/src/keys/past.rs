//! Reads keys at an earlier revision: through etcd's API, or from the retained history if the revision is compacted.

use bytes::Bytes;
use futures_util::future::try_join_all;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::quorate::operate::retention_client::RetentionClient;
use quorate_state::RequestError;
use tonic::Code;

use crate::client::pages::{Pages, read_first};
use crate::client::range::range;
use crate::client::{Client, Repeat, Session};
use crate::error::Error;

/// The number of concurrent requests for keys that cannot be read in a transaction.
const CONCURRENT_READS: usize = 16;

/// Where a revision is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Store,
    /// The retained history, which lacks the keys with a lease.
    Retained,
}

/// Whether `error` is the server's `refusal`.
pub(crate) fn is_refusal(error: &Error, refusal: RequestError) -> bool {
    matches!(error, Error::Rpc(status) if status.message() == refusal.to_string())
}

/// Whether `error` says that the server is etcd, which lacks the call.
pub(crate) fn is_unsupported(error: &Error) -> bool {
    matches!(error, Error::Rpc(status)
        if status.code() == Code::Unimplemented)
}

/// Returns whether `revision` is compacted. If so, prints what its retained state lacks. The user may read `key`.
pub(crate) async fn note_if_compacted(
    client: &Client,
    key: Bytes,
    revision: i64,
) -> Result<bool, Error> {
    let probe = RangeRequest { key, revision, count_only: true, ..RangeRequest::default() };
    match range(client, &probe, false).await {
        Err(error) if is_refusal(&error, RequestError::Compacted) => {
            eprintln!(
                "Revision {revision} is read from the retained history, which has no keys with a lease."
            );
            Ok(true)
        }
        probed => probed.map(|_| false),
    }
}

impl Source {
    /// Finds the source for the range and the revision of `request`. Fails unless one has the complete state.
    pub(crate) async fn find(client: &Client, request: &RangeRequest) -> Result<Source, Error> {
        if request.revision <= 0 {
            return Ok(Source::Store);
        }
        let probe = RangeRequest { count_only: true, ..request.clone() };
        match Source::Retained.range(client, &probe, false).await {
            Err(error) if is_unsupported(&error) => return Ok(Source::Store),
            probed => probed?,
        };
        let is_compacted = note_if_compacted(client, probe.key, probe.revision).await?;
        Ok(if is_compacted { Source::Retained } else { Source::Store })
    }

    /// Reads a range. `stream` selects RangeStream where that is available.
    pub(crate) async fn range(
        self,
        client: &Client,
        request: &RangeRequest,
        stream: bool,
    ) -> Result<RangeResponse, Error> {
        if self == Source::Store {
            return range(client, request, stream).await;
        }
        let limit = client.response_bytes_max();
        let call = |session: Session, request| async move {
            RetentionClient::new(session.channel)
                .max_decoding_message_size(limit)
                .range(request)
                .await
        };
        client.call(Repeat::Safe, request, call).await
    }

    /// Reads `keys` at `revision`. Returns `None` for each key that did not exist.
    pub(crate) async fn read_keys(
        self,
        client: &Client,
        keys: &[Bytes],
        revision: i64,
    ) -> Result<Vec<Option<KeyValue>>, Error> {
        let get =
            |key: &Bytes| RangeRequest { key: key.clone(), revision, ..RangeRequest::default() };
        // Transactions cannot read the retained history.
        if self == Source::Store {
            match read_first(client, keys, get).await {
                // Together, the values may be too large. The reads below report any other cause.
                Err(Error::Rpc(_)) => {}
                found => return found,
            }
        }
        let mut found = Vec::with_capacity(keys.len());
        for keys in keys.chunks(CONCURRENT_READS) {
            let requests = Vec::from_iter(keys.iter().map(get));
            let reads = requests.iter().map(|request| self.range(client, request, false));
            found.extend(try_join_all(reads).await?.into_iter().map(|mut range| range.kvs.pop()));
        }
        Ok(found)
    }

    /// Reads a range in pages.
    pub(crate) fn pages(self, client: &Client, request: RangeRequest) -> Pages<'_> {
        let pages = Pages::new(client, request);
        if self == Source::Retained { pages.retained() } else { pages }
    }
}
