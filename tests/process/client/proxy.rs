//! A TCP proxy in front of one member or several. The proxy can drop responses and close connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch::{Receiver, Sender, channel};
use tokio::task::JoinSet;

/// What the proxy does with its connections, including those that are open.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Forwards everything.
    Pass,
    /// Forwards requests, and discards responses.
    Mute,
    /// Closes all connections.
    Closed,
    /// Drops one in this many responses, by closing the connection instead of forwarding the response.
    Lossy(u32),
}

/// A running proxy. Dropping it closes its port and its connections.
pub(super) struct Proxy {
    pub(super) endpoint: String,
    mode: Sender<Mode>,
    lost: Arc<AtomicU64>,
    _task: JoinSet<()>,
}

impl Proxy {
    pub(super) async fn start(member: &str, seed: u64) -> Proxy {
        Proxy::balancing(&[member], seed).await
    }

    /// Sends new connections to `members` in turn, without checking their health.
    pub(super) async fn balancing(members: &[&str], seed: u64) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        let members: Vec<String> =
            members.iter().map(|member| member.replace("http://", "")).collect();
        let (mode, modes) = channel(Mode::Pass);
        let lost = Arc::new(AtomicU64::new(0));
        let mut link =
            Link { modes, lost: Arc::clone(&lost), random: fastrand::Rng::with_seed(seed) };
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            for member in members.iter().cycle() {
                let (client, _) = listener.accept().await.unwrap();
                connections.spawn(link.fork().forward(client, member.clone()));
                while connections.try_join_next().is_some() {}
            }
        });
        Proxy { endpoint, mode, lost, _task: task }
    }

    pub(super) fn set(&self, mode: Mode) {
        self.mode.send_replace(mode);
    }

    /// The number of connections that [`Mode::Lossy`] has closed.
    pub(super) fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }
}

/// The state of one connection.
struct Link {
    modes: Receiver<Mode>,
    lost: Arc<AtomicU64>,
    random: fastrand::Rng,
}

impl Link {
    fn fork(&mut self) -> Link {
        Link { modes: self.modes.clone(), lost: Arc::clone(&self.lost), random: self.random.fork() }
    }

    async fn forward(mut self, mut client: TcpStream, member: String) -> std::io::Result<()> {
        let mut member = TcpStream::connect(member).await?;
        client.set_nodelay(true)?;
        member.set_nodelay(true)?;
        let (mut requests, mut to_client) = client.split();
        let (mut responses, mut to_member) = member.split();
        let mut modes = self.modes.clone();
        let respond = async {
            let mut buffer = vec![0; 16 * 1024];
            loop {
                let count = responses.read(&mut buffer).await?;
                let mode = *self.modes.borrow();
                match mode {
                    _ if count == 0 => return Ok(()),
                    Mode::Mute | Mode::Closed => {}
                    Mode::Lossy(rate) if self.random.u32(..rate) == 0 => {
                        self.lost.fetch_add(1, Ordering::Relaxed);
                        return Ok(());
                    }
                    Mode::Pass | Mode::Lossy(_) => to_client.write_all(&buffer[..count]).await?,
                }
            }
        };
        tokio::select! {
            biased;
            _ = modes.wait_for(|mode| *mode == Mode::Closed) => Ok(()),
            result = tokio::io::copy(&mut requests, &mut to_member) => result.map(drop),
            result = respond => result,
        }
    }
}
