//! Keeps a migration from copying protected data to a target that serves everybody.
//!
//! Logins and settings are not copied, and the flags do not show what a server requires: it may accept a login that it
//! does not need. So each side is tried without credentials.

use futures_util::future::select_ok;
use quorate_proto::etcdserverpb::AuthenticateRequest;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use tokio::time::timeout;
use tonic::{Code, Request, Response, Status};

use crate::client::{Client, Session, metrics, tls};
use crate::error::Error;
use crate::flags::GlobalFlags;

/// The refusal of a target that does not ask for the `credentials` that the source needs.
pub(super) fn open_target(credentials: &str) -> Error {
    Error::Hinted {
        text: format!(
            "the source needs {credentials}, but the target would serve its data to clients without one"
        ),
        hint: "Create the users of the target and run `quoratectl auth enable`, or pass --allow-open-target."
            .to_owned(),
    }
}

/// `flags` without the client certificate. Connections that had TLS keep it.
pub(super) fn without_certificate(flags: &GlobalFlags) -> GlobalFlags {
    let insecure_transport = !tls::is_wanted(flags);
    GlobalFlags { cert: None, key: None, insecure_transport, ..flags.clone() }
}

/// Whether authentication is enabled, judging by the reason for which a `nameless` login fails. That needs no
/// permission, and unlike AuthStatus, it is safe with etcd 3.4.
pub(super) async fn needs_login(
    session: Session,
    nameless: Request<AuthenticateRequest>,
) -> Result<Response<bool>, Status> {
    match AuthClient::new(session.channel).authenticate(nameless).await {
        Err(status) if status.code() == Code::FailedPrecondition => Ok(Response::new(false)),
        Err(status) if status.code() != Code::InvalidArgument => Err(status),
        _ => Ok(Response::new(true)),
    }
}

/// Whether the etcd or Quorate `source` needs a client certificate, and `target` does not. Each comes with its flags.
pub(super) async fn only_source_needs_certificate(
    source: (&Client, &GlobalFlags),
    target: (&Client, &GlobalFlags),
) -> Result<bool, Error> {
    if source.1.cert.is_none() {
        return Ok(false);
    }
    let admits_anybody = async |(client, flags): (&Client, &GlobalFlags)| {
        Ok::<_, Error>(responds(&client.like(&without_certificate(flags))?, flags).await)
    };
    Ok(admits_anybody(target).await?
        && !admits_anybody(source).await?
        && responds(source.0, source.1).await)
}

/// Whether any endpoint responds to HTTP, with whatever status.
async fn responds(client: &Client, flags: &GlobalFlags) -> bool {
    let pages = client.dialers().map(|dialer| Box::pin(metrics::get(dialer, "/version")));
    let first = timeout(flags.command_timeout, select_ok(pages)).await;
    matches!(first, Ok(Ok(_)))
}
