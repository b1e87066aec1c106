//! Asks a cluster whether a position in a backup is part of its history.
//!
//! Ids alone do not tell. Clusters with the same flags have the same cluster id, and they even share an incarnation if
//! they were restored from the same file, or started from copies of one disk.

use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_proto::quorate::operate::{LogCursor, LogPage, ReadLogRequest};
use tonic::{Code, Status};

use crate::client::{Client, Repeat};
use crate::error::Error;

/// How a position relates to a cluster, from the least to the most closely related.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Relation {
    /// It belongs to another history.
    Foreign,
    /// The cluster has the same ids and is past the position, but no longer has the log to compare it with.
    Earlier,
    /// The cluster's log contains it.
    Confirmed,
}

impl Relation {
    pub(super) async fn of(client: &Client, cursor: LogCursor) -> Result<Relation, Error> {
        match read_log(client, Some(cursor)).await {
            Err(Error::Rpc(status)) if status.code() == Code::OutOfRange => {
                Ok(Relation::of_refusal(&status))
            }
            page => page.map(|_| Relation::Confirmed),
        }
    }

    /// Interprets an `OutOfRange` from `ReadLog`. Its two causes differ only in their text.
    pub(super) fn of_refusal(status: &Status) -> Relation {
        if status.message().contains("has purged") { Relation::Earlier } else { Relation::Foreign }
    }
}

/// Reads a page of the log from the current member. Without a cursor, it has only the cluster's position and time.
pub(super) async fn read_log(client: &Client, after: Option<LogCursor>) -> Result<LogPage, Error> {
    let (request, bytes_max) = (ReadLogRequest { after }, client.response_bytes_max());
    let page = client.call(Repeat::Safe, &request, |session, request| async move {
        let mut operate = OperateClient::new(session.channel).max_decoding_message_size(bytes_max);
        operate.read_log(request).await
    });
    page.await
}
