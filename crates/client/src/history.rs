//! Past changes of a key, with their times, authors and messages. etcd does not record them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_proto::quorate::operate::history_client::HistoryClient;
use quorate_proto::quorate::operate::{
    ListChangesRequest, ListChangesResponse, ListWithMessagesResponse,
};
use tonic::Code;

use crate::client::{Client, Repeat};
use crate::error::Error;
use crate::key_value::bytes;
use crate::transport::session::Session;
use crate::watch::Event;

/// An entry of [`Client::history`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The revision of the change.
    pub revision: i64,
    /// When it was made; `None` if no time was recorded, as in data from etcd.
    pub time: Option<SystemTime>,
    /// The user who made it; empty if unknown.
    pub user: String,
    /// Why it was made; see [`Client::with_message`]. It may contain control characters.
    pub message: Option<String>,
    /// What has changed, with the previous state of the key unless that was compacted.
    pub event: Event,
}

impl Client {
    /// Lists up to `limit` changes of a key, newest first, as far back as the cluster has kept them. Fails with etcd.
    pub async fn history(&self, key: impl AsRef<[u8]>, limit: usize) -> Result<Vec<Change>, Error> {
        let mut request = ListChangesRequest { key: bytes(key), ..ListChangesRequest::default() };
        let (mut changes, mut has_more) = (Vec::new(), true);
        while has_more && changes.len() < limit {
            request.limit = u32::try_from(limit - changes.len()).unwrap_or(u32::MAX);
            let mut page = self.list_changes(&request).await?;
            has_more = page.more && !page.changes.is_empty();
            for change in std::mem::take(&mut page.changes) {
                (request.before_revision, request.before_index) = (change.revision, change.index);
                let since_epoch = Duration::from_millis(change.time_unix_ms);
                changes.push(Change {
                    revision: change.revision,
                    time: (!since_epoch.is_zero()).then(|| UNIX_EPOCH + since_epoch),
                    user: change.user,
                    message: page.message_of(change.revision).map(str::to_owned),
                    event: change.event.unwrap_or_default().into(),
                });
            }
        }
        Ok(changes)
    }

    /// Reads one page of the changes of a range, with their messages. Fails with etcd.
    pub async fn list_changes(
        &self,
        request: &ListChangesRequest,
    ) -> Result<ListWithMessagesResponse, Error> {
        let bytes_max = self.response_bytes_max();
        let history = move |session: Session| {
            HistoryClient::new(session.channel).max_decoding_message_size(bytes_max)
        };
        let send =
            |session, request| async move { history(session).list_with_messages(request).await };
        match self.call(Repeat::Safe, request, send).await {
            // The member runs release 0.8.0, so its cluster has no messages.
            Err(Error::Rpc(status)) if status.code() == Code::Unimplemented => {}
            listed => return listed,
        }
        let send = |session, request| async move { history(session).list(request).await };
        let ListChangesResponse { header, changes, more, compact_revision } =
            self.call(Repeat::Safe, request, send).await?;
        Ok(ListWithMessagesResponse {
            header,
            changes,
            more,
            compact_revision,
            messages: Vec::new(),
        })
    }
}
