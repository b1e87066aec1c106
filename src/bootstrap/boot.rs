//! Member startup, up to the point where the member takes part in its cluster. Determines the member's identity,
//! whether the member is new, and which entries it may have lost.
//!
//! Both the server and the simulation start members through this module. They differ only in their files, connections
//! and configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_base::identity::{Identity, MemberId};
use quorate_base::limits;
use quorate_base::metrics::Metrics;
use quorate_member::{FrontEnds, MemberOptions};
use quorate_raft::peers::Peers;
use quorate_raft::types::MemberNode;
use quorate_raft::{
    BootstrapPlan, Connector, ForceNewClusterError, FoundCluster, InitialData, MemberNotAdded,
    NodeOptions, PeerService, SelfRepair, StartError, Waiting, bootstrap_plan,
    check_others_stopped, complete_forced_cluster, find_added, find_cluster, find_members,
    force_new_cluster, newest_membership, record_force_flag, rejoin_check,
    wait_for_upgraded_majority,
};
use quorate_state::IMPORT_LEVEL_MIN;
use quorate_state::level::{ClusterVersion, FLOOR, Level};
use quorate_tasks::clock;

use super::alone::{self, ListedElsewhere, ListedMembers, Listening};
use super::exposure::{Exposed, Exposure};
use super::files::{MemberFiles, OpenedFiles};
use super::initial::InitialMembership;
use super::prepared::PreparedMember;

/// A restarted member waits this many election timeouts for the other members to report which entries it must have. It
/// may not vote without those entries; see `crates/raft/src/recovery/rejoin.rs`.
const REJOIN_ELECTION_TIMEOUTS: u32 = 1;

/// Why a member waits after a restore has begun.
const UNFINISHED_RESTORE: &str = "a restore has failed or is incomplete, or the data was reset, so this member forms \
    no empty cluster. It still joins the others. Repeat a failed restore, or stop the member and revert a reset with \
    `quoratectl member reset --undo`. Only to start without data, run `quoratectl member init --data-dir=DIR`";

/// What is needed to start a member.
pub struct Boot<P> {
    /// Its files.
    pub files: P,
    /// The cluster that it belongs to while it has no data.
    pub membership: InitialMembership,
    /// The other members in `--initial-cluster`, if it has any. The member asks them if its data lists none.
    pub listed: Option<ListedMembers>,
    /// The ports that the settings leave unprotected.
    pub exposure: Exposure,
    /// The highest feature level that this release supports.
    pub known_level: Level,
    /// Connects to other members.
    pub connector: Arc<dyn Connector>,
    /// Metrics.
    pub metrics: Arc<Metrics>,
    /// Options of the member.
    pub options: MemberOptions,
    /// The front ends of the data models.
    pub front_ends: FrontEnds,
    /// Options of raft.
    pub node_options: NodeOptions,
    /// `--force-new-cluster`: the majority is lost, and the member continues alone.
    pub forces_new_cluster: bool,
    /// `--initial-advertise-peer-urls`, sorted, if it is set. A member that is forced to continue alone takes them.
    pub advertised_urls: Option<Vec<String>>,
    /// Whether only members on this machine can call this one.
    pub is_local: bool,
    /// `--quorate-self-repair`: a member without data replaces its old member id, and forms no cluster unless allowed
    /// to.
    pub repairs_itself: bool,
    /// Called on errors that the member cannot recover from. Must exit the process.
    pub on_fatal: Arc<dyn Fn(&str) + Send + Sync>,
}

