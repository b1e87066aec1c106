//! `member`: lists and changes the members of the cluster.
//!
//! All subcommands except `init`, `replace` and `check-rollout` also exist in etcdctl, and print the same messages.
//! `replace` prints the settings of the new member, and waits until that member is a voter.

use std::ffi::OsString;
use std::io::Write;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::raw::Address;
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberRemoveRequest, MemberUpdateRequest, ResponseHeader,
};
use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_proto::quorate::operate::{AddReplicaRequest, ReplaceRequest};

use super::upgrade_check::{self, UpgradeCheckArgs};
use crate::client::{Client, Repeat};
use crate::commands::data::machine;
use crate::commands::keys::kv::is_serializable;
use crate::commands::{client_and_format, printer, reader_and_format};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::go;
use crate::print::{Format, MemberChange, Output};

/// Interval at which `replace` checks the new member.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// `member` and its subcommand.
#[derive(Args, Clone, Debug)]
pub(crate) struct MemberArgs {
    #[command(subcommand)]
    verb: MemberVerb,
}

/// Subcommands of `member`.
#[derive(Clone, Debug, Subcommand)]
enum MemberVerb {
    /// List all members with their URLs
    List {
        /// l for a linearizable list, s for the list of one member
        #[arg(long, default_value = "l")]
        consistency: String,
        /// Ignored, as in etcdctl
        #[arg(hide = true)]
        arguments: Vec<OsString>,
    },
    /// Add a member, and print its settings
    Add {
        /// URLs at which other members reach it, separated by commas
        #[arg(long, default_value = "")]
        peer_urls: String,
        /// Add it as a learner, which does not vote until it is promoted
        #[arg(long)]
        learner: bool,
        /// Add it as a read replica, which serves all requests but never votes
        #[arg(long, conflicts_with = "learner")]
        replica: bool,
        /// Name of the member
        #[arg(value_name = "NAME")]
        arguments: Vec<String>,
    },
    /// Remove a member by its hexadecimal ID; it stops by itself
    Remove {
        /// Hexadecimal ID
        #[arg(value_name = "MEMBER_ID")]
        arguments: Vec<String>,
    },
    /// Change the peer URLs of a member
    Update {
        /// URLs at which other members reach it, separated by commas
        #[arg(long, default_value = "")]
        peer_urls: String,
        /// Hexadecimal ID
        #[arg(value_name = "MEMBER_ID")]
        arguments: Vec<String>,
    },
    /// Promote a learner to a voter
    Promote {
        /// Hexadecimal ID
        #[arg(value_name = "MEMBER_ID")]
        arguments: Vec<String>,
    },
    /// Check that restarting the members one by one would keep the majority
    // The alias keeps the meaning that an abbreviation had before `continue-alone` existed.
    #[command(alias = "c")]
    CheckRollout(UpgradeCheckArgs),
    /// Replace a member with a new one, and wait until the new one is a voter
    Replace {
        /// URLs at which other members reach the new one, separated by commas
        #[arg(long, default_value = "")]
        peer_urls: String,
        /// Name of the new member; by default that of the old one
        #[arg(long)]
        name: Option<String>,
        /// Exit without waiting
        #[arg(long)]
        no_wait: bool,
        /// Hexadecimal ID
        #[arg(value_name = "MEMBER_ID")]
        arguments: Vec<String>,
    },
    /// Allow a member to form a new cluster, with --quorate-self-repair or after a failed restore; run it on each machine
    Init {
        /// Data directory of the member, which has been started
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
    },
    /// Set the data of this machine's stopped member aside, and put a prepared restore in its place
    Reset(machine::reset::ResetArgs),
    /// Keep a copy of the data of this machine's stopped member, and let its next start form a cluster of one
    ContinueAlone(machine::settings::MachineArgs),
}

