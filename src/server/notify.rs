//! Notifies systemd that the member is ready (`Type=notify`), what it waits for until then, and of its notices.
//!
//! systemd passes the path of a datagram socket in `NOTIFY_SOCKET`. Without that variable, nothing is sent.

use std::convert::Infallible;
use std::env;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use quorate_base::notices::{Board, Finding, Sentences};
use quorate_member::Member;
use quorate_raft::{Node, Problem, Waiting};

use crate::notices;

/// A shorter wait is part of an ordinary start, and is not reported.
const WAIT_MIN: Duration = Duration::from_secs(2);

/// A shorter wait may be one for an election. The start then lasts until the member votes, so that a rollout can rely on
/// that.
const OPERATOR_WAIT_MIN: Duration = Duration::from_secs(5);

/// Sets the line that `systemctl status` shows.
pub(super) fn status(text: &str) {
    notify(&status_message(text));
}

/// The text may have the names of members. A line feed in one would begin another assignment.
fn status_message(text: &str) -> String {
    format!("STATUS={}", quorate_base::logging::escape_controls(text))
}

/// Keeps the status up to date. All users of the machine can read it.
#[derive(Default)]
pub(super) struct Status {
    /// `None` before the first one, which is sent even if it is empty, because it replaces that of the previous phase.
    shown: Option<String>,
}

impl Status {
    /// Shows `findings`, and then what the start `waits_for`, unless one of them says that.
    pub(super) fn show(&mut self, findings: &[Finding], waits_for: Option<&str>) {
        let describe = |finding: &Finding| Sentences(&finding.to_notice(false)).to_string();
        let mut parts = Vec::from_iter(findings.iter().map(describe));
        let is_new = |text: &&str| findings.iter().all(|finding| finding.text != *text);
        parts.extend(waits_for.filter(is_new).map(str::to_owned));
        let text = parts.join(" | ");
        if self.shown.as_ref() != Some(&text) {
            status(&text);
            self.shown = Some(text);
        }
    }
}

/// Reports what the start waits for, if it takes long. Never returns.
///
/// With `waits_for_operator`, a long wait also ends the unit's start. Otherwise it would block the boot, or the
/// provisioning run whose next step ends the wait.
pub(super) async fn report_wait(
    waiting: &Waiting,
    board: &Board,
    waits_for_operator: bool,
) -> Infallible {
    let show_reasons = async {
        tokio::time::sleep(WAIT_MIN).await;
        let mut status = Status::default();
        loop {
            let reason = waiting.reason();
            let checking = "checking the data, and asking the other members about it";
            status.show(&board.findings(), Some(reason.as_deref().unwrap_or(checking)));
            tokio::time::sleep(notices::TICK).await;
        }
    };
    let end_start = async {
        waiting.until(true).await;
        let is_short = tokio::time::timeout(OPERATOR_WAIT_MIN, waiting.until(false)).await.is_ok();
        if waits_for_operator && !is_short {
            notify("READY=1");
        }
        std::future::pending().await
    };
    tokio::select! {
        never = show_reasons => never,
        never = end_start => never,
    }
}

/// Reports that the member serves clients. A rollout must not move on from a damaged member, so that one stays starting.
pub(super) async fn report_ready(node: &Node) {
    let is_fit = |_| !node.health.status().has(Problem::Damaged) || node.members().len() == 1;
    node.health.wait_for(is_fit).await;
    notify("READY=1");
}

/// Keeps the status equal to the notices of `member`.
pub(super) async fn show_notices(member: &Member) -> Infallible {
    let mut health = member.node().health.watch();
    let mut status = Status::default();
    while env::var_os("NOTIFY_SOCKET").is_some() {
        status.show(&notices::current(member, member.node().peers().metrics()), None);
        // Do not wait for a tick if the health changes: a damaged member may restart before it.
        drop(tokio::time::timeout(notices::TICK, health.changed()).await);
    }
    std::future::pending().await
}

fn notify(message: &str) {
    let Some(socket) = env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else { return };
    // As in etcd, a failure is only logged.
    if let Err(error) = send(&socket, message.as_bytes()) {
        tracing::error!(%error, "failed to notify systemd for readiness");
    }
}

fn send(socket: &OsStr, message: &[u8]) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => quorate_os::abstract_socket(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(message, &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn supports_path_and_abstract_sockets() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let name = format!("@quorate-{}-{}", std::process::id(), fastrand::u64(..));
        let abstract_address = quorate_os::abstract_socket(&name.as_bytes()[1..]).unwrap();
        let sockets = [
            (path.as_os_str(), UnixDatagram::bind(&path).unwrap()),
            (OsStr::new(&name), UnixDatagram::bind_addr(&abstract_address).unwrap()),
        ];
        for (name, socket) in sockets {
            send(name, b"READY=1").unwrap();
            let mut text = [0; 16];
            assert_eq!(socket.recv(&mut text).unwrap(), 7);
            assert_eq!(&text[..7], b"READY=1");
        }
        assert!(send(OsStr::new("/no/such/socket"), b"").is_err());
    }

    #[test]
    fn status_is_one_line_without_control_characters() {
        assert_eq!(status_message("a\x1b\nREADY=1"), r"STATUS=a\u001b\nREADY=1");
    }
}
