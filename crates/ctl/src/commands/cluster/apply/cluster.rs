//! The cluster as `member apply` reaches it: through the endpoints, the listed hosts, and the URLs of its members. Any of
//! them can leave or join while the command runs.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_proto::quorate::operate::guarded_change_request::Change;
use quorate_proto::quorate::operate::membership_client::MembershipClient;
use quorate_proto::quorate::operate::{
    GuardedChangeRequest, IntroduceRequest, RosterMember, RosterRequest, RosterResponse,
};
use tonic::Code;
use tonic::transport::Channel;

use super::plan::{Host, Obstacle, Responder};
use crate::commands::cluster::contact::{Contact, Found, endpoint_of};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::keys::past::is_unsupported;

/// Longer than a member tries to make a change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// The cluster id and the incarnation, which together identify a cluster.
type Formation = (u64, u64);

fn formation(roster: &RosterResponse) -> Formation {
    (roster.header.map_or(0, |header| header.cluster_id), roster.incarnation)
}

/// What the cluster and the listed hosts have reported.
pub(super) struct Survey {
    /// As the leader sees them.
    pub(super) members: Vec<RosterMember>,
    pub(super) hosts: Vec<Host>,
}

pub(super) struct Cluster {
    flags: GlobalFlags,
    hosts: Vec<String>,
    /// Begins with one for each of `hosts`.
    contacts: Vec<Contact>,
    /// Set by the first survey that succeeds.
    formation: Option<Formation>,
    /// The index of the contact that has last responded as the leader.
    leader: usize,
}

async fn roster(contact: &Contact) -> Result<RosterResponse, Error> {
    let send = async |mut client: MembershipClient<Channel>, request| client.roster(request).await;
    contact.call(contact.patience, RosterRequest {}, send).await
}

impl Cluster {
    /// `flags` must have the password, if one is needed.
    pub(super) fn new(hosts: Vec<String>, flags: GlobalFlags) -> Result<Cluster, Error> {
        let listed = hosts.iter().map(|host| endpoint_of(host, &flags));
        let endpoints = Vec::from_iter(listed.chain(flags.endpoints.iter().cloned()));
        let mut cluster =
            Cluster { flags, hosts, contacts: Vec::new(), formation: None, leader: 0 };
        endpoints.iter().try_for_each(|endpoint| cluster.add_contact(endpoint))?;
        Ok(cluster)
    }

    fn add_contact(&mut self, endpoint: &str) -> Result<(), Error> {
        let address = |endpoint: &str| endpoint.rsplit("://").next().map(str::to_owned);
        if self.contacts.iter().all(|contact| address(&contact.endpoint) != address(endpoint)) {
            self.contacts.push(Contact::new(endpoint, &self.flags)?);
        }
        Ok(())
    }

    /// Adds the client URLs of `members`, because one of them leads.
    fn learn(&mut self, members: &[RosterMember]) {
        for url in members.iter().filter_map(|member| member.client_urls.first()) {
            // A URL that is of no use here is no reason to stop.
            self.add_contact(url).ok();
        }
    }

    /// Asks all contacts. Fails unless those that run belong to one cluster, which has a leader.
    pub(super) async fn survey(&mut self) -> Result<Survey, Obstacle> {
        let ask = async |contact: &Contact| join(contact.describe(), roster(contact)).await;
        let answers = join_all(self.contacts.iter().map(ask)).await;
        let rosters = || {
            answers
                .iter()
                .enumerate()
                .filter_map(|(index, (_, roster))| Some((index, roster.as_ref().ok()?)))
        };
        // A member's advertised URL, such as `localhost`, may lead to an unrelated cluster from here.
        let mut given_rosters = rosters().filter(|(index, _)| self.is_given(*index));
        let Some((first, model)) = given_rosters.next() else {
            return Err(self.explain_failure(&answers));
        };
        if let Some((other, _)) =
            given_rosters.find(|(_, roster)| formation(roster) != formation(model))
        {
            return Err(Obstacle::Lasting(format!(
                "{} and {} belong to different clusters. On a machine whose data is not needed, stop Quorate, run \
                 `quoratectl member reset`, and start it again",
                self.contacts[first].endpoint, self.contacts[other].endpoint
            )));
        }
        self.formation = Some(formation(model));
        self.learn(&model.members);
        let Some(members) = self.members().await else {
            return Err(Obstacle::Temporary("no member responds as the leader".to_owned()));
        };
        let host = |(name, (found, roster)): (&String, &(Found, Result<RosterResponse, Error>))| {
            let responder = roster.as_ref().ok().map(|roster| Responder {
                id: roster.header.map_or(0, |header| header.member_id),
                peer_urls: roster.configured_peer_urls.clone(),
            });
            Host { name: name.clone(), found: found.clone(), responder }
        };
        Ok(Survey { members, hosts: self.hosts.iter().zip(&answers).map(host).collect() })
    }

