//! Resolves the host names of URLs.

use std::net::{SocketAddr, ToSocketAddrs};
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
        let found = url.host_port().to_socket_addrs().map(Iterator::collect::<Vec<SocketAddr>>);
        let error = match found {
            Ok(addresses) if !addresses.is_empty() => return Ok(addresses),
            Ok(_) => "the name has no address".to_owned(),
            Err(error) => error.to_string(),
        };
        if clock::now() >= deadline {
            return Err(error);
        }
        tracing::warn!(url = url.as_str(), error, "failed to resolve URL Host; retrying");
        std::thread::sleep(PAUSE);
    }
}