/// Runs `member`.
pub(crate) async fn run(
    args: &MemberArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (format, change) = match &args.verb {
        MemberVerb::List { consistency, .. } => {
            let linearizable = !is_serializable(consistency)?;
            let (client, format) = reader_and_format(flags, !linearizable)?;
            let response = list(&client, linearizable).await?;
            return printer(format, flags, out).print(&Output::MemberList(&response));
        }
        MemberVerb::Init { data_dir } => {
            return super::init::run(data_dir, flags.command_timeout, out).await;
        }
        MemberVerb::Replace { peer_urls, name, no_wait, arguments } => {
            let id = id(arguments)?;
            let peer_urls = urls(peer_urls)?;
            let new = NewMember { peer_urls, name: name.clone() };
            return replace(id, new, !no_wait, flags, out).await;
        }
        MemberVerb::CheckRollout(args) => return upgrade_check::run(args, flags, out).await,
        MemberVerb::Add { peer_urls, learner, replica, arguments } => {
            let [name] = &arguments[..] else {
                let text = if arguments.is_empty() {
                    "member name not provided"
                } else {
                    "too many arguments"
                };
                return Err(Error::BadArgs(text.to_owned()));
            };
            let role = match (learner, replica) {
                (_, true) => Role::Replica,
                (true, _) => Role::Learner,
                _ => Role::Voter,
            };
            add(name, urls(peer_urls)?, role, flags).await?
        }
        MemberVerb::Remove { arguments } => {
            let request = MemberRemoveRequest { id: id(arguments)? };
            let (client, format) = client_and_format(flags)?;
            let call = client.call(Repeat::Never, &request, |session, request| async move {
                ClusterClient::new(session.channel).member_remove(request).await
            });
            let response = call.await?;
            (format, changed("removed from", request.id, response.header, response.members))
        }
        MemberVerb::Update { peer_urls, arguments } => {
            let request = MemberUpdateRequest { id: id(arguments)?, peer_ur_ls: urls(peer_urls)? };
            let (client, format) = client_and_format(flags)?;
            let call = client.call(Repeat::Never, &request, |session, request| async move {
                ClusterClient::new(session.channel).member_update(request).await
            });
            let response = call.await?;
            (format, changed("updated in", request.id, response.header, response.members))
        }
        MemberVerb::Promote { arguments } => {
            let request = MemberPromoteRequest { id: id(arguments)? };
            let (client, format) = client_and_format(flags)?;
            let call = client.call(Repeat::Never, &request, |session, request| async move {
                ClusterClient::new(session.channel).member_promote(request).await
            });
            let response = call.await?;
            (format, changed("promoted in", request.id, response.header, response.members))
        }
        MemberVerb::Reset(args) => return machine::reset::run(args, flags, out),
        MemberVerb::ContinueAlone(args) => return machine::continue_alone::run(args, flags, out),
    };
    printer(format, flags, out).print(&Output::MemberChange(&change))
}

fn changed(
    what: &'static str,
    id: u64,
    header: Option<ResponseHeader>,
    members: Vec<Member>,
) -> MemberChange {
    MemberChange { what, id, header, added: None, members }
}

fn id(arguments: &[String]) -> Result<u64, Error> {
    let [id] = arguments else {
        return Err(Error::BadArgs("member ID is not provided".to_owned()));
    };
    go::parse_uint(id, 16).map_err(|error| {
        Error::BadArgs(format!("bad member ID arg ({error}), expecting ID in Hex"))
    })
}

fn urls(list: &str) -> Result<Vec<String>, Error> {
    if list.is_empty() {
        return Err(Error::BadArgs("member peer urls not provided".to_owned()));
    }
    Ok(list.split(',').map(str::to_owned).collect())
}

/// The role in which a member is added.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Voter,
    Learner,
    Replica,
}

async fn add(
    name: &str,
    peer_ur_ls: Vec<String>,
    role: Role,
    flags: &GlobalFlags,
) -> Result<(Format, MemberChange), Error> {
    let (client, format) = client_and_format(flags)?;
    let response = if role == Role::Replica {
        let request = AddReplicaRequest { peer_urls: peer_ur_ls };
        let call = client.call(Repeat::Never, &request, |session, request| async move {
            OperateClient::new(session.channel).add_replica(request).await
        });
        call.await?
    } else {
        let request = MemberAddRequest { peer_ur_ls, is_learner: role == Role::Learner };
        let call = client.call(Repeat::Never, &request, |session, request| async move {
            ClusterClient::new(session.channel).member_add(request).await
        });
        call.await?
    };
    let member = response.member.unwrap_or_default();
    warn_of_local_urls(&response.members, &member);
    let what = match role {
        Role::Voter => "added to",
        Role::Learner => "added as learner to",
        Role::Replica => "added as read replica to",
    };
    let id = member.id;
    let header = response.header;
    let members = response.members;
    let added = Some((name.to_owned(), member));
    Ok((format, MemberChange { what, id, header, added, members }))
}

