//! Whether a call was meant for this member.
//!
//! A call shows only where a name has led. When an address is reused, an unrelated cluster calls there until its cached
//! name expires. Such a *misdirected* call is refused like any other, but is no evidence against this member.

use std::net::IpAddr;

use http::uri::Authority;
use http::{HeaderValue, Request, Uri};
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::Formation;
use crate::log::LogStore;
use crate::peers::health::reports_majority;
use crate::peers::{Peers, TO, incarnation_in};

/// Marks a misdirected call for the service, which sees no URI. It is never sent.
const MISDIRECTED: &str = "quorate-misdirected";

impl Peers {
    /// Sets the peer URLs that the flags give this member. They count beside those in its membership.
    pub fn set_configured_urls(&self, urls: Vec<String>) {
        self.configured_urls.get_or_init(|| urls);
    }

    /// The URLs of [`Peers::set_configured_urls`], sorted and without repetitions.
    pub fn configured_urls(&self) -> Vec<String> {
        let mut urls = self.configured_urls.get().cloned().unwrap_or_default();
        urls.sort_unstable();
        urls.dedup();
        urls
    }

    /// Marks `request` if it has neither this member's id nor the authority of one of its peer URLs.
    pub(in crate::peers) fn mark_if_misdirected<B>(&self, request: &mut Request<B>) {
        let to = request.headers().get(TO).and_then(|id| id.to_str().ok());
        if to.and_then(|id| u64::from_str_radix(id, 16).ok()) == Some(self.member_id) {
            return;
        }
        let Some(called) = request.uri().authority() else { return };
        let stored = self.urls(self.member_id).unwrap_or_default();
        let mut own = stored.iter().chain(self.configured_urls.get().into_iter().flatten());
        if !own.any(|url| is_address_of(called, url)) {
            request.headers_mut().insert(MISDIRECTED, HeaderValue::from_static("1"));
        }
    }

    /// Whether [`Peers::mark_if_misdirected`] has marked the call with `metadata`.
    pub(crate) fn is_misdirected(metadata: &MetadataMap) -> bool {
        metadata.contains_key(MISDIRECTED)
    }

    /// Whether the call of `from`, which belongs to this formation, may be meant for a member `to` that has replaced this
    /// one at its peer URL.
    ///
    /// If this member has had others, it may be the successor itself: a forced recovery can leave behind members that it
    /// has never heard of, and they keep calling the old URLs. Then only a leader with a majority is believed.
    pub(in crate::peers) fn may_be_for_successor(
        &self,
        from: u64,
        to: u64,
        metadata: &MetadataMap,
    ) -> bool {
        // No member has the id 0, and a caller without an incarnation knows only its flags.
        if Peers::is_misdirected(metadata) || to == 0 || incarnation_in(metadata) == 0 {
            return false;
        }
        let removed = &self.removed_members;
        let has_had_others =
            !removed.is_empty() || self.copied_disk.log().is_some_and(LogStore::has_listed_several);
        let is_between_current = !removed.contains(from) && !removed.contains(to);
        !has_had_others || (is_between_current && reports_majority(metadata) == Some(true))
    }

    /// Refuses the member `from` of `cluster_id` if its call is misdirected, and comes from another formation.
    pub(in crate::peers) fn check_address(
        &self,
        from: u64,
        cluster_id: u64,
        metadata: &MetadataMap,
    ) -> Result<(), Status> {
        if !Peers::is_misdirected(metadata) {
            return Ok(());
        }
        let own = self.formation();
        let other = Formation { cluster_id, incarnation: incarnation_in(metadata) };
        let may_be_own = own.incarnation == 0 || other.incarnation == 0 || own == other;
        if own.cluster_id == cluster_id && may_be_own && !self.is_of_lost_cluster(from) {
            return Ok(());
        }
        let advice = "The call was meant for another peer URL, whose name may be outdated";
        let refusal = own.refusal_with(self.member_id, from, other, advice);
        let what = "another cluster has called this member by mistake";
        self.log_problem(self.member_id, what, refusal.message());
        Err(refusal)
    }
}