    fn is_given(&self, index: usize) -> bool {
        index < self.hosts.len() || self.flags.endpoints.contains(&self.contacts[index].endpoint)
    }

    /// Why no contact has listed the members.
    fn explain_failure(&self, answers: &[(Found, Result<RosterResponse, Error>)]) -> Obstacle {
        let mut causes = BTreeSet::new();
        for (contact, answer) in self.contacts.iter().zip(answers) {
            let endpoint = &contact.endpoint;
            causes.insert(match answer {
                (_, Err(error)) if is_unsupported(error) => {
                    return Obstacle::Lasting(format!(
                        "{endpoint} runs etcd; use `member add` and `member remove`"
                    ));
                }
                (Found::Running, Err(error)) => format!("{endpoint}: {error}"),
                (Found::Silent(reason), _) => format!("{endpoint} does not respond: {reason}"),
                (Found::Waiting(waiting), _) => format!("{endpoint}: {}", waiting.reason),
                (Found::Running, Ok(_)) => continue,
            });
        }
        Obstacle::Temporary(format!(
            "no running cluster has listed its members:\n  {}",
            Vec::from_iter(causes).join("\n  ")
        ))
    }

    /// The members as the leader sees them; `None` if no contact responds as the leader.
    pub(super) async fn members(&mut self) -> Option<Vec<RosterMember>> {
        let is_current =
            |roster: &RosterResponse| roster.is_leader && Some(formation(roster)) == self.formation;
        let mut found = roster(&self.contacts[self.leader])
            .await
            .ok()
            .filter(is_current)
            .map(|it| (self.leader, it));
        if found.is_none() {
            let ask = async |(index, contact): (usize, &Contact)| (index, roster(contact).await);
            let mut answers =
                FuturesUnordered::from_iter(self.contacts.iter().enumerate().map(ask));
            while found.is_none()
                && let Some((index, roster)) = answers.next().await
            {
                found = roster.ok().filter(is_current).map(|roster| (index, roster));
            }
        }
        let (leader, roster) = found?;
        self.leader = leader;
        self.learn(&roster.members);
        Some(roster.members)
    }

    /// Asks the leader for `change`, provided that the members are still `expected`.
    pub(super) async fn change(
        &self,
        change: Change,
        expected: &[RosterMember],
    ) -> Result<(), Error> {
        let expected_members = expected.iter().map(|member| member.id).collect();
        let request = GuardedChangeRequest { expected_members, change: Some(change) };
        let send =
            async |mut client: MembershipClient<Channel>, request| client.change(request).await;
        self.contacts[self.leader].call(CHANGE_TIMEOUT, request, send).await.map(drop)
    }

    /// The listed hosts.
    pub(super) fn hosts(&self) -> &[String] {
        &self.hosts
    }

    /// If `host` waits, tells it where `members` are, and returns why it waits. Its own list may have none of them, as
    /// when all machines are replaced.
    ///
    /// # Errors
    /// If it refuses that, and would not find them otherwise.
    pub(super) async fn introduce(
        &self,
        host: &str,
        members: &[RosterMember],
    ) -> Result<Option<String>, Error> {
        let index =
            self.hosts.iter().position(|it| it == host).expect("steps are about listed hosts");
        let contact = &self.contacts[index];
        let Found::Waiting(waiting) = contact.describe().await else { return Ok(None) };
        let present = || members.iter().filter(|member| member.is_present);
        let request =
            IntroduceRequest { peer_urls: present().flat_map(|it| it.peer_urls.clone()).collect() };
        let send =
            async |mut client: MembershipClient<Channel>, request| client.introduce(request).await;
        let lists_member = present()
            .any(|member| waiting.members.iter().any(|it| it.peer_ur_ls == member.peer_urls));
        match contact.call_waiting(contact.patience, request, send).await {
            Err(Error::Rpc(status)) if status.code() == Code::PermissionDenied && !lists_member => {
                Err(Error::Hinted {
                    text: format!(
                        "{host} lists no running member, and takes their URLs only with the certificate of root"
                    ),
                    hint:
                        "Use that certificate, or add a current member to the list of that machine."
                            .to_owned(),
                })
            }
            // After any other failure, the next call tries again.
            Err(_) if !lists_member => Ok(None),
            _ => Ok(Some(waiting.reason)),
        }
    }
}