/// Why a member does not start.
#[derive(Debug, thiserror::Error)]
pub enum BootError<E: std::error::Error + 'static> {
    /// Its files cannot be used.
    #[error(transparent)]
    Files(E),
    /// The member is not new, but has no data. The text starts like etcd's.
    #[error(
        "member {0} has already been bootstrapped, but its data directory is empty: the entries that it acknowledged \
         are lost. Restore the data directory (after a reset, with `quoratectl member reset --undo`), or replace the \
         member: quoratectl member replace {0} --peer-urls=URL"
    )]
    DataLost(MemberId),
    /// There are files of an etcd, but the cluster already runs with other data.
    #[error(
        "the data for member {0} was not imported: its cluster is already running with other data. Nothing was \
         changed. To continue with the cluster's data, run `quoratectl member reset` now, or this data could win during \
         a later outage. Without self-repair, also replace this member: quoratectl member replace {0} --peer-urls=URL \
         tells how. To go back to this data, and lose all later writes, first stop and reset the other members"
    )]
    StillRuns(MemberId),
    /// The same for a restored backup, which is now in this directory.
    #[error(
        "the restored backup was not imported: its cluster is already running with other data. It is set aside in {0}, \
         so the next start is that of a member without data. To go back to the backup, and lose all later writes, stop \
         all members, run `quoratectl member reset` on each, and restore again"
    )]
    RestoreSetAside(PathBuf),
    /// The member must start again, to import a backup.
    #[error("a backup was restored while this member was waiting")]
    Restored,
    /// The member must start again, because it already answers its peers under the ids from its flags.
    #[error("a running cluster has added this member while it was waiting")]
    Added,
    /// The member must set its files aside, and start again. They contain no write of a client.
    #[error(
        "this member was interrupted while its cluster formed, and the others have formed it again"
    )]
    Superseded,
    /// The settings would expose the data.
    #[error(transparent)]
    Exposed(#[from] Exposed),
    /// The running cluster does not list this member.
    #[error(transparent)]
    Join(#[from] MemberNotAdded),
    /// The member is alone in its data, but another cluster has it as a member.
    #[error(transparent)]
    Listed(#[from] ListedElsewhere),
    /// The member was removed from its cluster.
    // etcd's text.
    #[error(
        "the member has been permanently removed from the cluster; the data-dir used by this member \
         must be removed"
    )]
    Removed,
    /// Its disk is older than the cluster.
    #[error(transparent)]
    Stale(StartError),
    /// `--force-new-cluster` is refused.
    #[error(transparent)]
    Force(#[from] ForceNewClusterError),
    /// Raft could not start.
    #[error(transparent)]
    Raft(#[from] StartError),
}

impl<P: MemberFiles> Boot<P> {
    /// Determines the member's identity, opens its files, and learns from the other members which committed entries it
    /// must have. Calls `serve` once the other members can send requests, and again if another service takes over.
    ///
    /// # Errors
    /// See [`BootError`].
    pub async fn prepare(
        mut self,
        mut serve: impl FnMut(&Arc<PeerService>, &Arc<Peers>),
    ) -> Result<PreparedMember, BootError<P::Error>> {
        let owner = self.files.owner();
        let is_restored = self.files.initial_data().is_some_and(|data| data.restore.is_some());
        let cluster @ FoundCluster { identity, .. } = self.identify(&mut serve).await?;
        let peers = self.peers(identity);
        let service = PeerService::new(Arc::clone(&peers), Arc::clone(&self.membership.waiting));
        let is_founder = self.check_alone(identity, &peers).await?;
        let listening = Listening { since: clock::now(), is_local: self.is_local };
        if owner.is_none() {
            // The members of a new cluster query each other, so requests must be served before the files are created.
            serve(&service, &peers);
            self.create_files(identity, &cluster.members, &peers, &service).await?;
            self.membership.waiting.end();
        }
        let cluster_version = self.files.cluster_version();
        let files = open_files(self.files, &cluster, &peers, &service).await?;
        self.exposure.check(&files, identity.member_id.0).await?;
        if owner.is_some() {
            serve(&service, &peers);
            if files.are_unused() && self.membership.is_superseded(&peers, &self.connector).await {
                return Err(BootError::Superseded);
            }
            if files.are_empty() {
                self.membership.discover_members(&self.connector, &self.options.name, &peers);
            }
            if let Some(listed) = &self.listed {
                listed.check_data(&files, &peers).await?;
            }
        }
        let is_restart = owner.is_some() || files.log.has_seen_term();
        // As in etcd, the flag has no effect on a member without data.
        if self.forces_new_cluster && !files.are_empty() {
            let keeps_revision = is_restored && owner.is_none();
            form_new_cluster(&peers, &files, self.advertised_urls.as_deref(), keeps_revision)
                .await?;
        }
        record_force_flag(&files.log, self.forces_new_cluster).await?;
        if cluster_version.level < FLOOR && !files.are_unused() {
            wait_for_upgrade(&peers, &files, &self.membership.waiting).await?;
        }
        if is_restart {
            self.membership.detect_stale_disk(&peers, &files.log, identity);
        }
        let rejoin_began = clock::now();
        rejoin(&peers, &files, &self.node_options).await?;
        // A member with the default settings is only being tried out.
        let may_have_grown = is_founder && (self.advertised_urls.is_some() || !self.is_local);
        let wait =
            alone::wait_for_calls(&files, &peers, may_have_grown, listening, &self.node_options);
        wait.await.map_err(BootError::DataLost)?;
        Ok(PreparedMember {
            identity,
            is_new: owner.is_none(),
            is_restart,
            rejoin_began,
            // A cluster without data has no incarnation until it has a leader.
            forms: self.membership.forms(identity) && cluster_version.incarnation == 0,
            membership: self.membership,
            peers,
            service,
            files,
            options: self.options,
            front_ends: self.front_ends,
            node_options: self.node_options,
            on_fatal: self.on_fatal,
        })
    }

    fn peers(&self, identity: Identity) -> Arc<Peers> {
        let connector = Arc::clone(&self.connector);
        let peers = Peers::new(self.known_level, identity, connector, Arc::clone(&self.metrics));
        let listed = self.membership.members.get(&self.membership.identity.member_id.0);
        let urls = listed.map(|node| &node.peer_urls).into_iter().chain(&self.advertised_urls);
        peers.set_configured_urls(urls.flatten().cloned().collect());
        peers
    }

    /// Checks a member that is about to form a cluster of one. Returns whether it does so without any data.
    async fn check_alone(
        &self,
        identity: Identity,
        peers: &Peers,
    ) -> Result<bool, BootError<P::Error>> {
        let forms_alone = self.files.owner().is_none() && self.membership.forms_alone(identity);
        let is_founder = forms_alone && self.files.initial_data().is_none();
        if is_founder {
            peers.set_founder();
        } else if forms_alone && let Some(listed) = &self.listed {
            listed.check_import().await?;
        }
        Ok(is_founder)
    }

    /// Determines the ids of this member and its cluster. The list of members is empty if the files have one.
    async fn identify(
        &self,
        serve: &mut impl FnMut(&Arc<PeerService>, &Arc<Peers>),
    ) -> Result<FoundCluster, BootError<P::Error>> {
        if let Some(identity) = self.files.owner() {
            return Ok(FoundCluster::new(identity, BTreeMap::new()));
        }
        // Meanwhile, the others learn that this member has no data, and a cluster that lists it can introduce itself.
        let peers = self.peers(self.membership.identity);
        let waiting = Arc::clone(&self.membership.waiting);
        serve(&PeerService::without_identity(Arc::clone(&peers), waiting), &peers);
        tokio::select! {
            biased;
            found = self.find_own_cluster() => found,
            () = self.wait_for_restore() => Err(BootError::Restored),
        }
    }

    /// Finds the cluster of a member that has no data. This is either the running cluster to which the member was
    /// added, or a new cluster.
    async fn find_own_cluster(&self) -> Result<FoundCluster, BootError<P::Error>> {
        let connector = &*self.connector;
        let name = &self.options.name;
        let listed = self.membership.peer_urls_by_name();
        let InitialMembership { identity, members, joins, .. } = &self.membership;
        let election_timeout = self.options.election_timeout;
        let initial = FoundCluster::new(*identity, members.clone());
        let has_import = self.files.initial_data().is_some();
        if *joins || (self.repairs_itself && !has_import) {
            let repair = SelfRepair {
                connector: Arc::clone(&self.connector),
                known_level: self.known_level,
                name: name.clone(),
                listed,
            };
            let repairs = self.repairs_itself && !has_import;
            let running = tokio::select! {
                biased;
                found = Box::pin(repair.join(|| self.may_form())), if repairs => found,
                found = find_cluster(connector, name, &repair.listed, election_timeout), if !repairs => Some(found?),
                () = Box::pin(repair.wait_for_restored(&initial)) => None,
            };
            return Ok(running.unwrap_or(initial));
        }
        if has_import {
            return Ok(initial);
        }
        Ok(find_added(connector, name, &listed, *identity).await.unwrap_or(initial))
    }

    /// Whether this member may help to form a cluster without data.
    fn may_form(&self) -> bool {
        let needs_permission = self.repairs_itself || self.files.has_unfinished_restore();
        // A restore that has begun since the request withdraws its permission, as it deletes the file of the other.
        let is_requested =
            self.membership.waiting.may_form() && !self.files.has_unfinished_restore();
        !self.membership.joins
            && (!needs_permission || is_requested || self.files.may_form_cluster())
    }

    /// Whether a restore has failed here, and the operator has not given it up.
    fn awaits_restore(&self) -> bool {
        self.files.has_unfinished_restore() && !self.files.may_form_cluster()
    }

    /// Completes once a backup has been restored into the directory of this waiting member.
    async fn wait_for_restore(&self) {
        let mut log_at = clock::now();
        while !self.files.has_new_restore() {
            if clock::now() >= log_at && self.awaits_restore() {
                log_at = clock::now() + limits::JOIN_LOG_INTERVAL;
                tracing::warn!("{UNFINISHED_RESTORE}");
            }
            tokio::time::sleep(limits::JOIN_RETRY).await;
        }
    }

    /// Asks the other `members` how this member starts; see [`bootstrap_plan`]. In a running cluster, members that are
    /// added in the meantime are asked too, because they may have replaced all of `members`.
    async fn plan(
        &self,
        identity: Identity,
        mut members: BTreeMap<u64, MemberNode>,
        peers: &Peers,
        service: &PeerService,
    ) -> Option<BootstrapPlan> {
        let joins = self.membership.joins || identity != self.membership.identity;
        let base = self.files.initial_data();
        let waiting = &self.membership.waiting;
        loop {
            let needs_base = base.is_none() && !self.may_form();
            service.bootstrap_status().set_awaits_restore(needs_base && self.awaits_restore());
            let data = InitialData { base, is_forced: self.forces_new_cluster, needs_base };
            // The operator may give up a restore and run `member init` instead, and an attempt to do that may end.
            let permission_changed = async {
                while self.may_form() != needs_base {
                    tokio::time::sleep(limits::JOIN_RETRY).await;
                }
            };
            peers.update(members.iter().map(|(id, node)| (*id, node.peer_urls.as_slice())));
            let others: Vec<u64> =
                members.keys().copied().filter(|id| *id != identity.member_id.0).collect();
            let current = tokio::select! {
                biased;
                plan = bootstrap_plan(peers, service.bootstrap_status(), data, &others, waiting) => return plan,
                current = self.wait_for_new_members(&members), if joins => current,
                () = permission_changed, if base.is_none() && !joins => continue,
            };
            members.extend(current);
        }
    }

    /// Returns the members of the running cluster once one of them is not in `known`.
    async fn wait_for_new_members(
        &self,
        known: &BTreeMap<u64, MemberNode>,
    ) -> BTreeMap<u64, MemberNode> {
        let listed = self.membership.peer_urls_by_name();
        loop {
            tokio::time::sleep(limits::JOIN_REFRESH_INTERVAL).await;
            let current = find_members(&*self.connector, &self.options.name, &listed).await;
            if current.keys().any(|id| !known.contains_key(id)) {
                return current;
            }
        }
    }

    /// Completes once a running cluster has added this member, which has the flags for a new cluster.
    async fn wait_until_added(&self) {
        let listed = self.membership.peer_urls_by_name();
        let name = &self.options.name;
        loop {
            tokio::time::sleep(self.options.election_timeout).await;
            if find_added(&*self.connector, name, &listed, self.membership.identity).await.is_some()
            {
                return;
            }
        }
    }

    /// Creates the files of a member that has no files yet. Fails if the member has run before. Also fails if the
    /// member has data to import, but its cluster is already running with other data. A new cluster starts with the
    /// newest data that any of its members has imported.
    async fn create_files(
        &mut self,
        identity: Identity,
        members: &BTreeMap<u64, MemberNode>,
        peers: &Peers,
        service: &PeerService,
    ) -> Result<(), BootError<P::Error>> {
        let own = self.files.initial_data();
        let may_be_added =
            own.is_none() && !self.membership.joins && identity == self.membership.identity;
        let plan = tokio::select! {
            biased;
            () = self.wait_for_restore() => return Err(BootError::Restored),
            plan = self.plan(identity, members.clone(), peers, service) => plan,
            () = Box::pin(self.wait_until_added()), if may_be_added => return Err(BootError::Added),
        };
        // The permission is used up even if the member turns out not to be new.
        self.files.forbid_forming().map_err(BootError::Files)?;
        if plan.is_none() && own.is_some_and(|own| own.restore.is_some()) {
            let path = self.files.set_restore_aside().map_err(BootError::Files)?;
            return Err(BootError::RestoreSetAside(path));
        }
        let plan = plan.ok_or(match own {
            Some(_) => BootError::StillRuns(identity.member_id),
            None if peers.removed_members().is_removed() => BootError::Removed,
            None => BootError::DataLost(identity.member_id),
        })?;
        let chosen = plan.base;
        let incarnation = chosen.map_or(0, |chosen| chosen.id);
        if let Some((own, chosen)) = own.zip(chosen).filter(|(own, chosen)| own.has_data_of(chosen))
        {
            tracing::info!(
                term = own.term,
                index = own.index,
                incarnation = format!("{incarnation:x}"),
                "the cluster starts with the data of this member"
            );
            self.files.import_data(identity, members, chosen).await.map_err(BootError::Files)?;
        } else {
            if own.is_some() {
                tracing::warn!(
                    "the cluster starts with the data of another member; the data of this member is not used"
                );
            }
            // The leader will send the other member's data as a snapshot.
            let level = if chosen.is_some() { IMPORT_LEVEL_MIN } else { plan.level };
            let cluster_version = ClusterVersion { level, incarnation };
            self.files.claim(identity, cluster_version).map_err(BootError::Files)?;
        }
        Ok(())
    }
}

/// Waits until a majority can raise the feature level of `files` to one at which this member serves.
async fn wait_for_upgrade<E: std::error::Error + 'static>(
    peers: &Peers,
    files: &OpenedFiles,
    waiting: &Waiting,
) -> Result<(), BootError<E>> {
    let members = newest_membership(&files.log, &files.state)?;
    tokio::select! {
        biased;
        () = peers.removed_members().wait_removed() => Err(BootError::Removed),
        () = wait_for_upgraded_majority(peers, &members, waiting) => Ok(()),
    }
}

/// Learns from the other members which entries this member must have, or that it was removed.
async fn rejoin<E: std::error::Error + 'static>(
    peers: &Peers,
    files: &OpenedFiles,
    options: &NodeOptions,
) -> Result<(), BootError<E>> {
    // A copy may have reported the removal. If it is real, the others report it again.
    if options.serves_diverged {
        files.log.set_removed(false).await;
    }
    let timeout = REJOIN_ELECTION_TIMEOUTS * options.election_timeout;
    tokio::select! {
        biased;
        () = peers.removed_members().wait_removed() => {}
        checked = rejoin_check(peers, &files.log, &files.state, timeout) => {
            checked.map_err(if files.log.is_stale() { BootError::Stale } else { BootError::Raft })?;
        }
    }
    if peers.removed_members().is_removed() {
        files.log.set_removed(true).await;
        return Err(BootError::Removed);
    }
    Ok(())
}

