//! Compares the users and roles of both sides. The copy has those of its snapshot, because no watch reports changes.
//!
//! No API reveals a password, but each change raises the auth revision. etcd 3.4 has that only among its metrics.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use quorate_client::raw::Refusal;
use quorate_proto::authpb::Permission;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::{
    AuthRoleGetRequest, AuthRoleListRequest, AuthStatusRequest, AuthStatusResponse,
    AuthUserGetRequest, AuthUserListRequest, AuthenticateRequest,
};
use tokio::time::sleep_until;
use tonic::Status;

use super::super::access;
use super::cluster::{Cluster, is_unknown, unless};
use super::sides::{NEW_COPY, Sides};
use super::version::{self, Version};
use crate::client::now;
use crate::error::Error;
use crate::go;

/// The maximum number of differences in a message.
const DIFFERENCES_SHOWN: usize = 10;

/// The first release of etcd that has the call AuthStatus.
const VERSION_WITH_STATUS: Version = (3, 5);

/// A [`Gate`] compares at most this often, because etcd sends AuthStatus through its log. It adds as much to the lag.
const GATE_INTERVAL: Duration = Duration::from_secs(1);

const BLIND: &str = "the source has no auth revision, so a changed password would go unnoticed";

/// The flags that accept a difference.
const OPT_OUTS: &str = "follow with --strict=false, switch with --ignore-user-changes, and repeat the changes afterwards";

/// Holds back the revisions that the source may have written after a change of its users or roles.
pub(super) struct Gate {
    /// The users were equal after the source had reached this revision.
    equal_until: Cell<i64>,
    next_check_at: Cell<Instant>,
}

impl Gate {
    pub(super) fn new() -> Gate {
        Gate { equal_until: Cell::new(0), next_check_at: Cell::new(now()) }
    }

    /// Waits until `revision`, which the source has reached, may be copied. Fails if the users differ.
    pub(super) async fn admit(&self, sides: &Sides, revision: i64) -> Result<(), Error> {
        if revision <= self.equal_until.get() {
            return Ok(());
        }
        sleep_until(self.next_check_at.get().into()).await;
        // Read the revision first, so that the comparison sees every change of users before it.
        let latest = sides.source_revision().await?;
        compare(sides).await?.require_proof()?;
        self.equal_until.set(latest);
        self.next_check_at.set(now() + GATE_INTERVAL);
        Ok(())
    }
}

/// How the users and roles of the source differ from those of the copy.
#[derive(Default)]
pub(super) struct Comparison {
    differences: Vec<String>,
    /// Whether a changed password would have gone unnoticed.
    is_blind_to_passwords: bool,
}

impl Comparison {
    pub(super) fn differs(&self) -> bool {
        !self.differences.is_empty()
    }

    /// What has changed, or cannot be compared; `None` if both sides are known to be equal.
    pub(super) fn warning(&self) -> Option<String> {
        match self.differs() {
            true => Some(self.text()),
            false => self.is_blind_to_passwords.then(|| BLIND.to_owned()),
        }
    }

    fn text(&self) -> String {
        let shown = &self.differences[..self.differences.len().min(DIFFERENCES_SHOWN)];
        let more = if shown.len() < self.differences.len() { ", and more" } else { "" };
        format!(
            "users or roles have changed since the snapshot: {}{more}. The copy keeps the old ones, so those who have \
             lost access can read new data there",
            shown.join(", ")
        )
    }

    /// Fails if there are differences.
    pub(super) fn require_equal(&self) -> Result<(), Error> {
        let hint = format!("{NEW_COPY} Or {OPT_OUTS}.");
        if self.differs() { Err(Error::Hinted { text: self.text(), hint }) } else { Ok(()) }
    }

    /// Also fails if there may be differences that cannot be seen.
    pub(super) fn require_proof(&self) -> Result<(), Error> {
        self.require_equal()?;
        if !self.is_blind_to_passwords {
            return Ok(());
        }
        let hint = format!(
            "Upgrade etcd, and name its members in --from instead of a proxy. Or {OPT_OUTS}."
        );
        Err(Error::Hinted { text: BLIND.to_owned(), hint })
    }
}

/// Fails if the source needs a client certificate, but the copy serves everybody.
pub(super) async fn check_certificates(sides: &Sides) -> Result<(), Error> {
    let [source, copy] = [&sides.source, &sides.copy].map(|it| (&it.client, &it.flags));
    if !Box::pin(access::only_source_needs_certificate(source, copy)).await?
        || status(&sides.copy).await?.is_some_and(|status| status.enabled)
    {
        return Ok(());
    }
    Err(Error::Hinted {
        text: "the source needs a client certificate, but the copy serves its data to clients without one".to_owned(),
        hint: "Start the members of the copy with --quorate-tls-dir or --client-cert-auth, or pass --strict=false."
            .to_owned(),
    })
}

