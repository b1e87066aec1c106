//! A TCP relay that holds back all data while a link is cut, as a network partition does.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicIsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::Duration;

/// The number of links that are cut in this process.
static CUTS: AtomicIsize = AtomicIsize::new(0);

/// The network link of one process.
#[derive(Clone, Default)]
pub struct Link(Arc<AtomicBool>);

impl Link {
    pub fn set_cut(&self, is_cut: bool) {
        let was_cut = self.0.swap(is_cut, Ordering::SeqCst);
        CUTS.fetch_add(isize::from(is_cut) - isize::from(was_cut), Ordering::SeqCst);
    }

    fn is_cut(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

/// Forwards connections until it is dropped.
pub struct Relay {
    address: SocketAddr,
    is_dropped: Arc<AtomicBool>,
    is_refusing: Arc<AtomicBool>,
    /// Each of the two threads of a connection holds a clone, and so does the one that accepts.
    threads: Arc<()>,
}

impl Relay {
    /// Forwards to the URL `target`. Given the source port of a connection, `route` returns the links that the
    /// connection passes through. It is called only while some link is cut, because [`port_owner`] can take longer than
    /// members wait for a new connection.
    pub fn start(target: &str, route: impl Fn(u16) -> Vec<Link> + Send + Sync + 'static) -> Relay {
        let route = Arc::new(route);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let relay = Relay {
            address: listener.local_addr().unwrap(),
            is_dropped: Arc::default(),
            is_refusing: Arc::default(),
            threads: Arc::default(),
        };
        let threads = Arc::clone(&relay.threads);
        let is_refusing = Arc::clone(&relay.is_refusing);
        let is_dropped = Arc::clone(&relay.is_dropped);
        let target = target.trim_start_matches("http://").to_owned();
        spawn(move || {
            while let Ok((client, source)) = listener.accept()
                && !is_dropped.load(Ordering::SeqCst)
            {
                if is_refusing.load(Ordering::SeqCst) {
                    continue;
                }
                let Ok(server) = TcpStream::connect(&target) else { continue };
                let route = Arc::clone(&route);
                let links = Arc::new(LazyLock::new(move || route(source.port())));
                for (from, to) in [(&client, &server), (&server, &client)] {
                    let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                    let (links, is_dropped) = (Arc::clone(&links), Arc::clone(&is_dropped));
                    let is_held = move || {
                        CUTS.load(Ordering::SeqCst) > 0
                            && links.iter().any(Link::is_cut)
                            && !is_dropped.load(Ordering::SeqCst)
                    };
                    let thread = Arc::clone(&threads);
                    spawn(move || {
                        copy(from, to, is_held);
                        drop(thread);
                    });
                }
            }
        });
        relay
    }

    /// Forwards to the URL `target` over one link.
    pub fn with_link(target: &str) -> (Relay, Link) {
        let link = Link::default();
        let links = vec![link.clone()];
        (Relay::start(target, move |_| links.clone()), link)
    }

    /// Sets whether new connections are closed at once. Open ones keep working.
    pub fn set_refusing(&self, is_refusing: bool) {
        self.is_refusing.store(is_refusing, Ordering::SeqCst);
    }

    /// The number of open connections.
    pub fn connections(&self) -> usize {
        Arc::strong_count(&self.threads) / 2 - 1
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::SeqCst);
        // Wakes the thread that accepts connections.
        TcpStream::connect(self.address).ok();
    }
}

/// The index of the process in `pids` that has a TCP socket with this local port.
pub fn port_owner(pids: &[u32], port: u16) -> Option<usize> {
    let table = fs::read_to_string("/proc/net/tcp").unwrap();
    let local = format!(": 0100007F:{port:04X} ");
    let inodes = table.split(&local).skip(1).filter_map(|rest| rest.split_whitespace().nth(7));
    let sockets: Vec<PathBuf> = inodes.map(|inode| format!("socket:[{inode}]").into()).collect();
    pids.iter().position(|pid| {
        let mut files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        files.any(|file| fs::read_link(file.path()).is_ok_and(|it| sockets.contains(&it)))
    })
}

fn spawn(work: impl FnOnce() + Send + 'static) {
    thread::Builder::new().name("relay".to_owned()).spawn(work).unwrap();
}

fn copy(mut from: TcpStream, mut to: TcpStream, is_held: impl Fn() -> bool) {
    to.set_nodelay(true).ok();
    let mut buffer = vec![0; 16 * 1024];
    loop {
        let length = from.read(&mut buffer).unwrap_or(0);
        while is_held() {
            thread::sleep(Duration::from_millis(10));
        }
        if length == 0 || to.write_all(&buffer[..length]).is_err() {
            to.shutdown(Shutdown::Both).ok();
            return;
        }
    }
}
