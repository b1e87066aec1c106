//! Requests over HTTP/1.1 with a text body, for the JSON gateway and the status pages, and the format of their
//! responses.
//!
//! A request body may contain placeholders, as in `{"key":"</a>","lease":"#L1#"}`. `<…>` is replaced by the base64
//! encoding of its contents. Contents that begin with `/` are a key below the case's prefix. `#…#` is replaced by a
//! number such as a lease ID or a revision (see `Scope::number`). Responses are printed in the same notation, without
//! the spaces that Go inserts at random between JSON tokens. `~` marks values that differ between servers.

use std::fmt::Write;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::print::show_remaining;
use super::scope::{Scope, show_bytes};

/// Timeout for the next line of a response.
const LINE_TIMEOUT: Duration = Duration::from_secs(10);

/// One request of a case.
#[derive(Debug)]
pub struct Web {
    method: String,
    path: String,
    headers: Vec<(String, String)>,
    body: String,
    /// Maximum number of lines to read from a response that does not end.
    lines: Option<usize>,
    /// Whether only the names of the fields are printed.
    is_brief: bool,
}

#[derive(Debug)]
pub struct WebAnswer {
    status: StatusCode,
    headers: HeaderMap,
    body: String,
}

impl Web {
    /// Parses `PATH [method=…] [lines=…] [brief] [header.NAME=VALUE] [BODY]`; lines below belong to the body.
    pub fn read(line: &str, below: &[String], scope: &Scope) -> Web {
        let (path, mut rest) = line.split_once(' ').unwrap_or((line, ""));
        let mut web = Web {
            method: "POST".to_owned(),
            path: path.to_owned(),
            headers: Vec::new(),
            body: String::new(),
            lines: None,
            is_brief: false,
        };
        loop {
            let (word, after) = rest.split_once(' ').unwrap_or((rest, ""));
            match word.split_once('=') {
                Some(("method", method)) => web.method = method.to_owned(),
                Some(("lines", count)) => web.lines = Some(count.parse().expect("a count")),
                Some((name, value)) if name.starts_with("header.") => {
                    web.headers.push((name["header.".len()..].to_owned(), value.replace('_', " ")));
                }
                None if word == "brief" => web.is_brief = true,
                _ => break,
            }
            rest = after;
        }
        let lines: Vec<&str> =
            std::iter::once(rest).chain(below.iter().map(|it| it.trim())).collect();
        web.body = fill_in(lines.join("\n").trim(), scope);
        web
    }

    /// Sends the request to `endpoint` on a new connection.
    pub async fn send(&self, endpoint: &str) -> WebAnswer {
        let address = endpoint.trim_start_matches("http://");
        let stream = TcpStream::connect(address).await.expect("a member listens");
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.expect("HTTP/1.1");
        let mut tasks = JoinSet::new();
        tasks.spawn(connection);
        let mut request = Request::builder().method(&*self.method).uri(&self.path);
        if !self.headers.iter().any(|(name, _)| name == "host") {
            request = request.header("host", address);
        }
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        let request = request.body(Full::new(Bytes::from(self.body.clone()))).expect("a request");
        let answer = sender.send_request(request).await.expect("an answer");
        let (head, mut body) = answer.into_parts();
        let mut bytes = Vec::new();
        while self.lines.is_none_or(|lines| bytes.iter().filter(|it| **it == b'\n').count() < lines)
        {
            match tokio::time::timeout(LINE_TIMEOUT, body.frame()).await {
                Ok(Some(frame)) => {
                    bytes.extend(frame.expect("a frame").into_data().expect("no trailers"))
                }
                Ok(None) => break,
                Err(_) => {
                    bytes.extend(b"NO-ANSWER-IN-TIME");
                    break;
                }
            }
        }
        drop(tasks);
        let body = String::from_utf8(bytes).expect("answers are texts");
        WebAnswer { status: head.status, headers: head.headers, body }
    }

    /// Formats `answer` as lines.
    pub fn print(&self, answer: &WebAnswer, scope: &Scope) -> Vec<String> {
        let mut head = answer.status.as_u16().to_string();
        let headers = [
            "content-type",
            "allow",
            "location",
            "www-authenticate",
            "access-control-allow-origin",
        ];
        for name in headers {
            match answer.headers.get(name).map(|value| value.to_str().expect("a text")) {
                // Nearly every response has these values, so they are omitted.
                None | Some("application/json" | "*") => {}
                Some(value) => {
                    write!(head, " {name}: {value}").expect("writing to a String cannot fail")
                }
            }
        }
        // Go's protobuf library writes some spaces as U+00A0, and which spaces it picks depends on the build.
        let body = answer.body.replace('\u{a0}', " ");
        let body = body.lines().filter(|line| !line.is_empty());
        if self.is_brief {
            return std::iter::once(head).chain(body.map(names)).collect();
        }
        let is_json = answer.headers.get("content-type").is_some_and(|it| it == "application/json");
        let shown = body.map(|line| if is_json { show(line, scope) } else { line.to_owned() });
        std::iter::once(head).chain(shown).collect()
    }
}

