//! `endpoint status`, `health` and `hashkv`: the state of each endpoint.

use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::time::Duration;

use clap::{Args, Subcommand};
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::{
    AlarmRequest, AlarmType, HashKvRequest, RangeRequest, StatusRequest,
};
use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_proto::quorate::operate::{NoticesResponse, OutlookRequest};
use tonic::Code;

use crate::client::{Client, Repeat, client_and_format, metrics, notices, now};
use crate::commands::cluster::census::{self, Affiliation};
use crate::commands::cluster::member;
use crate::commands::printer;
use crate::error::{Error, NO_LEADER};
use crate::flags::{GlobalFlags, parse_int};
use crate::print::{EndpointHash, EndpointHealth, EndpointStatus, Output};

/// How long a member gets to update its health status after it has caught up.
const STATUS_DELAY: Duration = Duration::from_secs(1);

/// `endpoint` and its subcommand.
#[derive(Args, Clone, Debug)]
pub(crate) struct EndpointArgs {
    /// Use all members of the cluster instead of --endpoints
    #[arg(long, global = true)]
    cluster: bool,
    #[command(subcommand)]
    verb: EndpointVerb,
}

/// Subcommands of `endpoint`.
#[derive(Clone, Debug, Subcommand)]
enum EndpointVerb {
    /// Show version, size, role and raft progress
    Status {
        /// Ignored, as in etcdctl
        #[arg(hide = true)]
        arguments: Vec<OsString>,
    },
    /// Check whether each member serves a linearizable read, and all belong to one cluster
    Health {
        /// Ignored, as in etcdctl
        #[arg(hide = true)]
        arguments: Vec<OsString>,
    },
    /// Show the checksum of each member's history
    Hashkv {
        /// Include the history up to this revision; 0 is all of it
        #[arg(long, default_value = "0", value_parser = parse_int)]
        rev: i64,
        /// Ignored, as in etcdctl
        #[arg(hide = true)]
        arguments: Vec<OsString>,
    },
}

/// Runs `endpoint`.
pub(crate) async fn run(
    args: &EndpointArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (client, format) = client_and_format(flags)?;
    let endpoints = match args.cluster {
        true => cluster_endpoints(&client).await?,
        false => flags.endpoints.clone(),
    };
    let mut clients = Vec::with_capacity(endpoints.len());
    for endpoint in endpoints {
        let flags = GlobalFlags { endpoints: vec![endpoint.clone()], ..flags.clone() };
        let client = client.like(&flags)?;
        let is_health = matches!(args.verb, EndpointVerb::Health { .. });
        clients.push((endpoint, if is_health { client.without_notices() } else { client }));
    }
    let mut printer = printer(format, flags, out);
    match args.verb {
        EndpointVerb::Status { .. } => {
            let (list, failure) = statuses(&clients).await;
            printer.print(&Output::EndpointStatus(&list))?;
            if let Some(split) = find_split(&client, &clients, flags, metrics::TIMEOUT).await? {
                eprintln!("Warning: {split}");
            }
            if std::io::stderr().is_terminal() {
                let members = join_all(clients.iter().map(|(_, client)| client.notices())).await;
                warn_of(members.into_iter().flatten());
                let is_well = |endpoint: &String| {
                    list.iter().any(|it| it.endpoint == *endpoint && it.status.errors.is_empty())
                };
                clients.retain(|(endpoint, _)| is_well(endpoint));
                outlook(&clients).await;
            }
            failure.map_or(Ok(()), |_| Err(Error::Reported))
        }
        EndpointVerb::Health { .. } => {
            let (list, members) = healths(&clients).await;
            printer.print(&Output::EndpointHealth(&list))?;
            warn_of(members);
            let is_healthy = list.iter().all(|health| health.error.is_empty());
            // Do not wait for a failed endpoint a second time.
            let limit = if is_healthy { flags.command_timeout } else { metrics::TIMEOUT };
            match find_split(&client, &clients, flags, limit).await? {
                Some(split) => Err(Error::General(split)),
                None if is_healthy => Ok(()),
                None => Err(Error::General("unhealthy cluster".to_owned())),
            }
        }
        EndpointVerb::Hashkv { rev, .. } => {
            let (list, failure) = hashes(&clients, rev).await;
            printer.print(&Output::EndpointHashKv(&list))?;
            failure.map_or(Ok(()), Err)
        }
    }
}

