//! Finds the data of the source that the copy lacks, because neither a watch nor the hash covers it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_client::raw::prefix_range;
use quorate_proto::quorate::operate::history_client::HistoryClient;
use quorate_proto::quorate::operate::retention_client::RetentionClient;
use quorate_proto::quorate::operate::{
    Change, ListChangesRequest, ListChangesResponse, ListRetentionRequest, RetentionRule,
    RetentionStatus, SourceMember,
};
use quorate_state::keeps_history;
use serde_json::Value;
use tokio::time::timeout;

use super::cluster::Cluster;
use super::sides::{NEW_COPY, Sides};
use crate::client::metrics;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::go;

/// Once a member has responded to a request of API v2, each of the others gets this long, in case it is dead.
const STRAGGLER_WAIT: Duration = Duration::from_secs(1);

/// The maximum number of keys of API v2 in a message.
const KEYS_SHOWN: usize = 3;

/// The largest page of changes that a member sends.
const PAGE_CHANGES: u32 = 1000;

/// Data that would be lost in a switch.
pub(super) struct LeftBehind {
    what: String,
    /// How to keep it.
    remedy: String,
}

impl LeftBehind {
    pub(super) fn warning(&self) -> String {
        format!("the source has data that is not copied: {}", self.what)
    }

    pub(super) fn refusal(&self) -> Error {
        let hint = format!("Pass --leave-behind to go on without it. {}", self.remedy);
        Error::Hinted { text: self.warning(), hint }
    }
}

/// Fails if data would be lost, unless the operator `agrees` to that.
pub(super) fn check(
    sides: &Sides,
    found: impl IntoIterator<Item = LeftBehind>,
    agrees: bool,
) -> Result<(), Error> {
    for data in found {
        if !agrees {
            return Err(data.refusal());
        }
        sides.source.client.warn(&data.warning());
    }
    Ok(())
}

/// The data of Quorate's other APIs, and changed retention rules. This is cheap enough to be repeated.
pub(super) async fn other_data(sides: &Sides) -> Result<Option<LeftBehind>, Error> {
    let Some(status) = sides.source.copy_status().await? else { return Ok(None) };
    let mut kinds = status.other_data;
    if rules(&sides.source).await? != rules(&sides.copy).await? {
        kinds.push("changed retention rules".to_owned());
    }
    let remedy = "To keep it, replace the members one by one instead.".to_owned();
    Ok((!kinds.is_empty()).then(|| LeftBehind { what: kinds.join(", "), remedy }))
}

/// What takes a search: the keys of etcd's API v2 at `members`, or the purges of Quorate. The copy must have caught up.
pub(super) async fn search(
    sides: &Sides,
    members: &[SourceMember],
) -> Result<Option<LeftBehind>, Error> {
    match sides.source.copy_status().await? {
        Some(_) => purges(sides).await,
        None => v2_keys(&sides.source, members).await,
    }
}

/// The keys of API v2, which each member serves only if it has `--enable-v2`. So this asks `--from` and all `members`.
pub(super) async fn v2_keys(
    source: &Cluster,
    members: &[SourceMember],
) -> Result<Option<LeftBehind>, Error> {
    let own_urls = members.iter().flat_map(|member| &member.client_urls);
    let urls: BTreeSet<&String> = source.flags.endpoints.iter().chain(own_urls).collect();
    let endpoints = urls.into_iter().cloned().collect();
    let client = source.client.like(&GlobalFlags { endpoints, ..source.flags.clone() })?;
    let mut pages: FuturesUnordered<_> =
        client.dialers().map(|it| metrics::get(it, "/v2/keys")).collect();
    let mut wait = source.flags.command_timeout;
    while let Ok(Some(page)) = timeout(wait, pages.next()).await {
        let Ok(page) = page else { continue };
        if let Some(what) = v2_keys_in(&page) {
            let remedy = "Quorate has no API v2, so move its clients to API v3 first, and delete their keys.";
            return Ok(Some(LeftBehind { what, remedy: remedy.to_owned() }));
        }
        wait = STRAGGLER_WAIT;
    }
    Ok(None)
}

fn v2_keys_in(page: &http::Response<bytes::Bytes>) -> Option<String> {
    let listing: Value = serde_json::from_slice(page.body()).ok()?;
    if page.status() == http::StatusCode::UNAUTHORIZED && listing["errorCode"].is_number() {
        return Some("any keys of API v2, which is enabled and has users of its own".to_owned());
    }
    let nodes = listing["node"]["nodes"].as_array().filter(|nodes| !nodes.is_empty())?;
    let keys = nodes.iter().filter_map(|node| node["key"].as_str());
    let shown: Vec<String> = keys.take(KEYS_SHOWN).map(|key| go::quote(key.as_bytes())).collect();
    Some(format!("keys of API v2, such as {}", shown.join(", ")))
}

