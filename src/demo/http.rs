//! A minimal blocking HTTP client for the demo's own members.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use serde_json::Value;

/// The timeout for the demo's own requests, which usually take a few milliseconds.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Connects to a port of a member.
pub(super) fn connect(port: u16) -> io::Result<TcpStream> {
    let socket = TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, port).into(), TIMEOUT)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    Ok(socket)
}

/// Reads a page.
pub(super) fn get(port: u16, path: &str) -> io::Result<String> {
    send(port, &format!("GET {path} HTTP/1.0\r\n"), "")
}

/// Posts JSON, and parses the response. Each line of `headers` must end with CRLF.
pub(super) fn post(port: u16, path: &str, headers: &str, body: &Value) -> io::Result<Value> {
    let response = send(port, &format!("POST {path} HTTP/1.0\r\n{headers}"), &body.to_string())?;
    Ok(serde_json::from_str(&response)?)
}

/// Returns the body of the response. Any status other than 200 is an error, whose message is that body.
fn send(port: u16, head: &str, body: &str) -> io::Result<String> {
    let mut socket = connect(port)?;
    let length = body.len();
    let request = format!("{head}Host: localhost\r\nContent-Length: {length}\r\n\r\n{body}");
    socket.write_all(request.as_bytes())?;
    let mut response = String::new();
    socket.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or(("", "no response"));
    match head.split(' ').nth(1) {
        Some("200") => Ok(body.to_owned()),
        _ => Err(io::Error::other(body.to_owned())),
    }
}
