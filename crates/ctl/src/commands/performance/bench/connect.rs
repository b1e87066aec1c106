//! Opens the connections of a benchmark.

use std::time::Duration;

use tokio::time::timeout;

use crate::client::{Client, Session};
use crate::error::Error;

/// Opens `connections` sessions, round-robin over the endpoints, each within `deadline`.
pub(super) async fn connect(
    client: &Client,
    connections: usize,
    deadline: Duration,
) -> Result<Vec<Session>, Error> {
    let mut sessions = Vec::with_capacity(connections);
    for number in 0..connections {
        let session = timeout(deadline, client.session_at(number)).await;
        sessions.push(session.unwrap_or(Err(Error::Deadline))?);
    }
    Ok(sessions)
}
