//! The ZooKeeper admin server: the state of this member as JSON over HTTP.
//!
//! Names, fields and status codes are those of ZooKeeper 3.9. Only read-only commands are supported, and fields that
//! have no counterpart in Quorate are omitted.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use quorate_grpc::Body;
use quorate_zookeeper::words::{self, Connection, Latency, Status};
use serde_json::{Map, Value, json};

use super::server::ZooKeeperApi;
use super::status::{self, Watched};

/// The names of each command. The first name is used in the list of commands and in responses; the rest are aliases.
const COMMANDS: &[&[&str]] = &[
    &["configuration", "conf", "config"],
    &["connections", "cons"],
    &["dirs"],
    &["dump"],
    &["environment", "env", "envi"],
    &["is_read_only", "isro"],
    &["leader", "lead"],
    &["monitor", "mntr"],
    &["ruok"],
    &["server_stats", "srvr"],
    &["stats", "stat"],
    &["watch_summary", "wchs"],
    &["watches", "wchc"],
    &["watches_by_path", "wchp"],
];

const JSON: &str = "application/json";
const HTML: &str = "text/html;charset=utf-8";

/// Whether a client without a login may run `command`. As with the four-letter words, commands that list paths are
/// allowed only for clients on this machine.
fn is_allowed_without_login(command: &str, from: Option<SocketAddr>) -> bool {
    !matches!(command, "dump" | "watches" | "watches_by_path")
        || from.is_some_and(|from| from.ip().to_canonical().is_loopback())
}

impl ZooKeeperApi {
    /// Handles a request to the admin server.
    pub async fn handle_admin<B>(&self, request: &Request<B>) -> Response<Body> {
        let base = &self.config.settings.admin.command_url;
        let Some(rest) = request.uri().path().strip_prefix(&base[..]) else {
            return respond(StatusCode::NOT_FOUND, HTML, "Not Found\n".to_owned());
        };
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            let text = "Method Not Allowed\n".to_owned();
            let mut response = respond(StatusCode::METHOD_NOT_ALLOWED, HTML, text);
            response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
            return response;
        }
        match rest.strip_prefix('/') {
            None if !rest.is_empty() => {
                respond(StatusCode::NOT_FOUND, HTML, "Not Found\n".to_owned())
            }
            None | Some("") => {
                let link = |names: &&[&str]| {
                    let name = names[0];
                    format!("<a href=\"{base}/{name}\">{name}</a>\n<br/>\n")
                };
                respond(StatusCode::OK, HTML, COMMANDS.iter().map(link).collect())
            }
            Some(name) => {
                let from = request.extensions().get().copied();
                let answer = Value::Object(self.run_command(name, from).await);
                respond(StatusCode::OK, JSON, format!("{answer:#}"))
            }
        }
    }

    async fn run_command(&self, name: &str, from: Option<SocketAddr>) -> Map<String, Value> {
        let Some(names) = COMMANDS.iter().find(|names| names.contains(&name)) else {
            return answer(name, json!({ "error": format!("Unknown command: {name}") }));
        };
        let command = names[0];
        if command == "environment" {
            return answer(command, status::environment().into_iter().collect());
        }
        if !self.member.node().health.is_serving() {
            return answer(name, json!({ "error": words::NOT_SERVING.trim_end() }));
        }
        if self.hides_paths() && !is_allowed_without_login(command, from) {
            let error = "This command lists paths. While clients need a login, only this machine may use it.";
            return answer(command, json!({ "error": error }));
        }
        answer(command, self.describe(command).await)
    }

    /// The fields of the response to a command.
    async fn describe(&self, command: &str) -> Value {
        match command {
            "configuration" => status::with_configuration(self, configuration),
            "connections" => status::with_status(self, |_, all| connections(all, details)),
            "dirs" => {
                let bytes = status::directory_bytes(&self.config.data_dir);
                json!({ "datadir_size": bytes, "logdir_size": bytes })
            }
            "dump" => self.dump().await,
            "is_read_only" => json!({ "read_only": false }),
            "leader" => self.leader(),
            "monitor" => status::with_status(self, |status, _| monitor(status)),
            "server_stats" => status::with_status(self, |status, _| server_stats(status)),
            "stats" => status::with_status(self, |status, all| {
                let mut fields = server_stats(status);
                let connections = connections(all, summary);
                for name in ["connections", "secure_connections"] {
                    fields[name] = connections[name].clone();
                }
                fields
            }),
            "watch_summary" => {
                let watched = Watched::of(self);
                json!({
                    "num_connections": watched.by_session().len(),
                    "num_paths": watched.by_path().len(),
                    "num_total_watches": watched.count,
                })
            }
            "watches" => {
                json!({ "session_id_to_watched_paths": Watched::of(self).by_session() })
            }
            "watches_by_path" => {
                json!({ "path_to_session_ids": Watched::of(self).by_path() })
            }
            _ => json!({}),
        }
    }

    async fn dump(&self) -> Value {
        let mut ends = BTreeMap::new();
        let mut ephemerals = BTreeMap::new();
        for (session, paths) in self.service.sessions().await {
            ends.entry(session.end_ms).or_insert_with(BTreeSet::new).insert(session.id);
            if !paths.is_empty() {
                ephemerals.insert(session.id, paths);
            }
        }
        json!({ "expiry_time_to_session_ids": ends, "session_id_to_ephemeral_paths": ephemerals })
    }

    fn leader(&self) -> Value {
        let node = self.member.node();
        let servers = status::servers(&self.member);
        if servers.len() == 1 {
            // Respond as a standalone ZooKeeper server does.
            return json!({ "error": "server is not initialized" });
        }
        let leader = servers.iter().find(|server| Some(server.id) == node.leader());
        json!({
            "is_leader": node.is_leader(),
            "leader_id": leader.map(|leader| leader.number),
            "leader_ip": leader.map_or("", |leader| &leader.host),
        })
    }
}

