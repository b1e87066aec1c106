//! Blocking requests to the demo's own members.

use std::io;
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use http::{Request, StatusCode, request};
use quorate_tasks as tasks;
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
    send(port, Request::get(path), String::new())
}

/// Posts JSON, and parses the response.
pub(super) fn post(
    port: u16,
    path: &str,
    headers: &[(&str, &str)],
    body: &Value,
) -> io::Result<Value> {
    let request =
        headers.iter().fold(Request::post(path), |it, &(name, value)| it.header(name, value));
    Ok(serde_json::from_str(&send(port, request, body.to_string())?)?)
}

/// Returns the body of the response. Any status other than 200 is an error, whose message is that body.
fn send(port: u16, request: request::Builder, body: String) -> io::Result<String> {
    let exchange = async {
        let socket = tokio::net::TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        quorate_http1::send(socket, "localhost", request, body.into()).await
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let response =
        tasks::block_on(&runtime, async { tokio::time::timeout(TIMEOUT, exchange).await? })?;
    let (head, body) = response.into_parts();
    let body = String::from_utf8(body.into()).map_err(io::Error::other)?;
    if head.status == StatusCode::OK { Ok(body) } else { Err(io::Error::other(body)) }
}
