//! Finds out whether endpoints belong to one cluster.
//!
//! Ids alone do not suffice: etcd reports no incarnation, and `--force-new-cluster` keeps both ids.
//! So two members that each have a majority must also list each other.

use std::time::Duration;

use quorate_client::ClusterId;
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::{Member, MemberListRequest, MemberListResponse};
use tokio::time::timeout;
use tonic::metadata::MetadataValue;

use crate::client::Client;
use crate::terminal::paint;

/// The cluster of one endpoint.
pub(super) struct Affiliation {
    endpoint: String,
    cluster: ClusterId,
    /// The members, if a majority has confirmed them.
    confirmed: Option<MemberListResponse>,
}

impl Affiliation {
    /// Asks the only endpoint of `client`, for about `limit` at most. `None` if it does not name its cluster.
    pub(super) async fn read(client: &Client, limit: Duration) -> Option<Affiliation> {
        let mut cluster = None;
        let ask = async {
            let session = client.session(None).await.ok()?;
            let mut stub = ClusterClient::new(session.channel.clone());
            let request = session.request(MemberListRequest { linearizable: false });
            cluster = ClusterId::from_member_list(&stub.member_list(request).await);
            let mut request = session.request(MemberListRequest { linearizable: true });
            request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
            Some(stub.member_list(request).await.ok()?.into_inner())
        };
        let confirmed = timeout(limit, Box::pin(ask)).await.ok().flatten();
        if cluster.is_none() && client.has_password() {
            // The login fails without a majority, or if the other cluster has other users.
            cluster = client.metrics().await.pop()?.cluster();
        }
        let endpoint = client.endpoints().next()?.to_owned();
        Some(Affiliation { endpoint, cluster: cluster?, confirmed })
    }

    fn differs_from(&self, other: &Affiliation) -> bool {
        self.cluster.differs_from(other.cluster) || (self.omits(other) && other.omits(self))
    }

    /// Whether the member of `other` is certainly missing from this member's list. Members that were restored without
    /// their peer URLs all have the same id, so names and client URLs are compared, too.
    fn omits(&self, other: &Affiliation) -> bool {
        let (Some(list), Some(other)) = (&self.confirmed, other.member()) else { return false };
        !list.members.iter().any(|listed| {
            listed.id == other.id
                && listed.name == other.name
                && listed.client_ur_ls == other.client_ur_ls
        })
    }

    fn member(&self) -> Option<&Member> {
        let list = self.confirmed.as_ref()?;
        let id = list.header?.member_id;
        list.members.iter().find(|member| member.id == id)
    }
}

/// If there are several clusters, returns a line that says so, and a line for each. Otherwise returns nothing.
pub(super) fn describe_split(answers: Vec<Option<Affiliation>>) -> Vec<String> {
    let mut clusters: Vec<Vec<Affiliation>> = Vec::new();
    for answer in answers.into_iter().flatten() {
        let matching = clusters
            .iter_mut()
            .find(|known| !known.iter().any(|other| other.differs_from(&answer)));
        match matching {
            Some(cluster) => cluster.push(answer),
            None => clusters.push(vec![answer]),
        }
    }
    if clusters.len() < 2 {
        return Vec::new();
    }
    let summary =
        format!("the endpoints belong to {} clusters: see docs/troubleshooting.md", clusters.len());
    [summary].into_iter().chain(clusters.iter().map(|cluster| describe(cluster))).collect()
}

/// Describes one cluster by the answers of its endpoints.
fn describe(answers: &[Affiliation]) -> String {
    let endpoints: Vec<&str> = answers.iter().map(|answer| &answer.endpoint[..]).collect();
    let incarnation = answers.iter().find_map(|answer| answer.cluster.incarnation);
    let cluster = ClusterId { incarnation, ..answers[0].cluster };
    let text = format!("{}: cluster {cluster}", endpoints.join(", "));
    let Some(list) = answers.iter().find_map(|answer| answer.confirmed.as_ref()) else {
        return text;
    };
    let names: Vec<String> =
        list.members.iter().map(|member| paint::readable(member.name.as_bytes())).collect();
    format!("{text} of {}", names.join(", "))
}