/// Describes the clusters of the endpoints if there are several. Each of `clients` has `limit` to respond.
async fn find_split(
    client: &Client,
    clients: &[(String, Client)],
    flags: &GlobalFlags,
    limit: Duration,
) -> Result<Option<String>, Error> {
    // `--cluster` has listed the members of only one of the given endpoints, so ask those, too.
    let mut unlisted = Vec::new();
    for endpoint in &flags.endpoints {
        if !endpoint.trim().is_empty() && clients.iter().all(|(listed, _)| listed != endpoint) {
            let endpoints = vec![endpoint.clone()];
            unlisted.push(client.like(&GlobalFlags { endpoints, ..flags.clone() })?);
        }
    }
    if clients.len() + unlisted.len() < 2 {
        return Ok(None);
    }
    let listed = clients.iter().map(|(_, client)| Affiliation::read(client, limit));
    let unlisted = unlisted.iter().map(|client| Affiliation::read(client, metrics::TIMEOUT));
    let lines = census::describe_split(join_all(listed.chain(unlisted)).await);
    Ok((!lines.is_empty()).then(|| lines.join("\n  ")))
}

fn warn_of(members: impl IntoIterator<Item = NoticesResponse>) {
    notices::merged(members).iter().for_each(|reported| eprintln!("Warning: {reported}"));
}

/// On a terminal, prints how many member failures the cluster can tolerate. etcd does not provide this information.
async fn outlook(clients: &[(String, Client)]) {
    for (_, client) in clients {
        let call = |session: crate::client::Session, request| async move {
            OperateClient::new(session.channel).outlook(request).await
        };
        let Ok(outlook) = client.call(Repeat::Safe, &OutlookRequest {}, call).await else {
            continue;
        };
        let more = match outlook.failures_tolerated {
            0 => "No member may fail".to_owned(),
            1 => "One more member may fail".to_owned(),
            count => format!("{count} more members may fail"),
        };
        eprintln!("{more}.");
        return;
    }
}

/// Reads the client URLs of all members.
pub(crate) async fn cluster_endpoints(client: &Client) -> Result<Vec<String>, Error> {
    let list = member::list(client, true).await.map_err(|error| {
        Error::General(format!("failed to fetch endpoints from etcd cluster member list: {error}"))
    })?;
    Ok(list.members.into_iter().flat_map(|member| member.client_ur_ls).collect())
}

/// Returns the status of all endpoints that respond, and the last failure. If a login fails for lack of a majority, the
/// status is read from `/metrics` instead.
async fn statuses(clients: &[(String, Client)]) -> (Vec<EndpointStatus>, Option<Error>) {
    let answers = clients.iter().map(|(_, client)| async move {
        let answer = client.call(Repeat::Safe, &StatusRequest {}, |session, request| async move {
            MaintenanceClient::new(session.channel).status(request).await
        });
        match answer.await {
            Ok(status) => (Some(status), None),
            Err(error) => (client.status_without_login(&error).await, Some(error)),
        }
    });
    let mut list = Vec::new();
    let mut failure = None;
    for ((endpoint, _), (status, error)) in clients.iter().zip(join_all(answers).await) {
        if let Some(error) = error {
            eprintln!("Failed to get the status of endpoint {endpoint} ({error})");
            failure = Some(error);
        }
        list.extend(status.map(|status| EndpointStatus { endpoint: endpoint.clone(), status }));
    }
    (list, failure)
}

