//! Reads and prints the notices of members. The members make the diagnosis; see `src/notices` in the server.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_base::notices::{Reported, merge};
use quorate_client::raw::Session;
use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_proto::quorate::operate::{NoticesRequest, NoticesResponse};
use tokio::time::timeout;

use crate::terminal::paint::readable;

/// Slower members are left out. One that has restarted without a majority delays each connection by 300 ms.
const TIMEOUT: Duration = Duration::from_millis(800);

/// Asks the member of `session`. `None` if it does not respond within `limit`, or is an etcd.
pub(super) async fn read(
    session: impl Future<Output = Result<Session, quorate_client::Error>>,
    limit: Duration,
) -> Option<NoticesResponse> {
    let call = async {
        let session = session.await.ok()?;
        let request = session.request(NoticesRequest {});
        OperateClient::new(session.channel).notices(request).await.ok()
    };
    let mut response = timeout(limit, Box::pin(call)).await.ok()??.into_inner();
    // Names and errors may contain anything.
    let notices = response.notices.iter_mut();
    let texts = notices.flat_map(|it| [&mut it.text, &mut it.remedy, &mut it.command]);
    for text in texts.chain([&mut response.name]) {
        *text = readable(text.as_bytes());
    }
    Some(response)
}

/// Asks all endpoints of `client`.
pub(super) async fn read_all(client: &quorate_client::Client) -> Vec<NoticesResponse> {
    let reads =
        (0..client.endpoints().count()).map(|number| read(client.session_at(number), TIMEOUT));
    join_all(reads).await.into_iter().flatten().collect()
}

/// Each notice of `members` once, the critical ones first.
pub(crate) fn merged(members: impl IntoIterator<Item = NoticesResponse>) -> Vec<Reported> {
    merge(members.into_iter().map(|member| (member.name, member.notices)))
}

/// Whether `member` has a notice of this kind.
pub(crate) fn has(member: Option<&NoticesResponse>, kind: &str) -> bool {
    member.is_some_and(|member| member.notices.iter().any(|notice| notice.kind == kind))
}

/// The texts of the notices because of which `member` counts as unhealthy.
pub(crate) fn faults(member: &NoticesResponse) -> impl Iterator<Item = String> {
    member.notices.iter().filter(|it| it.fails_health_check).map(|it| it.text.clone())
}
