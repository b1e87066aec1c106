//! `member init`: lets members form an empty cluster, which those with self-repair never do unasked.
//!
//! Through the endpoints, it first checks that all listed members wait, and that none has any trace of data. Each member
//! may then form the cluster for as long as the call to it lasts.
//!
//! With `--data-dir`, it permits one member, whatever data the others have set aside. That permission is a file in the
//! data directory, not a setting, so that it is lost together with the data.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use quorate_base::data_dir::names::{IDENTITY, INIT, MEMBER};
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::{Member, MemberListRequest};
use quorate_proto::quorate::operate::membership_client::MembershipClient;
use quorate_proto::quorate::operate::{InitRequest, WaitingMember};
use serde_json::json;
use tokio::time::sleep;
use tonic::Code;
use tonic::transport::Channel;

use super::contact::{Contact, Found, endpoint_of, host_of, own_entry};
use crate::client::{Client, Repeat, now, with_password};
use crate::error::{Error, at};
use crate::flags::GlobalFlags;
use crate::local;
use crate::print::Format;
use crate::terminal::paint::readable;

/// Interval at which the command looks for members that are starting.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The time for forming the cluster, unless `--command-timeout` is longer.
const FORMATION_TIMEOUT: Duration = Duration::from_secs(30);

const NO_LEADER: &str = "it has no leader; see its log";

/// Runs `member init`.
pub(super) async fn run(
    data_dir: Option<&Path>,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let is_json = matches!(Format::parse(&flags.write_out)?, Format::Json);
    let Outcome { has_changed, message } = match data_dir {
        Some(data_dir) => permit_locally(data_dir, flags.command_timeout).await?,
        None => form(&with_password(flags)?).await?,
    };
    match is_json {
        true => writeln!(out, "{}", json!({ "changed": has_changed, "message": message }))?,
        false => writeln!(out, "{message}")?,
    }
    Ok(())
}

struct Outcome {
    has_changed: bool,
    message: String,
}

/// Forms a cluster of the members that the endpoints list, unless they already are one.
async fn form(flags: &GlobalFlags) -> Result<Outcome, Error> {
    let contacts = flags.endpoints.iter().map(|endpoint| Contact::new(endpoint, flags));
    let mut contacts = contacts.collect::<Result<Vec<_>, _>>()?;
    let deadline = now() + flags.command_timeout;
    let waiting = loop {
        let found = join_all(contacts.iter().map(Contact::describe)).await;
        if found.iter().any(|found| matches!(found, Found::Running)) {
            return confirm_running(&contacts, &found, flags).await;
        }
        let waiting = Vec::from_iter(waiting_among(&contacts, &found));
        check_waiting(&waiting)?;
        let unheard = unheard_members(&waiting);
        let known = contacts.len();
        let silence = describe_silence(&contacts, &found, &unheard);
        let Some(silence) = silence else {
            break Vec::from_iter(waiting.into_iter().map(|(_, member)| member.clone()));
        };
        for url in unheard.iter().filter_map(|member| member.peer_ur_ls.first()) {
            let endpoint = endpoint_of(&host_of(url), flags);
            if contacts.iter().all(|contact| contact.endpoint != endpoint) {
                contacts.push(Contact::new(&endpoint, flags)?);
            }
        }
        if contacts.len() == known && now() >= deadline {
            return Err(Error::Hinted {
                text: format!("no cluster was formed, because {silence}"),
                hint:
                    "Any listed member could have data. Start all of them, or correct their list."
                        .to_owned(),
            });
        }
        sleep(POLL_INTERVAL).await;
    };
    permit_all(&contacts, &waiting[0], flags).await?;
    // A member also responds if the leader does not reach it, or if a cluster that it does not list keeps it out.
    let leaderless = join_all(contacts.iter().map(|contact| lacks_leader(contact, flags))).await;
    if let Some((contact, _)) = contacts.iter().zip(leaderless).find(|(_, lacks)| *lacks) {
        return Err(not_joined(contact, NO_LEADER));
    }
    let names = Vec::from_iter(waiting[0].members.iter().map(|member| member.name.as_str()));
    Ok(Outcome {
        has_changed: true,
        message: format!("Formed a new cluster of {}", readable(names.join(", ").as_bytes())),
    })
}

