//! `-w simple`: plain keys and values, and short sentences.

use std::io::{self, Write};

use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{AlarmMember, LeaseTimeToLiveResponse, Member, TxnResponse};
use quorate_proto::mvccpb::{Event, KeyValue};

use super::auth;
use super::output::{EndpointHealth, MemberChange, Output};
use super::rows::{alarm_type, event_type, hash_row, member_row, status_row};
use crate::go;

/// The destination, and the flags that affect this format.
pub(super) struct Writer<'a> {
    pub(super) out: &'a mut dyn Write,
    pub(super) hex: bool,
    pub(super) value_only: bool,
}

pub(super) fn write(writer: &mut Writer<'_>, output: &Output<'_>) -> io::Result<()> {
    match output {
        Output::Get(response) => pairs(writer, &response.kvs),
        Output::Put(response) => {
            writeln!(writer.out, "OK")?;
            pairs(writer, response.prev_kv.as_slice())
        }
        Output::Delete(response) => {
            writeln!(writer.out, "{}", response.deleted)?;
            pairs(writer, &response.prev_kvs)
        }
        Output::Txn(response) => txn(writer, response),
        Output::Watch(response) => response.events.iter().try_for_each(|e| event(writer, e)),
        Output::LeaseGrant(response) => {
            let id = response.id;
            let ttl = response.ttl;
            writeln!(writer.out, "lease {id:016x} granted with TTL({ttl}s)")
        }
        Output::LeaseRevoke(id, _) => writeln!(writer.out, "lease {id:016x} revoked"),
        Output::LeaseKeepAlive(response) => {
            let id = response.id;
            let ttl = response.ttl;
            writeln!(writer.out, "lease {id:016x} keepalived with TTL({ttl})")
        }
        Output::LeaseTimeToLive(response, keys) => time_to_live(writer, response, *keys),
        Output::Leases(response) => {
            writeln!(writer.out, "found {} leases", response.leases.len())?;
            response.leases.iter().try_for_each(|lease| writeln!(writer.out, "{:016x}", lease.id))
        }
        Output::Alarm(response) => response.alarms.iter().try_for_each(|a| alarm(writer, a)),
        Output::MoveLeader { leader, target } => {
            writeln!(writer.out, "Leadership transferred from {leader:x} to {target:x}")
        }
        Output::Downgrade(name, response) => {
            let version = &response.version;
            writeln!(writer.out, "Downgrade {name} success, cluster version {version}")
        }
        Output::Auth(output) => auth::write(writer.out, output),
        Output::MemberList(response) => rows(writer, response.members.iter().map(member_row)),
        Output::MemberChange(change) => member_change(writer, change),
        Output::EndpointStatus(list) => rows(writer, list.iter().map(status_row)),
        Output::EndpointHealth(list) => list.iter().try_for_each(|item| health(writer, item)),
        Output::EndpointHashKv(list) => rows(writer, list.iter().map(hash_row)),
    }
}

/// Prints a change of members. For a new member, this includes its settings.
fn member_change(writer: &mut Writer<'_>, change: &MemberChange) -> io::Result<()> {
    let cluster = change.header.as_ref().map_or(0, |header| header.cluster_id);
    writeln!(writer.out, "Member {:>16x} {} cluster {cluster:>16x}", change.id, change.what)?;
    let Some((name, member)) = &change.added else { return Ok(()) };
    let named = |other: &Member| {
        let name = if other.id == member.id { name } else { &other.name };
        other.peer_ur_ls.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>()
    };
    let all: Vec<String> = change.members.iter().flat_map(named).collect();
    writeln!(writer.out)?;
    writeln!(writer.out, "ETCD_NAME={name:?}")?;
    writeln!(writer.out, "ETCD_INITIAL_CLUSTER={:?}", all.join(","))?;
    let urls = member.peer_ur_ls.join(",");
    writeln!(writer.out, "ETCD_INITIAL_ADVERTISE_PEER_URLS={urls:?}")?;
    writeln!(writer.out, "ETCD_INITIAL_CLUSTER_STATE=\"existing\"")
}

