//! `debug`: saves diagnostics of all members to one archive.
//!
//! The command is needed most when a cluster is in trouble, so it saves whatever it can read, and lists what it could
//! not read.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::future::join_all;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::{MemberListResponse, StatusRequest};
use quorate_proto::quorate::operate::FlagsRequest;
use quorate_proto::quorate::operate::operate_client::OperateClient;
use serde_json::Value;

use super::{alarm, member};
use crate::client::{Client, Repeat};
use crate::error::{Error, at};
use crate::flags::GlobalFlags;
use crate::print::{EndpointStatus, Format, Output, Printer};
use crate::terminal::paint;
use crate::{calendar, local};

/// What `debug --help` prints.
pub(crate) const HELP: &str = "\
Save status, metrics and flags of all members to an archive, to attach to a
report of a problem.

The archive has no keys, values or secrets. It does have addresses, paths and
the names of users who write. What cannot be read is listed in problems.txt.
While authentication is enabled, only root can read the flags.

Example:
  quoratectl debug report.tar.gz";

/// Arguments of `debug`.
#[derive(Args, Clone, Debug)]
pub(crate) struct DebugArgs {
    /// The archive, or - for standard output; by default quorate-debug-TIME.tar.gz
    file: Option<PathBuf>,
}

/// The files that were read, and the reads that failed.
#[derive(Default)]
struct Report {
    /// Paths and contents.
    files: Vec<(String, Vec<u8>)>,
    problems: Vec<String>,
}

impl Report {
    fn add(&mut self, path: String, content: Result<impl Into<Vec<u8>>, impl Display>) {
        match content {
            Ok(content) => self.files.push((path, content.into())),
            Err(error) => self.problems.push(format!("{path}: {error}")),
        }
    }
}

/// Runs `debug`.
pub(crate) async fn run(
    args: &DebugArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let now = calendar::now();
    let name = format!("quorate-debug-{}", calendar::format(now).replace(['-', ':'], ""));
    let path = args.file.clone().unwrap_or_else(|| format!("{name}.tar.gz").into());
    local::check(&path)?;
    let standard_output = local::standard_output(&path)?;
    let Report { mut files, problems } = collect(flags).await?;
    for problem in &problems {
        eprintln!("Warning: {}", paint::harmless(problem.as_bytes()));
    }
    if files.is_empty() {
        return Err(Error::General("no member responds; nothing was saved".to_owned()));
    }
    let version = concat!("quoratectl ", env!("CARGO_PKG_VERSION"), "\n");
    files.push(("client.txt".to_owned(), version.into()));
    files.push(("problems.txt".to_owned(), lines(&problems).into()));
    if let Some(output) = standard_output {
        return Ok(write_archive(&output, &name, now, &files)?);
    }
    let part = local::Part(path.with_added_extension("part"));
    write_archive(&local::create_private(&part.0)?, &name, now, &files).map_err(at(&path))?;
    fs::rename(&part.0, &path).map_err(at(&path))?;
    Ok(writeln!(out, "Saved {}", path.display())?)
}

async fn collect(flags: &GlobalFlags) -> Result<Report, Error> {
    let cluster = Client::for_repair(flags)?;
    cluster.set_explains(false);
    // List the members with a serializable read, which needs no majority.
    let (members, alarms) = tokio::join!(member::list(&cluster, false), alarm::list(&cluster));
    let mut clients = Vec::new();
    let mut report = Report::default();
    for endpoint in endpoints(&flags.endpoints, members.as_ref().ok()) {
        match cluster.like(&GlobalFlags { endpoints: vec![endpoint.clone()], ..flags.clone() }) {
            Ok(client) => clients.push((endpoint, client)),
            Err(error) => report.problems.push(format!("{}: {error}", directory(&endpoint))),
        }
    }
    let members = members.and_then(|list| json(&Output::MemberList(&list)));
    report.add("members.json".to_owned(), members);
    report.add("alarms.json".to_owned(), alarms.and_then(|list| json(&Output::Alarm(&list))));
    let reads = clients.iter().map(|(endpoint, client)| Box::pin(read_member(endpoint, client)));
    for Report { files, problems } in join_all(reads).await {
        report.files.extend(files);
        report.problems.extend(problems);
    }
    Ok(report)
}

