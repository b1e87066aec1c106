//! The files in `tests/fixtures/`, the format in which they hold whole directories, and members that run on them.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use prost::Message;

use crate::ctl::ctl;
use crate::server::{MemberAddresses, Server, program_under_test};

const LISTEN_FLAG: &str = "--listen-peer-urls=";

/// A packed directory.
#[derive(Clone, PartialEq, Message)]
struct Packed {
    #[prost(message, repeated, tag = "1")]
    files: Vec<PackedFile>,
}

#[derive(Clone, PartialEq, Message)]
struct PackedFile {
    /// Relative to the data directory; the path of a directory ends with a slash.
    #[prost(string, tag = "1")]
    path: String,
    #[prost(bytes = "bytes", tag = "2")]
    content: Bytes,
}

/// The directory of the fixtures.
pub fn folder() -> PathBuf {
    crate::repository().join("tests/fixtures")
}

/// Packs the directory `dir` into the content of a fixture.
pub fn pack(dir: &Path) -> Vec<u8> {
    let mut packed = Packed::default();
    collect(dir, dir, &mut packed);
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(&packed.encode_to_vec()).unwrap();
    encoder.finish().unwrap()
}

fn collect(root: &Path, dir: &Path, packed: &mut Packed) {
    let mut paths: Vec<PathBuf> =
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    for path in paths {
        let name = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
        if path.is_dir() {
            packed.files.push(PackedFile { path: format!("{name}/"), content: Bytes::new() });
            collect(root, &path, packed);
        } else {
            packed.files.push(PackedFile { path: name, content: fs::read(&path).unwrap().into() });
        }
    }
}

/// Unpacks a packed directory to `dir`.
pub fn unpack(archive: &Path, dir: &Path) {
    let mut bytes = Vec::new();
    GzDecoder::new(fs::File::open(archive).unwrap()).read_to_end(&mut bytes).unwrap();
    fs::create_dir_all(dir).unwrap();
    for file in Packed::decode(&bytes[..]).unwrap().files {
        let path = dir.join(&file.path);
        if file.path.ends_with('/') {
            fs::create_dir_all(path).unwrap();
        } else {
            fs::write(path, file.content).unwrap();
        }
    }
}

/// Ensures that only one test on this machine uses the peer URLs in the fixtures of clusters. The lock is an abstract socket,
/// because a lock file left behind by one user would lock out all other users.
pub async fn lock_addresses() -> UnixListener {
    let address = SocketAddr::from_abstract_name("quorate-upgrade-lock").unwrap();
    loop {
        match UnixListener::bind_addr(&address) {
            Err(error) if error.kind() == ErrorKind::AddrInUse => {}
            bound => return bound.unwrap(),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// A member that has joined the sole member of a fixture. It gets the old log or the old state from that member.
pub struct AddedMember {
    /// Its process.
    pub server: Server,
    /// The endpoint of the fixture's member, and the arguments that remove this one there.
    removal: (String, String),
}

impl AddedMember {
    /// The flag with which the fixture's member listens on a free port, instead of its stored peer URL.
    pub fn listen_flag() -> String {
        format!("{LISTEN_FLAG}{}", MemberAddresses::free("").peer_url)
    }

    /// Adds a member with `flags` to `sole`, which has the [`AddedMember::listen_flag`], and waits until it serves.
    /// `login` is the flag of `quoratectl` for root, or empty.
    pub async fn start(sole: &Server, login: &str, flags: &[&str]) -> AddedMember {
        let run = |line: String| ctl(sole.endpoint(), format!("{login} {line}").trim_start());
        let id_of = |name: &str| {
            let list = run("member list".to_owned());
            let line = list.lines().find(|line| line.contains(&format!(", {name}, "))).unwrap();
            line.split(',').next().unwrap().to_owned()
        };
        let launched = sole.launched();
        let peer_url = launched.extra.iter().find_map(|flag| flag.strip_prefix(LISTEN_FLAG));
        let peer_url = peer_url.unwrap().to_owned();
        run(format!("member update {} --peer-urls={peer_url}", id_of(&launched.addresses.name)));
        let added = MemberAddresses::free("added");
        run(format!("member add added --peer-urls={}", added.peer_url));
        let all = [MemberAddresses { peer_url, ..launched.addresses.clone() }, added.clone()];
        let flags = [flags, &["--initial-cluster-state=existing"]].concat();
        let mut server = Server::spawn(&program_under_test(), &added, &all, &flags);
        server.until_ready().await;
        let remove = format!("{login} member remove {}", id_of("added"));
        AddedMember { server, removal: (sole.endpoint().to_owned(), remove) }
    }

    /// Removes it, so that the fixture's member is alone again.
    pub fn remove(self) {
        let (endpoint, line) = &self.removal;
        ctl(endpoint, line.trim_start());
    }
}
