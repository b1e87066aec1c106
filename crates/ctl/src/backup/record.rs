//! Records in the cluster that a backup is current, so that the members can report one that has stopped; and `backup
//! dismiss`.
//!
//! The backup never depends on a record: etcd lacks the call, and a cluster refuses it during an upgrade.

use std::convert::Infallible;
use std::io::Write;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use quorate_proto::quorate::operate::RecordBackupRequest;
use quorate_proto::quorate::operate::operate_client::OperateClient;
use tokio::time::sleep;
use tonic::Code;

use super::store::Location;
use crate::client::{Client, Repeat, Session, now};
use crate::error::Error;
use crate::flags::GlobalFlags;

const INTERVAL: Duration = Duration::from_mins(10);

/// The members report the backup after this time without a record.
const VALID_SECONDS: u32 = 3600;

const RETRY_DELAY: Duration = Duration::from_secs(30);

/// How often the uploader is asked whether the backup is current.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The cluster keeps this much of a location.
const LOCATION_BYTES_MAX: usize = 512;

/// Records a success at intervals, for as long as `current_chain` returns one. A new chain is recorded at once, because
/// the cluster may have been restored with an old record.
pub(super) async fn keep_recorded(
    client: &Client,
    location: &Location,
    current_chain: impl Fn() -> Option<Rc<str>>,
) -> Infallible {
    // The uploader explains failures of the cluster.
    client.set_explains(false);
    let mut recorded_chain = None;
    let mut due_at = now();
    loop {
        let chain = current_chain();
        if chain.is_some() && (chain != recorded_chain || now() >= due_at) {
            let delay = match record(client, name_of(location), VALID_SECONDS).await {
                Ok(()) => INTERVAL,
                Err(Error::Rpc(status)) if status.code() == Code::Unimplemented => INTERVAL,
                Err(_) => RETRY_DELAY,
            };
            recorded_chain = chain;
            due_at = now() + delay;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Runs `backup dismiss`.
pub(crate) async fn dismiss(
    location: Option<&Path>,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let name = location.map(Location::parse).transpose()?.as_ref().map(name_of);
    let outcome = match record(&Client::new(flags)?, name.clone().unwrap_or_default(), 0).await {
        Ok(()) => "The members no longer expect that backup, unless it runs again",
        Err(Error::Rpc(status)) if status.code() == Code::NotFound => match name {
            Some(name) => return Err(Error::General(format!("no backup to {name} is known"))),
            None => "No backup has stopped",
        },
        Err(error) => return Err(error),
    };
    Ok(writeln!(out, "{outcome}")?)
}

async fn record(client: &Client, location: String, valid_seconds: u32) -> Result<(), Error> {
    let call = |session: Session, request| async move {
        OperateClient::new(session.channel).record_backup(request).await
    };
    client
        .call(Repeat::Safe, &RecordBackupRequest { location, valid_seconds }, call)
        .await
        .map(drop)
}

/// The name by which the cluster knows the backup, whatever the working directory is.
fn name_of(location: &Location) -> String {
    let absolute = location.directory().and_then(|dir| std::path::absolute(dir).ok());
    let name = absolute.map_or_else(|| location.to_string(), |dir| dir.display().to_string());
    let name = name.strip_suffix('/').unwrap_or(&name);
    name[..name.floor_char_boundary(LOCATION_BYTES_MAX)].to_owned()
}