/// Whether `called` is the host and the port of `url`.
///
/// Names are not resolved, because this member may have the same outdated answer as the caller. A call to an IP address
/// has followed no name, and has arrived here. So that address counts as the one of a name in `url`.
fn is_address_of(called: &Authority, url: &str) -> bool {
    let Ok(url) = url.parse::<Uri>() else { return false };
    let Some(own) = url.authority().filter(|own| own.port_u16() == called.port_u16()) else {
        return false;
    };
    let address = |host: &str| host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    match (address(called.host()), address(own.host())) {
        (Some(called), Some(own)) => called == own,
        (Some(_), None) => true,
        (None, _) => called
            .host()
            .trim_end_matches('.')
            .eq_ignore_ascii_case(own.host().trim_end_matches('.')),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;
    use quorate_base::identity::{ClusterId, Identity, MemberId};
    use quorate_state::level::{ClusterVersion, LATEST};

    use super::*;
    use crate::peers::TcpConnector;

    #[test]
    fn only_an_own_name_or_an_address_is_this_member() {
        for (called, url, expected) in [
            ("m1:2380", "https://m1:2380", true),
            ("M1.:2380", "http://m1:2380", true),
            ("10.0.0.1:2380", "http://m1:2380", true),
            ("[::1]:2380", "http://[0::1]:2380", true),
            ("m2:2380", "http://m1:2380", false),
            ("m1:2381", "http://m1:2380", false),
            ("m1:2380", "http://10.0.0.1:2380", false),
            ("10.0.0.2:2380", "http://10.0.0.1:2380", false),
        ] {
            assert_eq!(is_address_of(&called.parse().unwrap(), url), expected, "{called} {url}");
        }
    }

    fn member(cluster: u64, id: u64, incarnation: u64) -> Arc<Peers> {
        let identity = Identity { cluster_id: ClusterId(cluster), member_id: MemberId(id) };
        let peers = Peers::new(LATEST, identity, Arc::new(TcpConnector::default()), Arc::default());
        peers.version().set_cluster_version(ClusterVersion { level: LATEST, incarnation });
        peers
    }

    /// The metadata with which `peers`, whose host is `own`, receives a call of `caller` to the member `to` at `host`.
    fn received(peers: &Peers, caller: &Peers, to: u64, host: &str) -> MetadataMap {
        peers.set_configured_urls(vec!["http://own:2380".to_owned()]);
        let mut request = Request::post(format!("http://{host}:2380/")).body(()).unwrap();
        *request.headers_mut() = caller.request(to, ()).into_parts().0.into_headers();
        peers.mark_if_misdirected(&mut request);
        MetadataMap::from_headers(request.into_parts().0.headers)
    }

    fn report_majority(metadata: &mut MetadataMap) {
        metadata.insert("quorate-succession", "0,,0,".parse().unwrap());
    }

    /// Whether the sole member 1 of cluster 1, whose host is `own`, is stopped when the leader `from` of another incarnation of
    /// `cluster` calls `host`.
    fn is_stopped_by(cluster: u64, from: u64, host: &str) -> bool {
        let caller = member(cluster, from, 0xb);
        let peers = member(1, 1, 0xa);
        peers.set_voters([1].into_iter());
        let mut metadata = received(&peers, &caller, 3, host);
        report_majority(&mut metadata);
        peers.check_leader(&metadata).expect_err("the call is refused");
        peers.exclusion().is_some() || peers.version().foreign_member().now_or_never().is_some()
    }

    /// Clusters with the same relative names also have the same ids.
    #[test]
    fn misdirected_call_is_no_evidence() {
        for (cluster, from) in [(2, 2), (2, 1), (1, 2)] {
            assert!(is_stopped_by(cluster, from, "own"), "{cluster} {from}");
            assert!(!is_stopped_by(cluster, from, "other"), "{cluster} {from}");
        }
    }

    #[test]
    fn only_a_member_with_data_that_calls_this_url_shows_a_successor() {
        let peers = member(1, 1, 0xa);
        for (incarnation, to, host, expected) in [
            (0xa, 3, "own", true),
            (0xa, 3, "other", false),
            (0xa, 0, "own", false),
            (0, 3, "own", false),
        ] {
            let metadata = received(&peers, &member(1, 2, incarnation), to, host);
            let is_shown = peers.may_be_for_successor(2, to, &metadata);
            assert_eq!(is_shown, expected, "{incarnation} {to} {host}");
        }
    }

    /// A member that a forced recovery has left behind must not stop the only member with current data.
    #[test]
    fn after_removals_only_a_leader_with_a_majority_shows_a_successor() {
        let peers = member(1, 1, 0xa);
        peers.removed_members.set(&[4]);
        for (from, to, has_majority, expected) in
            [(2, 3, true, true), (2, 3, false, false), (2, 4, true, false), (4, 3, true, false)]
        {
            let mut metadata = received(&peers, &member(1, from, 0xa), to, "own");
            if has_majority {
                report_majority(&mut metadata);
            }
            let is_shown = peers.may_be_for_successor(from, to, &metadata);
            assert_eq!(is_shown, expected, "{from} {to} {has_majority}");
        }
    }
}