fn pairs(writer: &mut Writer<'_>, kvs: &[KeyValue]) -> io::Result<()> {
    for kv in kvs {
        if !writer.value_only {
            line(writer, &kv.key)?;
        }
        line(writer, &kv.value)?;
    }
    Ok(())
}

fn line(writer: &mut Writer<'_>, bytes: &[u8]) -> io::Result<()> {
    if writer.hex {
        bytes.iter().try_for_each(|byte| write!(writer.out, "\\x{byte:02x}"))?;
    } else {
        writer.out.write_all(bytes)?;
    }
    writer.out.write_all(b"\n")
}

fn event(writer: &mut Writer<'_>, event: &Event) -> io::Result<()> {
    if !writer.value_only {
        writeln!(writer.out, "{}", event_type(event))?;
    }
    pairs(writer, event.prev_kv.as_slice())?;
    pairs(writer, &[event.kv.clone().unwrap_or_default()])
}

fn time_to_live(
    writer: &mut Writer<'_>,
    response: &LeaseTimeToLiveResponse,
    keys: bool,
) -> io::Result<()> {
    let LeaseTimeToLiveResponse { id, ttl, granted_ttl, .. } = response;
    if (*granted_ttl, *ttl) == (0, -1) {
        return writeln!(writer.out, "lease {id:016x} already expired");
    }
    let out = &mut writer.out;
    write!(out, "lease {id:016x} granted with TTL({granted_ttl}s), remaining({ttl}s)")?;
    if keys {
        out.write_all(b", attached keys([")?;
        out.write_all(&response.keys.join(&b' '))?;
        out.write_all(b"])")?;
    }
    writeln!(out)
}

/// Formats the message as Go does. Fields with their default value are omitted.
fn alarm(writer: &mut Writer<'_>, member: &AlarmMember) -> io::Result<()> {
    let mut fields = Vec::new();
    if member.member_id != 0 {
        fields.push(format!("memberID:{}", member.member_id));
    }
    if member.alarm != 0 {
        fields.push(format!("alarm:{}", alarm_type(member)));
    }
    writeln!(writer.out, "{}", fields.join(" "))
}

fn txn(writer: &mut Writer<'_>, response: &TxnResponse) -> io::Result<()> {
    writeln!(writer.out, "{}", if response.succeeded { "SUCCESS" } else { "FAILURE" })?;
    for operation in &response.responses {
        writeln!(writer.out)?;
        match &operation.response {
            Some(Response::ResponseRange(response)) => write(writer, &Output::Get(response))?,
            Some(Response::ResponsePut(response)) => write(writer, &Output::Put(response))?,
            Some(Response::ResponseDeleteRange(response)) => {
                write(writer, &Output::Delete(response))?;
            }
            Some(Response::ResponseTxn(response)) => txn(writer, response)?,
            None => {}
        }
    }
    Ok(())
}

fn rows(writer: &mut Writer<'_>, rows: impl Iterator<Item = Vec<String>>) -> io::Result<()> {
    for row in rows {
        writeln!(writer.out, "{}", row.join(", "))?;
    }
    Ok(())
}

fn health(writer: &mut Writer<'_>, item: &EndpointHealth) -> io::Result<()> {
    let endpoint = &item.endpoint;
    if item.error == quorate_state::RequestError::HistoryFull.to_string() {
        eprintln!(
            "{endpoint} is unhealthy: {}. It refuses puts, but still commits leases, locks and the writes of the other \
             APIs",
            item.error
        );
        return Ok(());
    }
    if !item.error.is_empty() {
        eprintln!("{endpoint} is unhealthy: failed to commit proposal: {}", item.error);
        return Ok(());
    }
    let took = item.took.map(go::format_duration).unwrap_or_default();
    writeln!(writer.out, "{endpoint} is healthy: successfully committed proposal: took = {took}")
}