/// Warns of members that the `new` member cannot reach, because they advertise only loopback addresses.
fn warn_of_local_urls(members: &[Member], new: &Member) {
    for Member { id, name, peer_ur_ls, .. } in only_local(members, new) {
        eprintln!(
            "Warning: {name} advertises {}, where no other machine reaches it. Before the new member starts, run \
             `quoratectl member update {id:x} --peer-urls=URL`, and use that URL in ETCD_INITIAL_CLUSTER, too",
            peer_ur_ls.join(",")
        );
    }
}

/// The members that advertise only loopback addresses. The result is empty if `new` also advertises only loopback
/// addresses, because all members may then be on one machine.
fn only_local<'a>(members: &'a [Member], new: &Member) -> Vec<&'a Member> {
    let is_loopback = |host: &str| {
        host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
    };
    let is_local =
        |url: &String| Address::parse(url).is_ok_and(|address| is_loopback(&address.name));
    let is_only_local = |member: &&Member| member.peer_ur_ls.iter().all(is_local);
    if is_only_local(&new) { Vec::new() } else { members.iter().filter(is_only_local).collect() }
}

/// The replacement for a member.
struct NewMember {
    peer_urls: Vec<String>,
    /// `None` to reuse the name of the old member.
    name: Option<String>,
}

/// Replaces a member. A single membership change removes the old member and makes the new member a voter.
async fn replace(
    old: u64,
    new: NewMember,
    waits: bool,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (client, format) = client_and_format(flags)?;
    let before = list(&client, true).await?.members;
    let name = new.name.or_else(|| before.iter().find(|it| it.id == old).map(|it| it.name.clone()));
    let request = ReplaceRequest { id: old, peer_urls: new.peer_urls };
    let call = client.call(Repeat::Never, &request, |session, request| async move {
        OperateClient::new(session.channel).replace(request).await
    });
    let response = call.await?;
    let member = response.member.unwrap_or_default();
    let id = member.id;
    let header = response.header;
    let members = response.members;
    // Omit the old member from the settings that are printed for the new member.
    let members: Vec<Member> = members.into_iter().filter(|member| member.id != old).collect();
    warn_of_local_urls(&members, &member);
    let added = Some((name.unwrap_or_default(), member));
    let change = MemberChange { what: "added to", id, header, added, members };
    printer(format, flags, out).print(&Output::MemberChange(&change))?;
    out.flush()?;
    if !waits {
        return Ok(());
    }
    let mut printed = "";
    loop {
        // Failures are ignored, because members may be unreachable for a moment.
        let members = list(&client, true).await.map(|list| list.members).unwrap_or_default();
        let new = members.iter().find(|member| member.id == id);
        let state = match new {
            None if members.is_empty() => printed,
            None => {
                let text = format!("member {id:x} was removed before it replaced member {old:x}");
                return Err(Error::General(text));
            }
            Some(_) if members.iter().all(|member| member.id != old) => {
                writeln!(out, "\nMember {id:x} votes, and member {old:x} has left")?;
                return Ok(());
            }
            Some(new) if new.name.is_empty() => "waiting until the new member starts",
            Some(_) => "the new member runs and catches up",
        };
        if state != printed {
            eprintln!("{state}");
            printed = state;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Reads the list of members. If `linearizable` is set, the read needs a leader.
pub(crate) async fn list(client: &Client, linearizable: bool) -> Result<MemberListResponse, Error> {
    let request = MemberListRequest { linearizable };
    client
        .call(Repeat::Safe, &request, |session, request| async move {
            ClusterClient::new(session.channel).member_list(request).await
        })
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_that_others_cannot_reach_are_found() {
        let member = |urls: &[&str]| Member {
            peer_ur_ls: urls.iter().map(ToString::to_string).collect(),
            ..Member::default()
        };
        let local = member(&["http://localhost:2380", "http://127.0.0.1:2380", "https://[::1]:1"]);
        let remote = member(&["http://localhost:2380", "http://10.0.0.1:2380"]);
        let members = [local.clone(), remote.clone()];
        assert_eq!(only_local(&members, &remote), [&local]);
        assert!(only_local(&members, &local).is_empty(), "all may be on one machine");
    }
}