/// Compares both sides. That takes only a few requests while nothing has changed.
pub(super) async fn compare(sides: &Sides) -> Result<Comparison, Error> {
    let (theirs, ours) = tokio::try_join!(source_status(&sides.source), status(&sides.copy))?;
    let ours = ours.unwrap_or_default();
    let revision = match &theirs {
        Some(theirs) => Some(theirs.auth_revision),
        None => revision_in_metrics(&sides.source).await,
    };
    let own_revision = ours.auth_revision;
    let has_same_revision = revision == Some(own_revision);
    let is_enabled = match theirs {
        Some(theirs) => theirs.enabled,
        // Disabling raises the revision, but enabling does not.
        None if has_same_revision && ours.enabled => true,
        None => sides.source.call(&AuthenticateRequest::default(), access::needs_login).await?,
    };
    let mut comparison = Comparison::default();
    if is_enabled != ours.enabled {
        let change = if is_enabled { "enabled" } else { "disabled" };
        comparison.differences.push(format!("authentication was {change}"));
    }
    if has_same_revision {
        return Ok(comparison);
    }
    let (theirs, ours) = tokio::try_join!(Accounts::of(&sides.source), Accounts::of(&sides.copy))?;
    comparison.differences.extend(differences("user", &theirs.users, &ours.users));
    comparison.differences.extend(differences("role", &theirs.roles, &ours.roles));
    // Try again, because the source may have been down. Only the metrics are not waited for.
    let revision = match revision {
        None => revision_in_metrics(&sides.source).await,
        known => known,
    };
    if revision.is_none() {
        comparison.is_blind_to_passwords = !theirs.users.is_empty();
    } else if revision != Some(own_revision) && !comparison.differs() {
        comparison.differences.push("a password was changed, or a change was reverted".to_owned());
    }
    Ok(comparison)
}

/// `None` if a member may run etcd 3.4. A newer member sends the call through the log, and 3.4 panics on that entry at
/// every start.
async fn source_status(source: &Cluster) -> Result<Option<AuthStatusResponse>, Error> {
    let is_safe = match version::of_cluster(source).await {
        Some(oldest) => oldest >= VERSION_WITH_STATUS,
        // The members of a cluster are at most one minor release apart.
        None => version::parse(&source.status().await?.version)
            .is_some_and(|member| member > VERSION_WITH_STATUS),
    };
    if is_safe { status(source).await } else { Ok(None) }
}

/// `None` if the member does not know the call.
async fn status(cluster: &Cluster) -> Result<Option<AuthStatusResponse>, Error> {
    let status = cluster.call(&AuthStatusRequest {}, |session, request| async move {
        unless(AuthClient::new(session.channel).auth_status(request).await, is_unknown)
    });
    status.await
}

async fn revision_in_metrics(source: &Cluster) -> Option<u64> {
    let pages = source.client.metrics().await;
    pages.iter().filter_map(|page| Some(page.sum("etcd_debugging_auth_revision")? as u64)).max()
}

/// The roles of each user, and the permissions of each role.
#[derive(Default)]
struct Accounts {
    users: BTreeMap<String, Vec<String>>,
    roles: BTreeMap<String, Vec<Permission>>,
}

impl Accounts {
    async fn of(cluster: &Cluster) -> Result<Accounts, Error> {
        let is_deleted = |status: &Status| Refusal::NameNotFound.is(status);
        let mut accounts = Accounts::default();
        let users = cluster.call(&AuthUserListRequest {}, |session, request| async move {
            AuthClient::new(session.channel).user_list(request).await
        });
        for name in users.await?.users {
            let request = AuthUserGetRequest { name: name.clone() };
            let user = cluster.call(&request, |session, request| async move {
                unless(AuthClient::new(session.channel).user_get(request).await, is_deleted)
            });
            accounts.users.extend(user.await?.map(|user| (name, user.roles)));
        }
        let roles = cluster.call(&AuthRoleListRequest {}, |session, request| async move {
            AuthClient::new(session.channel).role_list(request).await
        });
        for name in roles.await?.roles {
            let request = AuthRoleGetRequest { role: name.clone() };
            let role = cluster.call(&request, |session, request| async move {
                unless(AuthClient::new(session.channel).role_get(request).await, is_deleted)
            });
            // The role root may do everything, and the releases of etcd report that differently.
            let permissions =
                role.await?.map(|role| if name == "root" { Vec::new() } else { role.perm });
            accounts.roles.extend(permissions.map(|permissions| (name, permissions)));
        }
        Ok(accounts)
    }
}

fn differences<T: PartialEq>(
    noun: &str,
    theirs: &BTreeMap<String, T>,
    ours: &BTreeMap<String, T>,
) -> Vec<String> {
    let describe = |name: &String| {
        let change = match (theirs.get(name), ours.get(name)) {
            (Some(theirs), Some(ours)) if theirs == ours => return None,
            (Some(_), Some(_)) => "changed",
            (Some(_), None) => "added",
            (None, _) => "deleted",
        };
        Some(format!("{noun} {} was {change}", go::quote(name.as_bytes())))
    };
    let names: BTreeSet<&String> = theirs.keys().chain(ours.keys()).collect();
    names.into_iter().filter_map(describe).collect()
}
