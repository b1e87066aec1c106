//! Resolves the host names of other members.
//!
//! A lookup blocks its thread and cannot be canceled. While a name server is silent, every attempt to connect would
//! leave one behind in tokio's blocking pool, which also reads the log and applies long entries.
//!
//! **Invariant:** each name has at most one lookup in progress, on a thread of its own.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::Shared;
use parking_lot::Mutex;
use quorate_tasks as tasks;
use tokio::sync::oneshot;

type Lookup = Shared<oneshot::Receiver<Result<Vec<SocketAddr>, String>>>;

/// The lookups in progress, by name. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Resolver(Arc<Mutex<BTreeMap<String, Lookup>>>);

impl Resolver {
    /// The addresses of `host_port`.
    pub(super) async fn resolve(&self, host_port: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = host_port.parse() {
            return Ok(vec![address]);
        }
        let lookup = self.join_or_begin(host_port, |name| Ok(name.to_socket_addrs()?.collect()));
        lookup.await.map_err(io::Error::other)?.map_err(io::Error::other)
    }

    fn join_or_begin(
        &self,
        name: &str,
        look_up: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
    ) -> Lookup {
        let mut lookups = self.0.lock();
        if let Some(lookup) = lookups.get(name) {
            return lookup.clone();
        }
        let (sender, receiver) = oneshot::channel();
        let lookup = receiver.shared();
        lookups.insert(name.to_owned(), lookup.clone());
        let resolver = self.clone();
        let name = name.to_owned();
        drop(tasks::spawn_thread("resolver", move || {
            let addresses = look_up(&name).map_err(|error| error.to_string());
            resolver.0.lock().remove(&name);
            // All callers may have given up.
            sender.send(addresses).ok();
        }));
        lookup
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn callers_share_a_lookup_that_hangs() {
        let resolver = Resolver::default();
        let (respond, responded) = std::sync::mpsc::channel();
        drop(resolver.join_or_begin("a:1", move |_| responded.recv().unwrap()));
        let second = resolver.join_or_begin("a:1", |_| Ok(Vec::new()));
        assert!(resolver.join_or_begin("b:1", |_| Ok(Vec::new())).await.unwrap().is_ok());
        respond.send(Err(io::Error::other("no such host"))).unwrap();
        assert_eq!(second.await.unwrap().unwrap_err(), "no such host");
        let third = resolver.join_or_begin("a:1", |_| Ok(Vec::new()));
        assert!(third.await.unwrap().is_ok(), "results are not cached");
    }
}
