//! `member`: lists and changes the members of the cluster.
//!
//! `list`, `add`, `remove`, `update` and `promote` also exist in etcdctl, and print the same messages.
//! `replace` prints the settings of the new member, and waits until that member is a voter.

use std::ffi::OsString;
use std::io::Write;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::raw::Address;
use quorate_dial::hosts;
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberRemoveRequest, MemberUpdateRequest, ResponseHeader, StatusRequest, StatusResponse,
};
use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_proto::quorate::operate::{AddReplicaRequest, ReplaceRequest};

use super::apply::{self, ApplyArgs};
use super::contact::host_of;
use super::continue_alone;
use super::upgrade_check::{self, UpgradeCheckArgs};
use crate::client::{Client, Repeat, client_and_format, reader_and_format};
use crate::commands::keys::kv::is_serializable;
use crate::commands::printer;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::go;
use crate::print::{Format, MemberChange, Output};
use crate::restore::machine;

/// Interval at which `replace` checks the new member.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A hexadecimal number with this many digits is an id, and not a name. Docker names hosts with twelve.
const ID_DIGITS_MIN: usize = 13;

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
    #[command(alias = "a")]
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
    /// Make the voters equal to a list of hosts: replace, add and remove members, and wait until that is done
    Apply(ApplyArgs),
    /// Remove a member; it stops by itself
    Remove {
        /// Hexadecimal ID, or name
        #[arg(value_name = "MEMBER_ID")]
        arguments: Vec<String>,
    },
    /// Change the peer URLs of a member
    Update {
        /// URLs at which other members reach it, separated by commas
        #[arg(long, default_value = "")]
        peer_urls: String,
        /// Hexadecimal ID, or name
        #[arg(value_name = "MEMBER_ID")]
        arguments: Vec<String>,
    },
    /// Promote a learner to a voter
    Promote {
        /// Hexadecimal ID, or name
        #[arg(value_name = "MEMBER_ID")]
        arguments: Vec<String>,
    },
    /// Check that restarting the members one by one would keep the majority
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
        /// Hexadecimal ID, or name
        #[arg(value_name = "MEMBER_ID")]
        arguments: Vec<String>,
    },
    /// Form a new, empty cluster of the waiting members. Do not automate this, or an empty cluster could replace a lost one
    ///
    /// All endpoints and all hosts in their list must respond, and none may have data. With --client-cert-auth, it needs
    /// the certificate of root. A running cluster is left as it is.
    Init {
        /// Instead, only permit the started member with this data directory to form one; run that on each machine
        #[arg(long, value_name = "DIR")]
        data_dir: Option<PathBuf>,
    },
    /// Set the data of this machine's stopped member aside, and put a prepared restore in its place
    Reset(machine::reset::ResetArgs),
    /// Make a running member a cluster of one after the majority was lost for good. Writes that it lacks are lost
    ///
    /// The member keeps a copy of its data, removes the others, skips ahead to unused revisions, and restarts. It refuses
    /// while a member has a leader, or another one has newer entries. With logins or client certificates, this needs root.
    ContinueAlone(continue_alone::ContinueAloneArgs),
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
            return Box::pin(super::init::run(data_dir.as_deref(), flags, out)).await;
        }
        MemberVerb::Apply(args) => return Box::pin(apply::run(args, flags, out)).await,
        MemberVerb::Replace { peer_urls, name, no_wait, arguments } => {
            let old = argument(arguments)?;
            let new = NewMember { peer_urls: urls(peer_urls)?, name: name.clone() };
            return replace(old, new, !no_wait, flags, out).await;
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
        MemberVerb::Remove { arguments } => remove(argument(arguments)?, flags).await?,
        MemberVerb::Update { peer_urls, arguments } => {
            update(argument(arguments)?, peer_urls, flags).await?
        }
        MemberVerb::Reset(args) => return machine::reset::run(args, flags, out),
        MemberVerb::ContinueAlone(args) => {
            return Box::pin(continue_alone::run(args, flags, out)).await;
        }
        MemberVerb::Promote { arguments } => promote(argument(arguments)?, flags).await?,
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

async fn remove(member: &str, flags: &GlobalFlags) -> Result<(Format, MemberChange), Error> {
    let (client, format) = client_and_format(flags)?;
    let request = MemberRemoveRequest { id: id(&client, member).await? };
    let call = client.call(Repeat::Never, &request, |session, request| async move {
        ClusterClient::new(session.channel).member_remove(request).await
    });
    let response = call.await?;
    Ok((format, changed("removed from", request.id, response.header, response.members)))
}

async fn update(
    member: &str,
    peer_urls: &str,
    flags: &GlobalFlags,
) -> Result<(Format, MemberChange), Error> {
    let (client, format) = client_and_format(flags)?;
    let request =
        MemberUpdateRequest { id: id(&client, member).await?, peer_ur_ls: urls(peer_urls)? };
    let call = client.call(Repeat::Never, &request, |session, request| async move {
        ClusterClient::new(session.channel).member_update(request).await
    });
    let response = call.await?;
    Ok((format, changed("updated in", request.id, response.header, response.members)))
}

async fn promote(member: &str, flags: &GlobalFlags) -> Result<(Format, MemberChange), Error> {
    let (client, format) = client_and_format(flags)?;
    let request = MemberPromoteRequest { id: id(&client, member).await? };
    let call = client.call(Repeat::Never, &request, |session, request| async move {
        ClusterClient::new(session.channel).member_promote(request).await
    });
    let response = call.await?;
    Ok((format, changed("promoted in", request.id, response.header, response.members)))
}

/// The argument that names a member.
fn argument(arguments: &[String]) -> Result<&str, Error> {
    match arguments {
        [member] => Ok(member),
        _ => Err(Error::BadArgs("member ID is not provided".to_owned())),
    }
}

/// The id of the member that `text` stands for. Some names, such as `db1`, are also hexadecimal numbers.
async fn id(client: &Client, text: &str) -> Result<u64, Error> {
    let number = go::parse_uint(text, 16).map_err(|error| {
        Error::BadArgs(format!("bad member ID arg ({error}), expecting ID in Hex"))
    });
    if number.is_ok() && text.len() >= ID_DIGITS_MIN {
        return number;
    }
    let members = match list(client, true).await {
        Ok(list) => list.members,
        Err(error) => return number.map_err(|_| error),
    };
    if members.iter().any(|member| number.as_ref().is_ok_and(|id| *id == member.id)) {
        return number;
    }
    let equal = Vec::from_iter(members.iter().filter(|member| member.name == text));
    // A member that has not started has no name yet.
    let is_alike = |member: &&Member| {
        let at = member.peer_ur_ls.iter().map(|url| host_of(url));
        at.chain([member.name.clone()]).any(|name| hosts::is_same(&name, text))
    };
    let named = if equal.is_empty() { members.iter().filter(is_alike).collect() } else { equal };
    match named[..] {
        [] => number,
        [member] => Ok(member.id),
        _ => Err(Error::BadArgs(format!(
            "several members are named {text}; pass an ID of `member list`"
        ))),
    }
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
    old: &str,
    new: NewMember,
    waits: bool,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (client, format) = client_and_format(flags)?;
    let old = id(&client, old).await?;
    let before = list(&client, true).await?.members.into_iter().find(|it| it.id == old);
    if let Some(before) = before.as_ref().filter(|it| it.peer_ur_ls == new.peer_urls) {
        check_stopped(&client, before, flags).await?;
    }
    let name = new.name.or(before.map(|it| it.name));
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
                let text = format!("Member {id:x} votes, and member {old:x} has left");
                match format {
                    Format::Json | Format::Protobuf => eprintln!("{text}"),
                    _ => writeln!(out, "\n{text}")?,
                }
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

/// Refuses to replace `member` at its own URLs while it serves without a problem. Its replacement could never start.
async fn check_stopped(client: &Client, member: &Member, flags: &GlobalFlags) -> Result<(), Error> {
    let endpoints = member.client_ur_ls.clone();
    let flags = GlobalFlags { endpoints, command_timeout: flags.dial_timeout, ..flags.clone() };
    let Ok(client) = client.like(&flags) else { return Ok(()) };
    client.set_explains(false);
    let status = client.call(Repeat::Safe, &StatusRequest {}, |session, request| async move {
        MaintenanceClient::new(session.channel).status(request).await
    });
    let is_member =
        |status: &StatusResponse| status.header.is_some_and(|it| it.member_id == member.id);
    if status.await.is_ok_and(|status| is_member(&status) && status.errors.is_empty()) {
        return Err(Error::Hinted {
            text: format!(
                "member {:x} is healthy, and serves at the peer URLs of its replacement",
                member.id
            ),
            hint: "Nothing was changed. To replace it on its own machine, stop it first."
                .to_owned(),
        });
    }
    Ok(())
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