async fn hashes(clients: &[(String, Client)], revision: i64) -> (Vec<EndpointHash>, Option<Error>) {
    let mut list = Vec::new();
    let mut failure = None;
    for (endpoint, client) in clients {
        let request = HashKvRequest { revision };
        let answer = client.call(Repeat::Safe, &request, |session, request| async move {
            MaintenanceClient::new(session.channel).hash_kv(request).await
        });
        match answer.await {
            Ok(hash) => list.push(EndpointHash { endpoint: endpoint.clone(), hash }),
            Err(error) => {
                eprintln!("Failed to get the hash of endpoint {endpoint} ({error})");
                failure = Some(error);
            }
        }
    }
    (list, failure)
}

/// Checks all endpoints concurrently. Returns the results in the order of completion, and the members' notices.
async fn healths(clients: &[(String, Client)]) -> (Vec<EndpointHealth>, Vec<NoticesResponse>) {
    let check = async |(endpoint, client): &(String, Client)| {
        let mut health = health(endpoint.clone(), client).await;
        let mut member = client.notices_of_endpoint(health.healthy).await;
        if health.healthy && notices::has(member.as_ref(), "stalled") {
            // The read may have waited for the end of the stall.
            tokio::time::sleep(STATUS_DELAY).await;
            member = client.notices_of_endpoint(true).await;
        }
        if health.healthy {
            let faults = match &member {
                Some(member) => notices::faults(member).collect(),
                None => status_errors(client).await,
            };
            health.healthy = faults.is_empty();
            health.error = faults.join("; ");
        }
        (health, member)
    };
    let checks: FuturesUnordered<_> = clients.iter().map(check).collect();
    let (list, members): (Vec<_>, Vec<_>) = checks.unzip().await;
    (list, members.into_iter().flatten().collect())
}

async fn health(endpoint: String, client: &Client) -> EndpointHealth {
    // As in etcdctl, no duration is reported if the login fails.
    if let Err(error) = client.log_in().await {
        return EndpointHealth { endpoint, healthy: false, took: None, error: error.to_string() };
    }
    let start = now();
    let request = RangeRequest { key: "health".into(), ..RangeRequest::default() };
    let answer = client.call(Repeat::Safe, &request, |session, request| async move {
        KvClient::new(session.channel).range(request).await
    });
    let error = match answer.await {
        Ok(_) => String::new(),
        // Count this error as healthy. Permissions are checked during a linearizable read, so the error shows that the
        // cluster works.
        Err(Error::Rpc(status)) if status.code() == Code::PermissionDenied => String::new(),
        Err(error) => error.to_string(),
    };
    let took = Some(start.elapsed());
    let error = if error.is_empty() { alarms(client).await } else { error };
    EndpointHealth { endpoint, healthy: error.is_empty(), took, error }
}

/// The errors in the status of a member that has no notices, but has just served a read.
async fn status_errors(client: &Client) -> Vec<String> {
    // Ignore a failure, because etcd may refuse the call to users other than root.
    client.set_explains(false);
    let status = client.call(Repeat::Safe, &StatusRequest {}, |session, request| async move {
        MaintenanceClient::new(session.channel).status(request).await
    });
    let mut errors = status.await.unwrap_or_default().errors;
    // A member whose data differs, but that still serves, is not known to be the wrong one.
    errors.retain(|error| error != NO_LEADER && !error.starts_with("the data of "));
    errors
}

/// Describes the active alarms. Returns an empty string if there are none.
async fn alarms(client: &Client) -> String {
    let request = AlarmRequest::default();
    let answer = client.call(Repeat::Safe, &request, |session, request| async move {
        MaintenanceClient::new(session.channel).alarm(request).await
    });
    let Ok(response) = answer.await else { return "Unable to fetch the alarm list".to_owned() };
    if response.alarms.is_empty() {
        return String::new();
    }
    let names = response.alarms.iter().map(|member| match AlarmType::try_from(member.alarm) {
        Ok(AlarmType::Nospace) => "NOSPACE ",
        Ok(AlarmType::Corrupt) => "CORRUPT ",
        _ => "UNKNOWN ",
    });
    "Active Alarm(s): ".to_owned() + &names.collect::<String>()
}
