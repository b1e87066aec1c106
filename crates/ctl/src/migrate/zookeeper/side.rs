//! The source or the target ensemble of a migration, and the requests that read many of its znodes at a time.
//!
//! Paths are relative to the root that the URL names; "" is the root itself.

use quorate_zookeeper::{Acl, Code, Read, Request, Response, Stat, Write};

use super::super::access::without_certificate;
use crate::client::zookeeper::{Connection, Location, Outcome, is_quorate};
use crate::error::Error;
use crate::flags::GlobalFlags;

/// The parts of a znode that are copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Node {
    pub(super) data: Option<Vec<u8>>,
    pub(super) acl: Vec<Acl>,
    /// How often its data was set.
    pub(super) version: i32,
    pub(super) has_children: bool,
}

/// A directory: its Stat, and the names of its children in order.
pub(super) type Listing = (Stat, Vec<String>);

/// The source or the target of a migration.
pub(super) struct Side {
    pub(super) connection: Connection,
    pub(super) location: Location,
    /// Whether the server accepts `RaiseCounters`, which raises a znode's version and sequence number in one request.
    pub(super) has_raise: bool,
}

impl Side {
    pub(super) async fn open(url: &str, flags: &GlobalFlags) -> Result<Side, Error> {
        let location = Location::parse(url)?;
        let connection = Connection::open(&location, flags).await?;
        Ok(Side { connection, location, has_raise: false })
    }

    /// Finds out whether versions and sequence numbers can be raised in one request. Quorate supports such a request,
    /// but may permit it only to ZooKeeper's superuser, `super`.
    pub(super) async fn find_raise(&mut self, flags: &GlobalFlags) -> Result<(), Error> {
        if is_quorate(self.connection.address(), &self.location, flags).await {
            // Probe with a request that changes nothing.
            let raise = Write::RaiseCounters { path: "/", version: 0, creates: 0 };
            self.has_raise = self.connection.call(&Request::Write(raise)).await?.is_ok();
        }
        Ok(())
    }

    /// Whether the server refuses a client that has neither a login nor a certificate. ACLs do not count, because they
    /// are copied.
    pub(super) async fn needs_credentials(&self, flags: &GlobalFlags) -> bool {
        let servers = vec![self.connection.address().to_owned()];
        let anonymous = Location { login: None, servers, ..self.location.clone() };
        let is_admitted = async {
            let mut connection = Connection::open(&anonymous, &without_certificate(flags)).await?;
            let read = Request::Read(Read::Exists { path: "/", watch: false });
            let outcome = connection.call(&read).await?;
            connection.close().await.ok();
            Ok::<_, Error>(matches!(outcome, Ok(_) | Err(Code::NoAuth)))
        };
        // A server refuses by closing the connection.
        !is_admitted.await.unwrap_or(false)
    }

    /// The number of children of the root, without `/zookeeper`.
    pub(super) async fn children(&mut self) -> Result<usize, Error> {
        let path = self.location.absolute("");
        let read = Read::GetChildren { path: &path, watch: false, has_stat: false };
        match self.connection.call(&Request::Read(read)).await? {
            Ok(Response::Children { names, .. }) => {
                Ok(names.iter().filter(|name| path != "/" || *name != "zookeeper").count())
            }
            Ok(_) | Err(Code::NoNode) => Ok(0),
            Err(code) => {
                let address = self.connection.address();
                Err(Error::General(format!("{address}: cannot list {path}: {code:?}")))
            }
        }
    }

    async fn read(&mut self, reads: &[Read<'_>]) -> Result<Vec<Outcome>, Error> {
        for read in reads {
            self.connection.queue(&Request::Read(read.clone()));
        }
        self.connection.flush().await
    }

    fn absolute(&self, paths: &[String]) -> Vec<String> {
        paths.iter().map(|path| self.location.absolute(path)).collect()
    }

    pub(super) async fn stats(
        &mut self,
        paths: &[String],
    ) -> Result<Vec<Result<Stat, Code>>, Error> {
        let paths = self.absolute(paths);
        let reads: Vec<_> = paths.iter().map(|path| Read::Exists { path, watch: false }).collect();
        let outcomes = self.read(&reads).await?.into_iter();
        Ok(outcomes.map(|outcome| outcome.and_then(stat)).collect())
    }

    pub(super) async fn nodes(
        &mut self,
        paths: &[String],
    ) -> Result<Vec<Result<Node, Code>>, Error> {
        let paths = self.absolute(paths);
        let read = |path| [Read::GetData { path, watch: false }, Read::GetAcl { path }];
        let reads: Vec<_> = paths.iter().flat_map(|path| read(path)).collect();
        let mut outcomes = self.read(&reads).await?.into_iter();
        let mut nodes = Vec::with_capacity(paths.len());
        while let (Some(data), Some(acl)) = (outcomes.next(), outcomes.next()) {
            nodes.push(data.and_then(|data| node(data, acl?)));
        }
        Ok(nodes)
    }

    pub(super) async fn listings(
        &mut self,
        paths: &[String],
    ) -> Result<Vec<Result<Listing, Code>>, Error> {
        let paths = self.absolute(paths);
        let read = |path| Read::GetChildren { path, watch: false, has_stat: true };
        let reads: Vec<_> = paths.iter().map(|path| read(path)).collect();
        let outcomes = self.read(&reads).await?.into_iter();
        let listing = |outcome: Outcome| match outcome? {
            Response::Children { names, stat: Some(stat) } => {
                let mut names: Vec<String> = names.iter().map(str::to_owned).collect();
                names.sort_unstable();
                Ok((stat, names))
            }
            _ => Err(Code::MarshallingError),
        };
        Ok(outcomes.map(listing).collect())
    }
}

fn stat(response: Response<'_>) -> Result<Stat, Code> {
    match response {
        Response::Stat(stat) => Ok(stat),
        _ => Err(Code::MarshallingError),
    }
}

fn node(data: Response<'_>, acl: Response<'_>) -> Result<Node, Code> {
    let (Response::Data { data, stat }, Response::Acl { mut acl, .. }) = (data, acl) else {
        return Err(Code::MarshallingError);
    };
    acl.sort_unstable();
    // Fail if the ACL is incomplete: without the ADMIN permission, servers hide password hashes.
    let is_hidden = |acl: &Acl| acl.id.scheme == "digest" && acl.id.id.ends_with(":x");
    if acl.iter().any(is_hidden) {
        return Err(Code::NoAuth);
    }
    let data = data.map(|data| data.into_owned());
    Ok(Node { data, acl, version: stat.version, has_children: stat.num_children > 0 })
}

/// Returns how many children were ever created under the node. This is the number that the next sequential child gets.
///
/// Every creation and every deletion of a child raises `cversion` by one. So `cversion` plus the number of existing
/// children is twice the number of creations. The sum has 32 bits, which is enough because ZooKeeper's sequence numbers
/// are below 2³¹.
pub(super) fn sequence(stat: &Stat) -> i64 {
    let twice = stat.cversion.cast_unsigned().wrapping_add(stat.num_children.cast_unsigned());
    i64::from(twice / 2)
}
