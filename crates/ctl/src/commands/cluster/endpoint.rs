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
use quorate_proto::quorate::operate::{MemberOutlook, OutlookRequest};
use tonic::Code;

use crate::client::{Client, Repeat, client_and_format, metrics, now};
use crate::commands::cluster::census::{self, Affiliation};
use crate::commands::cluster::member;
use crate::commands::printer;
use crate::error::Error;
use crate::flags::{GlobalFlags, parse_int};
use crate::print::{EndpointHash, EndpointHealth, EndpointStatus, Output};

/// Members that lag by more log entries than this are reported; a healthy member may lag a little for a moment.
const BEHIND: u64 = 1000;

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
        clients.push((endpoint, client.like(&flags)?));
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
                let answers = |endpoint: &String| {
                    let mut found = list.iter().filter(|found| found.endpoint == *endpoint);
                    found.any(|EndpointStatus { status, .. }| {
                        !metrics::is_without_login(status) && !metrics::is_taken_out(status)
                    })
                };
                clients.retain(|(endpoint, _)| answers(endpoint));
                outlook(&clients).await;
            }
            failure.map_or(Ok(()), |_| Err(Error::Reported))
        }
        EndpointVerb::Health { .. } => {
            let list = healths(&clients).await;
            printer.print(&Output::EndpointHealth(&list))?;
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
        for member in outlook.members {
            let MemberOutlook { id, is_present, entries_behind, .. } = member;
            if !is_present {
                eprintln!("Member {id:x} does not answer.");
            } else if entries_behind > BEHIND {
                eprintln!("Member {id:x} is {entries_behind} entries behind.");
            }
        }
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

/// Checks all endpoints concurrently. The results are in the order of completion.
async fn healths(clients: &[(String, Client)]) -> Vec<EndpointHealth> {
    let questions: FuturesUnordered<_> =
        clients.iter().map(|(endpoint, client)| health(endpoint.clone(), client)).collect();
    questions.collect().await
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
    let error = if error.is_empty() { faults(&endpoint, client).await } else { error };
    EndpointHealth { endpoint, healthy: error.is_empty(), took, error }
}

/// Describes what makes a member unhealthy although it has served a read. A slow disk only causes a warning, and so
/// does a disagreement: a member that still serves is not known to be the wrong one, or is meant to serve anyway.
async fn faults(endpoint: &str, client: &Client) -> String {
    let mut found = problems(client).await;
    if found.iter().any(|problem| problem == metrics::STALLED) {
        // The read may have waited for the end of the stall.
        tokio::time::sleep(STATUS_DELAY).await;
        found = problems(client).await;
    }
    for problem in
        found.extract_if(.., |it| it == metrics::SLOW_DISK || metrics::is_disagreement(it))
    {
        eprintln!("Warning: {endpoint}: {problem}");
    }
    found.join("; ")
}

/// The problems that a member reports in `/metrics` or, if that page is not available, in its status.
async fn problems(client: &Client) -> Vec<String> {
    if let Some(page) = client.metrics().await.pop() {
        let copy =
            page.is_set("quorate_is_copy").then(|| quorate_state::CopyError::ReadOnly.to_string());
        let others = [page.full_disk(), copy, page.disagreement()].into_iter().flatten();
        return page.problems().into_iter().chain(others).collect();
    }
    // Ignore a failure, because etcd may refuse the call to users other than root.
    client.set_explains(false);
    let status = client.call(Repeat::Safe, &StatusRequest {}, |session, request| async move {
        MaintenanceClient::new(session.channel).status(request).await
    });
    let mut errors = status.await.unwrap_or_default().errors;
    errors.retain(|error| {
        metrics::FAULTS.contains(&error.as_str())
            || metrics::is_full_disk(error)
            || metrics::is_disagreement(error)
            || error == metrics::HISTORY_FULL
    });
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