/// The endpoints at which members wait.
fn waiting_among<'a>(
    contacts: &'a [Contact],
    found: &'a [Found],
) -> impl Iterator<Item = (&'a str, &'a WaitingMember)> {
    contacts.iter().zip(found).filter_map(|(contact, found)| match found {
        Found::Waiting(member) => Some((contact.endpoint.as_str(), member)),
        Found::Running | Found::Silent(_) => None,
    })
}

/// Fails unless the `waiting` members may form a cluster, and agree on it.
fn check_waiting(waiting: &[(&str, &WaitingMember)]) -> Result<(), Error> {
    // A machine may still come to find itself in its list, so `describe_silence` reports that.
    let waiting = Vec::from_iter(waiting.iter().copied().filter(|(_, it)| it.is_listed));
    if let Some((endpoint, member)) = waiting.iter().find(|(_, it)| !it.init_obstacle.is_empty()) {
        return Err(Error::Hinted {
            text: format!("no cluster was formed, because of the member at {endpoint}: {}", member.init_obstacle),
            hint: "If the members were reset, stop them, and bring their data back: quoratectl member reset --undo. If it is \
                   lost, restore a backup: quoratectl backup restore. To begin again without any data, \
                   first move what is left out of the data directories."
                .to_owned(),
        });
    }
    let list = |(endpoint, member): &(&str, &WaitingMember)| {
        let urls = Vec::from_iter(member.members.iter().map(|it| it.peer_ur_ls.join(",")));
        format!("{endpoint} lists {}", urls.join(","))
    };
    match waiting.windows(2).find(|pair| pair[0].1.cluster_id != pair[1].1.cluster_id) {
        None => Ok(()),
        Some(pair) => Err(Error::Hinted {
            text: format!("no cluster was formed, because {}, but {}", list(&pair[0]), list(&pair[1])),
            hint: "Give all members the same list and the same --initial-cluster-token, and restart them.".to_owned(),
        }),
    }
}

/// The listed members that are not among the `waiting` ones.
fn unheard_members(waiting: &[(&str, &WaitingMember)]) -> Vec<Member> {
    let model = waiting.iter().find(|(_, member)| member.is_listed);
    let listed = model.into_iter().flat_map(|(_, member)| &member.members);
    listed
        .filter(|member| waiting.iter().all(|(_, it)| it.member_id != member.id))
        .cloned()
        .collect()
}

/// Describes the endpoints and the `unheard` members that do not respond; `None` if all do.
fn describe_silence(contacts: &[Contact], found: &[Found], unheard: &[Member]) -> Option<String> {
    let silent = contacts.iter().zip(found).filter_map(|(contact, found)| match found {
        Found::Silent(reason) => Some(format!("{} does not respond ({reason})", contact.endpoint)),
        Found::Waiting(member) if !member.is_listed => {
            Some(format!("{}: {}", contact.endpoint, member.init_obstacle))
        }
        Found::Waiting(_) | Found::Running => None,
    });
    let mut causes = Vec::from_iter(silent);
    if causes.is_empty() {
        causes.extend(
            unheard
                .iter()
                .map(|member| format!("no endpoint responds as the listed member {}", member.name)),
        );
    }
    (!causes.is_empty()).then(|| causes.join("; "))
}

