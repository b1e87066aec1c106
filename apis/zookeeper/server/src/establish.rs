//! The first message of a connection: a request for a session, or a four-letter word.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_tasks::clock;
use quorate_tls::subject;
use quorate_zookeeper::words::word;
use quorate_zookeeper::{
    Command, ConnectRequest, ConnectResponse, Grant, Id, PASSWORD_BYTES, Password,
};
use ring::rand::{SecureRandom, SystemRandom};

use super::connection::Connection;
use super::server::ZooKeeperApi;
use super::service::{ConnectionStatistics, Registration, Rejection};
use super::session::{End, Session};
use super::words;

/// How long a client may take to send its first message, as in ZooKeeper.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The client's certificate, or `None` without `--client-cert-auth`. With that flag, the certificate's subject is an
/// identity of the client, even if the subject has no common name.
fn trusted_certificate<'c>(api: &ZooKeeperApi, connection: &'c Connection) -> Option<&'c [u8]> {
    connection.certificate().filter(|_| api.config.trusts_certificates)
}

/// Handles the first message. `None` if the connection is to be closed afterwards.
pub(super) async fn open_session(
    api: &Arc<ZooKeeperApi>,
    connection: &mut Connection,
    from: SocketAddr,
) -> Result<Option<Session>, End> {
    let request = tokio::time::timeout(FIRST_MESSAGE_TIMEOUT, first_message(connection)).await;
    let request = match request.map_err(|_| End::Closed("the client sent no request in time"))?? {
        FirstMessage::Connect(request) => request,
        FirstMessage::Word(word) => {
            let has_certificate = trusted_certificate(api, connection).is_some();
            connection.output = words::answer(api, word, from, has_certificate).await.into_bytes();
            connection.send().await;
            return Ok(None);
        }
    };
    let settings = &api.config.settings;
    let timeout_ms =
        request.timeout_ms.clamp(settings.session_timeout_ms_min, settings.session_timeout_ms_max);
    let open_timeout = Duration::from_millis(u64::from(timeout_ms.unsigned_abs()));
    let command = match (request.session, request.password) {
        (0, _) => Command::CreateSession { password: new_password()?, timeout_ms },
        (session, Some(password)) => Command::MoveSession { session, password, timeout_ms },
        (_, None) => return refuse(connection, &request).await,
    };
    let ids = identities(from, trusted_certificate(api, connection));
    if api.config.never_admits(&ids, api.member.access.is_auth_enabled()) {
        return Err(End::Closed("protected mode refuses clients on other machines"));
    }
    let statistics = new_statistics(connection, from);
    let client = api.client();
    let register = |grant: &Grant| Registration {
        session: grant.session,
        epoch: grant.epoch,
        timeout_ms,
        ids: ids.clone(),
        sees_all: settings.rules.skips_acl,
        statistics: Arc::clone(&statistics),
    };
    let last_zxid = request.last_zxid_seen;
    let opened = api.service.open_session(&client, command, last_zxid, register);
    let opened = tokio::select! {
        biased;
        opened = tokio::time::timeout(open_timeout, opened) => opened.ok(),
        () = without_leader(api, open_timeout / 3) => None,
        () = api.member.node().health.wait_out_of_service(true) => None,
    };
    let (grant, link) = match opened.ok_or(End::Closed("no session could be opened in time"))? {
        Ok(opened) => opened,
        Err(Rejection::Expired) => return refuse(connection, &request).await,
        Err(rejection) => {
            // Warn in this case: clients retry forever, so an operator has to act.
            if let Rejection::Behind(..) = rejection {
                tracing::warn!(%from, reason = %rejection, "refused a ZooKeeper client");
            }
            return Err(End::Rejected(rejection));
        }
    };
    let response = ConnectResponse {
        timeout_ms,
        session: grant.session,
        password: grant.password,
        read_only: request.read_only.map(|_| false),
    };
    response.encode(&mut connection.output);
    let mut session = Session::new(Arc::clone(api), link, grant, ids, statistics);
    session.client = client.with_address(Some(from.ip()));
    Ok(Some(session))
}

fn new_statistics(connection: &Connection, from: SocketAddr) -> Arc<ConnectionStatistics> {
    Arc::new(ConnectionStatistics {
        address: SocketAddr::new(from.ip().to_canonical(), from.port()).to_string(),
        is_secure: connection.is_secure(),
        established_ms: clock::unix_ms(),
        ..ConnectionStatistics::default()
    })
}

/// Waits until the member has been without a leader for `time`. The client should then try another member.
async fn without_leader(api: &ZooKeeperApi, time: Duration) {
    let mut has_leader = api.member.node().watch_has_leader();
    // Also return if `wait_for` fails, which happens when the member stops.
    while has_leader.wait_for(|has_leader| !has_leader).await.is_ok() {
        let back = has_leader.wait_for(|has_leader| *has_leader);
        if !matches!(tokio::time::timeout(time, back).await, Ok(Ok(_))) {
            return;
        }
    }
}

enum FirstMessage {
    Connect(ConnectRequest),
    Word(&'static str),
}

async fn first_message(connection: &mut Connection) -> Result<FirstMessage, End> {
    loop {
        if let Some(word) = connection.head().and_then(word) {
            return Ok(FirstMessage::Word(word));
        }
        if let Some(frame) = connection.next_frame().map_err(End::TooLong)? {
            let request = ConnectRequest::decode(&frame);
            return request.map(FirstMessage::Connect).ok_or(End::Malformed);
        }
        if !connection.receive().await? {
            return Err(End::Disconnected);
        }
    }
}

/// Tells the client that its session has expired.
async fn refuse(
    connection: &mut Connection,
    request: &ConnectRequest,
) -> Result<Option<Session>, End> {
    let read_only = request.read_only.map(|_| false);
    ConnectResponse { read_only, ..ConnectResponse::default() }.encode(&mut connection.output);
    connection.send().await;
    Ok(None)
}

/// The identities that a client has without authentication: its address, and the subject of its certificate.
fn identities(from: SocketAddr, certificate: Option<&[u8]>) -> Vec<Id> {
    let address = Id::new("ip", &from.ip().to_canonical().to_string());
    let holder = certificate.and_then(subject).map(|subject| Id::new("x509", &subject));
    [address].into_iter().chain(holder).collect()
}

fn new_password() -> Result<Password, End> {
    let mut password = [0; PASSWORD_BYTES];
    let filled = SystemRandom::new().fill(&mut password);
    filled.map_err(|_| End::Closed("the system's random number generator failed"))?;
    Ok(password)
}
