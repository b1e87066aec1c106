//! Records the addresses from which members call, and moves links between a member's URLs and its return address.

use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, select_ok};
use quorate_proto::quorate::peer::EntryFateRequest;
use quorate_proto::quorate::peer::peer_client::PeerClient;
use quorate_tasks as tasks;
use tokio::time::timeout;

use super::{Callers, ReturnAddress};
use crate::peers::Peers;
use crate::peers::connection::PeerConnection;
use crate::peers::link::{Link, Traffic};

/// How long a search waits for the member's URL before it tries the return address.
const HEAD_START: Duration = Duration::from_millis(100);

impl Peers {
    /// Records that `member` has called from `address`, and whether it `is_starting`. The call must have passed
    /// [`Peers::check`].
    pub(crate) fn record_return_address(
        &self,
        member: u64,
        ReturnAddress(address): ReturnAddress,
        is_starting: bool,
    ) {
        let has_any_name = |urls: &Vec<String>| urls.iter().any(|url| has_name(url));
        if !self.addresses.read().get(&member).is_some_and(has_any_name) {
            return;
        }
        let address = address.to_canonical();
        self.callers.lock().entry(member).or_default().record(address, is_starting);
        let links: Vec<Arc<Link>> =
            self.links.lock().values().filter(|link| link.member == member).cloned().collect();
        for link in &links {
            self.search(link);
            self.return_to_url(link, address);
        }
    }

    /// Calls the member at its URLs, if `link` is at another return address than `caller`.
    fn return_to_url(&self, link: &Arc<Link>, caller: IpAddr) {
        if !link.begin_return(caller) {
            return;
        }
        let call_at_url = |url: usize| {
            let mut client = PeerClient::new(self.channel_on(link, url).ok()?);
            let request = self.request(link.member, EntryFateRequest::default());
            Some(async move { client.fate_of_entry(request).await.map(|_| url) }.boxed())
        };
        let calls: Vec<_> = (0..link.urls.len()).filter_map(call_at_url).collect();
        let limit = 2 * self.timeouts().call();
        let link = Arc::clone(link);
        tasks::spawn("search", async move {
            link.end_return(timeout(limit, first_success(calls)).await.ok().flatten());
        });
    }

    /// Begins a search, if `link` is down and its member has a return address.
    pub(in crate::peers) fn search(&self, link: &Arc<Link>) {
        let newest = self.callers.lock().get(&link.member).and_then(Callers::return_address);
        let Some((address, since)) = newest else { return };
        if !link.begin_search(address, since) {
            return;
        }
        // A member answers this call even while it starts, and only after checking the ids.
        let request = || self.request(link.member, EntryFateRequest::default());
        let at_url = self.channel_on(link, link.url()).map(PeerClient::new).ok();
        let at_url = at_url.map(|mut client| {
            let request = request();
            async move { client.fate_of_entry(request).await.is_ok() }
        });
        let call_at_address = |url: &String| {
            let connection = self.connector.connect_at(link.member, url, address)?;
            let mut client = PeerClient::new(connection.clone());
            let request = request();
            Some(async move { client.fate_of_entry(request).await.map(|_| connection) }.boxed())
        };
        let at_address = link.urls.iter().filter(|url| has_name(url)).filter_map(call_at_address);
        let found = first_to_respond(at_url, at_address.collect());
        let limit = 2 * self.timeouts().call();
        let link = Arc::clone(link);
        tasks::spawn("search", async move {
            let has_moved = link.end_search(timeout(limit, found).await.ok().flatten());
            // All links to a member move together, so one of them reports it.
            if has_moved && link.traffic == Traffic::Control {
                tracing::info!(
                    member = format!("{:x}", link.member),
                    urls = link.urls.join(","),
                    %address,
                    "a member responds at the address from which it has called, but not yet at its URL"
                );
            }
        });
    }
}

/// Returns the connection of the first call `at_address` that succeeds, unless the call `at_url` succeeds before it.
async fn first_to_respond(
    at_url: Option<impl Future<Output = bool>>,
    at_address: Vec<BoxFuture<'static, Result<PeerConnection, tonic::Status>>>,
) -> Option<PeerConnection> {
    let mut at_url = pin!(at_url?.fuse());
    if timeout(HEAD_START, &mut at_url).await == Ok(true) {
        return None;
    }
    tokio::select! {
        biased;
        true = at_url => None,
        found = first_success(at_address) => found,
    }
}

/// The result of the first of `calls` that succeeds.
async fn first_success<T>(calls: Vec<BoxFuture<'static, Result<T, tonic::Status>>>) -> Option<T> {
    if calls.is_empty() {
        return None;
    }
    Some(select_ok(calls).await.ok()?.0)
}

/// Whether the host of `url` is a name whose address can change.
fn has_name(url: &str) -> bool {
    let Some(("http" | "https", authority)) = url.split_once("://") else { return false };
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    !(host.starts_with('[') || host == "localhost" || host.parse::<IpAddr>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_have_return_addresses() {
        assert!(has_name("https://m1.quorate.default.svc:2380"));
        for url in ["http://10.0.0.1:2380", "http://[::1]:2380", "http://localhost:1", "unix://m:1"]
        {
            assert!(!has_name(url), "{url}");
        }
    }
}