/// Lets the members at `contacts` form the cluster that `listed` describes, and waits until each of them serves.
async fn permit_all(
    contacts: &[Contact],
    listed: &WaitingMember,
    flags: &GlobalFlags,
) -> Result<(), Error> {
    let limit = flags.command_timeout.max(FORMATION_TIMEOUT);
    let deadline = now() + limit;
    let permit = async |contact: &Contact| {
        let request = InitRequest { cluster_id: listed.cluster_id };
        let send =
            async |mut client: MembershipClient<Channel>, request| client.init(request).await;
        let refusal = contact.call_waiting(limit, request, send).await.err();
        if let Some(Error::Rpc(status)) = &refusal
            && status.code() == Code::PermissionDenied
        {
            return Err(Error::General(format!("{}: {}", contact.endpoint, status.message())));
        }
        // A member may have joined the others before its own call arrived, so only its state counts.
        loop {
            let state = match contact.describe().await {
                Found::Running => return Ok(()),
                Found::Waiting(member) if refusal.is_some() || now() >= deadline => member.reason,
                Found::Silent(reason) if now() >= deadline => reason,
                Found::Waiting(_) | Found::Silent(_) => {
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
            };
            let cause =
                refusal.filter(|error| !error.is_late()).map_or(state, |error| error.to_string());
            return Err(not_joined(contact, &cause));
        }
    };
    // The first failure drops the other calls, which ends their permissions.
    try_join_all(contacts.iter().map(permit)).await.map(drop)
}

fn not_joined(contact: &Contact, cause: &str) -> Error {
    let hint =
        "Check that the members reach each other at their peer URLs, and repeat the command.";
    Error::Hinted {
        text: format!("the member at {} has not joined the new cluster: {cause}", contact.endpoint),
        hint: hint.to_owned(),
    }
}

/// Whether the running member at `contact` gets no response from a leader.
async fn lacks_leader(contact: &Contact, flags: &GlobalFlags) -> bool {
    list_members(vec![contact.endpoint.clone()], flags).await.is_err_and(|error| error.is_late())
}

/// Lists the members through the leader of `endpoints`.
async fn list_members(endpoints: Vec<String>, flags: &GlobalFlags) -> Result<Vec<Member>, Error> {
    let client = Client::new(&GlobalFlags { endpoints, ..flags.clone() })?;
    let request = MemberListRequest { linearizable: true };
    let list = client.call(Repeat::Safe, &request, |session, request| async move {
        ClusterClient::new(session.channel).member_list(request).await
    });
    Ok(list.await?.members)
}

/// Succeeds if the members that run have a leader, and no other endpoint waits for a cluster of its own.
async fn confirm_running(
    contacts: &[Contact],
    found: &[Found],
    flags: &GlobalFlags,
) -> Result<Outcome, Error> {
    let running = contacts.iter().zip(found).filter(|(_, found)| matches!(found, Found::Running));
    let endpoints = Vec::from_iter(running.map(|(contact, _)| contact.endpoint.clone()));
    let text = format!(
        "no cluster was formed, because the member at {} already belongs to one",
        endpoints[0]
    );
    let members = match list_members(endpoints, flags).await {
        Ok(members) => Some(members),
        Err(error) if error.is_late() => {
            let hint = "That cluster has no leader. Start its members, or see \"Survive a lost majority\" in docs/operations.md.";
            return Err(Error::Hinted { text, hint: hint.to_owned() });
        }
        // The list needs a login, which a cluster can have come to require since it was formed.
        Err(_) => None,
    };
    let is_outside = |waiting: &WaitingMember| {
        let urls = own_entry(waiting).peer_ur_ls;
        members.as_ref().is_some_and(|members| members.iter().all(|it| it.peer_ur_ls != urls))
    };
    if let Some((endpoint, _)) = waiting_among(contacts, found).find(|(_, it)| is_outside(it)) {
        let hint = format!(
            "To add the member that waits at {endpoint}, run: quoratectl member apply HOST,..."
        );
        return Err(Error::Hinted { text, hint });
    }
    for (contact, found) in contacts.iter().zip(found) {
        let reason = match found {
            Found::Waiting(WaitingMember { reason, .. }) | Found::Silent(reason) => reason.as_str(),
            Found::Running if lacks_leader(contact, flags).await => NO_LEADER,
            Found::Running => continue,
        };
        eprintln!("Warning: the member at {} does not serve: {reason}", contact.endpoint);
    }
    let message = "The cluster is already running; nothing was changed".to_owned();
    Ok(Outcome { has_changed: false, message })
}

/// Creates the permission file in `data_dir`. Waits up to `timeout` for the member to create that directory, so that
/// the directory has the right owner, and a mistyped path is noticed.
async fn permit_locally(data_dir: &Path, timeout: Duration) -> Result<Outcome, Error> {
    let member = data_dir.join(MEMBER);
    let created = async {
        while !member.try_exists().map_err(at(&member))? {
            sleep(POLL_INTERVAL).await;
        }
        Ok::<_, Error>(())
    };
    let dir = data_dir.display();
    tokio::time::timeout(timeout, created).await.map_err(|_| {
        Error::BadArgs(format!("no member has started with --data-dir={dir}; start it first"))
    })??;
    let identity = member.join(IDENTITY);
    if identity.try_exists().map_err(at(&identity))? {
        let message = format!("The member in {dir} already belongs to a cluster");
        return Ok(Outcome { has_changed: false, message });
    }
    let permission = member.join(INIT);
    let has_changed = !permission.exists();
    local::create_private(&permission).and_then(|file| file.sync_all()).map_err(at(&permission))?;
    Ok(Outcome { has_changed, message: format!("The member in {dir} may form a new cluster") })
}