/// A response with `fields`, which may include an error.
fn answer(command: &str, fields: Value) -> Map<String, Value> {
    let mut answer = Map::new();
    answer.insert("command".to_owned(), json!(command));
    answer.insert("error".to_owned(), Value::Null);
    if let Value::Object(fields) = fields {
        answer.extend(fields);
    }
    answer
}

fn configuration(it: &words::Configuration<'_>) -> Value {
    json!({
        "client_port": it.client_port,
        "secure_client_port": it.secure_client_port,
        "data_dir": it.data_dir,
        "data_log_dir": it.data_dir,
        "tick_time": it.tick_time_ms,
        "max_client_cnxns": it.max_client_connections,
        "min_session_timeout": it.session_timeouts_ms.0,
        "max_session_timeout": it.session_timeouts_ms.1,
        "server_id": it.server_id,
    })
}

fn monitor(status: &Status<'_>) -> Value {
    let figures = words::figures(status).map(|(name, value)| (name.to_owned(), json!(value)));
    let mut fields: Map<String, Value> = figures.collect();
    fields.insert("version".to_owned(), json!(status.version));
    fields.insert("server_state".to_owned(), json!(status.mode));
    fields.insert("avg_latency".to_owned(), json!(average_ms(&status.latency)));
    Value::Object(fields)
}

fn server_stats(status: &Status<'_>) -> Value {
    json!({
        "version": status.version,
        "read_only": false,
        "server_stats": {
            "server_state": status.mode,
            "packets_received": status.received,
            "packets_sent": status.sent,
            "num_alive_client_connections": status.connections,
            "outstanding_requests": status.outstanding,
            "last_processed_zxid": status.zxid,
            "min_latency": status.latency.min_ms,
            "avg_latency": average_ms(&status.latency),
            "max_latency": status.latency.max_ms,
            "uptime": status.uptime_ms,
        },
        "node_count": status.tree.nodes,
    })
}

/// The plaintext and the TLS connections, each formatted by `describe`.
fn connections(all: &[Connection<'_>], describe: fn(&Connection<'_>) -> Value) -> Value {
    let of = |is_secure| {
        let connections = all.iter().filter(|it| it.is_secure == is_secure);
        connections.map(describe).collect::<Vec<_>>()
    };
    json!({ "connections": of(false), "secure_connections": of(true) })
}

fn summary(it: &Connection<'_>) -> Value {
    json!({
        "remote_socket_address": it.address,
        "outstanding_requests": it.queued,
        "packets_received": it.received,
        "packets_sent": it.sent,
    })
}

fn details(it: &Connection<'_>) -> Value {
    json!({
        "remote_socket_address": it.address,
        "outstanding_requests": it.queued,
        "packets_received": it.received,
        "packets_sent": it.sent,
        "session_id": it.session,
        "last_operation": it.last_operation,
        "established": it.established_ms,
        "session_timeout": it.timeout_ms,
        "last_cxid": it.last_xid,
        "last_zxid": it.last_zxid,
        "last_response_time": it.last_response_ms,
        "last_latency": it.last_latency_ms,
        "min_latency": it.latency.min_ms,
        "avg_latency": average_ms(&it.latency),
        "max_latency": it.latency.max_ms,
    })
}

/// The average with four decimal places.
fn average_ms(latency: &Latency) -> f64 {
    let average = latency.sum_ms as f64 / latency.count.max(1) as f64;
    (average * 10_000.0).round() / 10_000.0
}

fn respond(status: StatusCode, content_type: &'static str, text: String) -> Response<Body> {
    let mut response = Response::new(Body::Full(Some(text.into())));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: the admin server listed paths for clients on any machine, although the four-letter words did so only
    /// for local clients.
    #[test]
    fn only_this_machine_lists_paths() {
        let [local, remote] = [[127, 0, 0, 1], [192, 0, 2, 1]].map(|ip| Some((ip, 1).into()));
        for command in ["dump", "watches", "watches_by_path"] {
            assert!(is_allowed_without_login(command, local));
            assert!(!is_allowed_without_login(command, remote));
        }
        assert!(is_allowed_without_login("monitor", remote));
    }
}