/// Replaces `<…>` and `#…#` with their values.
fn fill_in(text: &str, scope: &Scope) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some(at) = rest.find(['<', '#']) {
        let (before, marked) = rest.split_at(at);
        out += before;
        let close = if marked.starts_with('<') { '>' } else { '#' };
        let (name, after) = marked[1..].split_once(close).unwrap_or_else(|| panic!("open: {text}"));
        match close {
            '>' => out += &STANDARD.encode(scope.key(name)),
            _ => write!(out, "{}", scope.number(name)).expect("writing to a String cannot fail"),
        }
        rest = after;
    }
    out + rest
}

/// The tokens of a JSON text: strings with their quotes, and the text between them without spaces.
fn parts(json: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut is_text = false;
    let mut is_escaped = false;
    for character in json.chars() {
        if character == '"' && !is_escaped {
            is_text = !is_text;
            if is_text {
                parts.push(String::new());
            }
        }
        let part = parts.last_mut().expect("there is always one");
        if is_text || !character.is_whitespace() {
            part.push(character);
        }
        if character == '"' && !is_escaped && !is_text {
            parts.push(String::new());
        }
        is_escaped = is_text && character == '\\' && !is_escaped;
    }
    parts
}

/// The names of all fields of a JSON text, without duplicates, in order of appearance.
fn names(json: &str) -> String {
    let parts = parts(json);
    let mut names: Vec<&str> = Vec::new();
    for pair in parts.windows(2) {
        let name = pair[0].trim_matches('"');
        if pair[0].starts_with('"') && pair[1].starts_with(':') && !names.contains(&name) {
            names.push(name);
        }
    }
    names.join(" ")
}

/// Formats a JSON text in the notation of the scripts.
fn show(json: &str, scope: &Scope) -> String {
    let mut out = String::new();
    let mut name = String::new();
    let parts = parts(json);
    let granted_ttl = parts.windows(3).find(|field| field[0] == "\"grantedTTL\"");
    let granted_ttl = granted_ttl.and_then(|field| field[2].trim_matches('"').parse().ok());
    for (at, part) in parts.iter().enumerate() {
        let is_name = parts.get(at + 1).is_some_and(|next| next.starts_with(':'));
        match part.strip_prefix('"').and_then(|part| part.strip_suffix('"')) {
            Some(text) if is_name => name = text.to_owned(),
            Some(text) => {
                let value = match (name.as_str(), text.parse(), granted_ttl) {
                    ("TTL", Ok(remaining), Some(granted)) => show_remaining(remaining, granted),
                    _ => show_value(&name, text, scope),
                };
                write!(out, "\"{value}\"").expect("writing to a String cannot fail");
                continue;
            }
            // A hash is a 32-bit number, so it is not quoted.
            None if name == "hash" && part.starts_with(':') => {
                out += ":~";
                out += part.trim_start_matches(|it: char| it == ':' || it.is_ascii_digit());
                continue;
            }
            None => {}
        }
        out += part;
    }
    out.replace("\"cluster_id\":\"~\",\"member_id\":\"~\"", "~").replace(",\"raft_term\":\"~\"", "")
}

/// The value of the field `name`.
fn show_value(name: &str, text: &str, scope: &Scope) -> String {
    if let Ok(number) = text.parse::<i128>() {
        let id = u64::try_from(number).unwrap_or_default();
        let number = i64::try_from(number).unwrap_or_default();
        return match name {
            "member_id" => {
                scope.learn_own(id);
                "~".to_owned()
            }
            "revision" | "create_revision" | "mod_revision" | "rev" => scope.show_revision(number),
            "compact_revision" | "hash_revision" => scope.show_compact_revision(number),
            "lease" | "ID" => {
                scope.learn_lease(number);
                scope.show_lease(number)
            }
            "cluster_id" | "raft_term" | "authRevision" | "dbSize" | "dbSizeInUse"
            | "raftIndex" | "raftTerm" | "raftAppliedIndex" | "leader" => "~".to_owned(),
            _ => text.to_owned(),
        };
    }
    let Ok(bytes) = STANDARD.decode(text) else { return text.to_owned() };
    let key = scope.show_key(&bytes);
    match name {
        _ if key.starts_with('/') => format!("<{key}>"),
        "key" | "value" | "range_end" => format!("<{}>", show_bytes(&bytes)),
        _ => text.to_owned(),
    }
}