/// The `given` endpoints, plus the endpoints of all other members. The given endpoints are kept, because the advertised
/// URLs may be unreachable from this machine.
fn endpoints(given: &[String], members: Option<&MemberListResponse>) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    let is_in = |all: &[String], url: &str| all.iter().any(|it| directory(it) == directory(url));
    for endpoint in given {
        if !is_in(&all, endpoint) {
            all.push(endpoint.clone());
        }
    }
    for member in members.iter().flat_map(|list| &list.members) {
        if !member.client_ur_ls.iter().any(|url| is_in(&all, url)) {
            all.extend(member.client_ur_ls.first().cloned());
        }
    }
    all
}

/// The directory of an endpoint in the archive: its address, without characters that are special in a path.
fn directory(endpoint: &str) -> String {
    const CHARS_MAX: usize = 200;
    let address = endpoint.rsplit('@').next().unwrap_or_default();
    let address = address.split_once("://").map_or(address, |(_, rest)| rest).trim_matches('/');
    let plain = |c: char| if c.is_ascii_alphanumeric() || ".-".contains(c) { c } else { '_' };
    format!("member-{}", address.chars().take(CHARS_MAX).map(plain).collect::<String>())
}

/// Reads everything about one member. The member's HTTP pages need no login, so they are available even without a
/// majority.
async fn read_member(endpoint: &str, client: &Client) -> Report {
    client.set_explains(false);
    let status = client.call(Repeat::Safe, &StatusRequest {}, |session, request| async move {
        MaintenanceClient::new(session.channel).status(request).await
    });
    let flags = client.call(Repeat::Safe, &FlagsRequest {}, |session, request| async move {
        OperateClient::new(session.channel).flags(request).await
    });
    let (status, flags, metrics, variables) =
        tokio::join!(status, flags, client.page("/metrics"), client.page("/debug/vars"));
    let status = status.map(|status| [EndpointStatus { endpoint: endpoint.to_owned(), status }]);
    let path = |name| format!("{}/{name}", directory(endpoint));
    let mut report = Report::default();
    report.add(path("status.json"), status.and_then(|it| json(&Output::EndpointStatus(&it))));
    report.add(path("flags.txt"), flags.map(|response| lines(&response.flags)));
    report.add(path("metrics.txt"), metrics);
    report.add(path("raft.json"), variables.and_then(|page| raft_status(&page)));
    report
}

/// Extracts Raft's status from the page `/debug/vars`. The rest of the page is left out, because it includes the
/// command line, which may contain secrets.
fn raft_status(page: &str) -> io::Result<String> {
    let variables: Value = serde_json::from_str(page)?;
    let status = variables.get("raft.status").ok_or(io::ErrorKind::NotFound)?;
    Ok(format!("{status}\n"))
}

fn json(output: &Output<'_>) -> Result<Vec<u8>, Error> {
    let mut text = Vec::new();
    Printer { format: Format::Json, hex: true, value_only: false, out: &mut text }.print(output)?;
    Ok(text)
}

fn lines(texts: &[String]) -> String {
    texts.iter().flat_map(|text| [text.as_str(), "\n"]).collect()
}

/// Writes a compressed tar archive that has `files` in the directory `name`.
fn write_archive(
    out: &File,
    name: &str,
    modified_at: SystemTime,
    files: &[(String, Vec<u8>)],
) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(out, Compression::default()));
    for (path, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(modified_at.duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs()));
        archive.append_data(&mut header, format!("{name}/{path}"), &content[..])?;
    }
    archive.into_inner()?.finish().map(drop)
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::Member;

    use super::*;

    #[test]
    fn endpoints_cannot_name_other_directories() {
        assert_eq!(directory("https://10.0.0.1:2379/"), "member-10.0.0.1_2379");
        assert_eq!(directory("http://ann:secret@[::1]:1"), "member-___1__1");
        assert_eq!(directory("unix://../../etc/passwd"), "member-.._.._etc_passwd");
    }

    #[test]
    fn each_member_is_read_once() {
        let member = |urls: &[&str]| Member {
            client_ur_ls: urls.iter().map(|url| (*url).to_owned()).collect(),
            ..Member::default()
        };
        let members =
            vec![member(&["http://a:1", "http://b:1"]), member(&["c:1", "d:1"]), member(&[])];
        let list = MemberListResponse { members, ..MemberListResponse::default() };
        let given = ["b:1", "http://b:1", "tunnel:1"].map(str::to_owned);
        assert_eq!(endpoints(&given, Some(&list)), ["b:1", "tunnel:1", "c:1"]);
    }
}
