//! The members of the source, and the URLs by which each can be seen to stop.
//!
//! A URL such as `localhost:2379` may not lead to its member from here, and a refused connection then proves nothing. So
//! each is tried before the switch.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_client::raw::{Address, Dialer};
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::{Member, MemberListRequest, StatusRequest};
use quorate_proto::quorate::operate::SourceMember;
use tokio::time::timeout;

use super::cluster::Cluster;
use super::sides::Sides;
use crate::error::Error;
use crate::flags::GlobalFlags;

/// After this time without an answer, a URL counts as silent.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// What happens to a connection to a URL.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    Refuses,
    Accepts,
    Silent,
}

async fn probe(url: &str) -> Port {
    let Ok(dialer) = Address::parse(url).and_then(|address| Dialer::new(address, None)) else {
        return Port::Silent;
    };
    match timeout(PROBE_TIMEOUT, dialer.connect(None)).await {
        Ok(Ok(_)) => Port::Accepts,
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Port::Refuses,
        // A Unix socket is removed with its listener.
        Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound && url.starts_with("unix") => {
            Port::Refuses
        }
        Ok(Err(_)) | Err(_) => Port::Silent,
    }
}

/// Tries to connect to each of `urls`.
pub(super) async fn probe_all(urls: &[String]) -> Vec<Port> {
    join_all(urls.iter().map(|url| probe(url))).await
}

/// Whether `url` leads to the machine on which it is used.
fn is_local(url: &str) -> bool {
    let Ok(Address { name, .. }) = Address::parse(url) else { return false };
    let is_local_ip = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified();
    url.starts_with("unix") || name == "localhost" || name.parse().is_ok_and(is_local_ip)
}

/// The name of `member`, or its id if it was never started.
pub(super) fn name_of(member: &Member) -> String {
    match member.name.as_str() {
        "" => format!("{:x}", member.id),
        name => name.escape_debug().to_string(),
    }
}

/// All members of the source, including learners.
pub(super) async fn list(sides: &Sides) -> Result<Vec<Member>, Error> {
    // etcd 3.4 ignores the flag, but has caught up after the read.
    sides.source_revision().await?;
    let request = MemberListRequest { linearizable: true };
    let listed = sides.source.call(&request, |session, request| async move {
        ClusterClient::new(session.channel).member_list(request).await
    });
    let mut members = listed.await?.members;
    members.sort_by_key(|member| member.id);
    Ok(members)
}

/// The id of the member that responds at `url`.
async fn member_at(source: &Cluster, url: &str) -> Option<u64> {
    if probe(url).await != Port::Accepts {
        return None;
    }
    let flags = GlobalFlags { endpoints: vec![url.to_owned()], ..source.flags.clone() };
    let client = source.client.like(&flags).ok()?;
    let status = async {
        let session = client.session_at(0).await.ok()?;
        let request = session.request(StatusRequest {});
        MaintenanceClient::new(session.channel).status(request).await.ok()?.into_inner().header
    };
    Some(timeout(flags.command_timeout, status).await.ok()??.member_id)
}

/// Finds the URLs by which each of `members` can be seen to stop.
pub(super) async fn survey(source: &Cluster, members: &[Member]) -> Vec<SourceMember> {
    let responders_of = async |member: &Member| {
        let with_id = async |url: &String| (url.clone(), member_at(source, url).await);
        join_all(member.client_ur_ls.iter().map(with_id)).await
    };
    let responders = join_all(members.iter().map(responders_of)).await;
    let is_on_this_machine = responders
        .iter()
        .flatten()
        .any(|(url, id)| is_local(url) && members.iter().any(|member| Some(member.id) == *id));
    let is_telling = |url: &String| is_on_this_machine || !is_local(url);
    let is_shared =
        |url: &String| members.iter().filter(|it| it.client_ur_ls.contains(url)).count() > 1;
    let is_reached = |(member, responders): &(&Member, &Vec<(String, Option<u64>)>)| {
        responders.iter().any(|(_, id)| *id == Some(member.id))
    };
    let voters = || members.iter().zip(&responders).filter(|(member, _)| !member.is_learner);
    // A majority runs. If it cannot be reached, the URLs do not lead to the members, as with ports of containers.
    let are_urls_usable = voters().filter(is_reached).count() > voters().count() / 2;
    let survey_one = async |(member, mut responders): (&Member, Vec<(String, Option<u64>)>)| {
        let is_own = |id: Option<u64>| id == Some(member.id);
        responders.retain(|(url, id)| {
            is_telling(url) && !is_shared(url) && (id.is_none() || is_own(*id))
        });
        let mut peer_urls: Vec<String> = member.peer_ur_ls.clone();
        peer_urls.retain(is_telling);
        let was_reached = responders.iter().any(|(_, id)| is_own(*id));
        if was_reached {
            // A firewall often hides some URLs of a running member, above all those for its peers.
            responders.retain(|(_, id)| is_own(*id));
            let mut ports = probe_all(&peer_urls).await.into_iter();
            peer_urls.retain(|_| ports.next() == Some(Port::Accepts));
        }
        let client_urls: Vec<String> = responders.into_iter().map(|(url, _)| url).collect();
        // A member that was never started has only peer URLs.
        let is_unstarted = member.client_ur_ls.is_empty() && !peer_urls.is_empty();
        let has_urls = !client_urls.is_empty() || is_unstarted;
        let can_be_checked = has_urls && are_urls_usable;
        let needs_confirmation = !was_reached && !can_be_checked;
        SourceMember { name: name_of(member), client_urls, peer_urls, needs_confirmation }
    };
    join_all(members.iter().zip(responders).map(survey_one)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_and_wildcard_urls_are_local() {
        for url in [
            "http://localhost:2379",
            "https://127.0.0.2:1",
            "http://0.0.0.0:1",
            "http://[::1]:1",
            "unix://a:1",
        ] {
            assert!(is_local(url), "{url}");
        }
        assert!(!is_local("https://etcd-1:2379") && !is_local("https://10.0.0.1:2379"));
    }
}