async fn statuses(cluster: &Cluster) -> Result<Vec<RetentionStatus>, Error> {
    let listed = cluster.call(&ListRetentionRequest {}, |session, request| async move {
        RetentionClient::new(session.channel).list(request).await
    });
    Ok(listed.await?.rules)
}

async fn rules(cluster: &Cluster) -> Result<Vec<RetentionRule>, Error> {
    Ok(statuses(cluster).await?.into_iter().filter_map(|status| status.rule).collect())
}

/// The oldest revision that `rule` retains in `cluster`, apart from purges. If the rule is gone, it retains nothing.
async fn oldest(cluster: &Cluster, rule: &RetentionRule) -> Result<i64, Error> {
    let status = statuses(cluster).await?.into_iter().find(|it| it.rule.as_ref() == Some(rule));
    Ok(status.map_or(i64::MAX, |it| it.oldest.unwrap_or_default().revision))
}

/// Looks for values that the copy retains, although the source has purged them. No API lists the purges, so this
/// compares their results.
async fn purges(sides: &Sides) -> Result<Option<LeftBehind>, Error> {
    let rules = rules(&sides.source).await?;
    for rule in rules.iter().filter(|rule| keeps_history(rule)) {
        let (key, range_end) = prefix_range(&rule.prefix);
        let newest =
            ListChangesRequest { key, range_end, limit: 1, ..ListChangesRequest::default() };
        // No purge reaches beyond this revision.
        let last = list_changes(&sides.source, &newest).await?.compact_revision;
        let revisions = oldest(&sides.source, rule).await?.saturating_add(1)..=last;
        if revisions.is_empty() {
            continue;
        }
        let is_under_rule =
            |key: &[u8]| rules.iter().rfind(|it| key.starts_with(&it.prefix)) == Some(rule);
        let request =
            ListChangesRequest { limit: PAGE_CHANGES, before_revision: last + 1, ..newest };
        let ours = replacements(&sides.copy, &request, *revisions.start(), &is_under_rule).await?;
        let theirs =
            replacements(&sides.source, &request, *revisions.start(), &is_under_rule).await?;
        // The period of the rule may have ended for some meanwhile.
        let oldest = oldest(&sides.source, rule).await?;
        if let Some((revision, _)) =
            ours.difference(&theirs).find(|(revision, _)| *revision > oldest)
        {
            let what = format!(
                "a purge below {}, so the copy still shows a value that was replaced at revision {revision}",
                go::quote(&rule.prefix)
            );
            let remedy = format!(
                "Then repeat the purges after the switch, or avoid that with a new copy. {NEW_COPY}"
            );
            return Ok(Some(LeftBehind { what, remedy }));
        }
    }
    Ok(None)
}

/// The revision and the index of each change from `first` on that is listed with the value that it has replaced. Values
/// with a lease do not count, because no rule retains them.
async fn replacements(
    cluster: &Cluster,
    request: &ListChangesRequest,
    first: i64,
    is_wanted: &dyn Fn(&[u8]) -> bool,
) -> Result<BTreeSet<(i64, u32)>, Error> {
    let replaces = |change: &&Change| {
        let previous = change.event.as_ref().and_then(|event| event.prev_kv.as_ref());
        change.revision >= first
            && previous.is_some_and(|pair| pair.lease == 0 && is_wanted(&pair.key))
    };
    let mut request = request.clone();
    let mut found = BTreeSet::new();
    loop {
        let page = list_changes(cluster, &request).await?;
        found.extend(page.changes.iter().filter(replaces).map(|it| (it.revision, it.index)));
        let Some(last) = page.changes.last().filter(|last| page.more && last.revision >= first)
        else {
            return Ok(found);
        };
        request.before_revision = last.revision;
        request.before_index = last.index;
    }
}

async fn list_changes(
    cluster: &Cluster,
    request: &ListChangesRequest,
) -> Result<ListChangesResponse, Error> {
    let listed = cluster.call(request, |session, request| async move {
        HistoryClient::new(session.channel)
            .max_decoding_message_size(usize::MAX)
            .list(request)
            .await
    });
    listed.await
}