/// Opens the files of this member of `cluster`, and makes their contents known to `peers` and `service`.
async fn open_files<P: MemberFiles>(
    files: P,
    cluster: &FoundCluster,
    peers: &Peers,
    service: &PeerService,
) -> Result<OpenedFiles, BootError<P::Error>> {
    publish_version(files.cluster_version(), peers, service);
    let files = files.open(cluster.identity).map_err(BootError::Files)?;
    cluster.record_learner(&files.log).await?;
    complete_forced_cluster(&files.log, &files.state).await?;
    peers.removed_members().update(&files.state);
    peers.copied_disk().set_log(&files.log);
    service.set_log(files.log.clone());
    Ok(files)
}

/// Publishes the cluster incarnation recorded in the files to the other members. If the files record no incarnation,
/// reports that this member has no initial data.
fn publish_version(cluster_version: ClusterVersion, peers: &Peers, service: &PeerService) {
    if cluster_version.incarnation == 0 {
        service.bootstrap_status().set_empty();
    } else {
        peers.version().set_cluster_version(cluster_version);
        service.bootstrap_status().set_adopted(cluster_version.incarnation);
    }
}

/// Forms a new cluster of this member alone. Refused if the other members still have a majority.
async fn form_new_cluster(
    peers: &Peers,
    files: &OpenedFiles,
    peer_urls: Option<&[String]>,
    keeps_revision: bool,
) -> Result<(), ForceNewClusterError> {
    let OpenedFiles { log, state, state_dir } = files;
    check_others_stopped(peers, log, state).await?;
    force_new_cluster(log, state, peers.member_id(), peer_urls, keeps_revision).await?;
    // The operator has chosen this member's data, and the members from which it differed are removed.
    Ok(state_dir.set_diverged(false)?)
}
