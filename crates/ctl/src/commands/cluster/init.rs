//! `member init`: allows a member to form a new cluster, with `--quorate-self-repair` or after a failed restore.
//!
//! The permission is a file in the data directory, not a setting, so that it is lost together with the data.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use crate::error::{Error, at};
use crate::local;

/// Interval at which the command looks for the directory of a member that is starting.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Creates the permission file in `data_dir`. Waits up to `timeout` for the member to create that directory, so that
/// the directory has the right owner, and a mistyped path is noticed.
pub(super) async fn run(
    data_dir: &Path,
    timeout: Duration,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let member = data_dir.join("member");
    let created = async {
        while !member.try_exists().map_err(at(&member))? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok::<_, Error>(())
    };
    let dir = data_dir.display();
    tokio::time::timeout(timeout, created).await.map_err(|_| {
        Error::BadArgs(format!("no member has started with --data-dir={dir}; start it first"))
    })??;
    let identity = member.join("IDENTITY");
    if identity.try_exists().map_err(at(&identity))? {
        return Ok(writeln!(out, "The member in {dir} already belongs to a cluster")?);
    }
    let permission = member.join("INIT");
    local::create_private(&permission).and_then(|file| file.sync_all()).map_err(at(&permission))?;
    Ok(writeln!(out, "The member in {dir} may form a new cluster")?)
}
