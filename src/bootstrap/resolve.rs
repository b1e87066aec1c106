//! Resolves the host names of URLs.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_base::config::Url;
use quorate_base::limits;
use quorate_tasks::clock;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

/// Resolves the host of a URL to at least one address. As in etcd, an unknown name is retried for a while: the name of
/// a new container, for example, may not be registered yet.
///
/// # Errors
/// If the name cannot be resolved within [`limits::PEER_NAMES_TIMEOUT`].
pub(crate) fn addresses(url: &Url) -> Result<Vec<SocketAddr>, String> {
    let deadline = clock::now() + limits::PEER_NAMES_TIMEOUT;
    loop {
        let error = match url.resolve() {
            Ok(addresses) => return Ok(addresses),
            Err(error) => error,
        };
        if clock::now() >= deadline {
            return Err(error);
        }
        tracing::warn!(url = url.as_str(), error, "failed to resolve URL Host; retrying");
        std::thread::sleep(PAUSE);
    }
}
