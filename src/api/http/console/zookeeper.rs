//! Znodes: their children page by page, the search in a subtree, and a znode's data, Stat and ACL. Also sessions.
//!
//! **Invariant:** znodes are read with ordinary ZooKeeper requests. ACLs are checked as if a client had connected from
//! the browser's address and sent the given credentials. As on the ZooKeeper port, the roles of the console's user
//! decide only whether it is admitted.

use quorate_state::{Access, Caller as User};
use quorate_zookeeper::{Caller, Children, Code, Read, Response, SessionInfo, Stat, Tree};
use quorate_zookeeper_server::KEYS;
use quorate_zookeeper_server::service::ZooKeeperService;
use serde::{Deserialize, Serialize};

use super::browser::Browser;
use super::refusal::Refusal;
use super::search::{Excerpt, Search, VALUE_BYTES_MAX, search_text};

/// A search descends this many levels at most, because each request opens all levels above its cursor again.
const LEVELS_MAX: usize = 64;

/// A request yields to the other tasks of its thread after examining this many znodes.
const ZNODES_PER_TURN: usize = 100;

/// A request may examine a limited number of names. Fetching a znode's children counts as one name per this many
/// children, because it copies only one pointer per block of names.
const CHILDREN_PER_NAME: usize = 1000;

/// Identities in an ACL are truncated to this length.
const ID_BYTES_MAX: usize = 512;

/// Further sessions are only counted.
const SESSIONS_MAX: usize = 1000;

#[derive(Deserialize)]
struct Login {
    user: String,
    password: String,
}

#[derive(Deserialize)]
pub(super) struct ChildrenRequest {
    login: Option<Login>,
    path: String,
    /// Without a search, the children are listed. A search lists each descendant whose relative path matches, or
    /// whose absolute path does if the text has a slash.
    #[serde(deserialize_with = "search_text")]
    search: String,
    /// The cursor: the last path that was examined, relative to `path`.
    after: Option<String>,
}

#[derive(Serialize)]
pub(super) struct Listing {
    znodes: Vec<Entry>,
    next: Option<String>,
    /// Whether the search has skipped the children of a znode, because of its ACL or its depth.
    has_skipped: bool,
}

#[derive(Serialize)]
struct Entry {
    path: String,
    /// `None` if the ACL does not allow reading.
    stat: Option<StatJson>,
}

#[derive(Deserialize)]
pub(super) struct ZnodeRequest {
    login: Option<Login>,
    path: String,
}

#[derive(Serialize)]
pub(super) struct Znode {
    /// The identities with which the znode was read, as `whoAmI` returns them.
    identities: Vec<String>,
    stat: StatJson,
    /// `None` if the ACL allows only reading the ACL.
    data: Option<Excerpt>,
    acl: Vec<AclEntry>,
    /// The owner of an ephemeral znode. Only root sees it, because no ZooKeeper request returns it.
    session: Option<Session>,
}

/// A Stat. Zxids and sessions are in hexadecimal, because JavaScript's numbers have only 53 bits.
#[derive(Serialize)]
struct StatJson {
    czxid: String,
    mzxid: String,
    pzxid: String,
    ctime_ms: i64,
    mtime_ms: i64,
    version: i32,
    cversion: i32,
    aversion: i32,
    ephemeral_owner: Option<String>,
    data_length: i32,
    num_children: i32,
}

#[derive(Serialize)]
struct AclEntry {
    scheme: String,
    id: String,
    permissions: i32,
}

#[derive(Serialize)]
struct Session {
    id: String,
    timeout_ms: u32,
    ephemerals: usize,
}

#[derive(Deserialize)]
pub(super) struct SessionsRequest {
    login: Option<Login>,
}

#[derive(Serialize)]
pub(super) struct Sessions {
    count: u64,
    sessions: Vec<Session>,
}

impl From<SessionInfo> for Session {
    fn from(session: SessionInfo) -> Session {
        Session {
            id: format!("{:#x}", session.id),
            timeout_ms: session.timeout_ms,
            ephemerals: session.ephemerals,
        }
    }
}

impl From<Stat> for StatJson {
    fn from(stat: Stat) -> StatJson {
        let hex = |number: i64| format!("{number:#x}");
        StatJson {
            czxid: hex(stat.czxid),
            mzxid: hex(stat.mzxid),
            pzxid: hex(stat.pzxid),
            ctime_ms: stat.ctime_ms,
            mtime_ms: stat.mtime_ms,
            version: stat.version,
            cversion: stat.cversion,
            aversion: stat.aversion,
            ephemeral_owner: (stat.ephemeral_owner != 0).then(|| hex(stat.ephemeral_owner)),
            data_length: stat.data_length,
            num_children: stat.num_children,
        }
    }
}

impl From<Code> for Refusal {
    fn from(code: Code) -> Refusal {
        match code {
            Code::NoNode => Refusal::missing("The znode does not exist."),
            Code::NoAuth => Refusal::denied("The ACL of this znode does not allow you to read it."),
            other => Refusal::invalid(format!("the znode cannot be read: {other:?}")),
        }
    }
}

/// The identities that the browser would have as a ZooKeeper client.
async fn caller(browser: &Browser<'_>, login: Option<&Login>) -> Result<Caller, Refusal> {
    browser.rules.zookeeper.check(browser.origin)?;
    let login = login.map(|login| (&*login.user, &*login.password));
    let is_reader = *browser.client.caller() != User::Anonymous
        && browser.member.access.permits(&browser.client, Access::Read(KEYS)).await.is_ok();
    browser.rules.zookeeper_api.caller(browser.address, login, is_reader).ok_or_else(|| {
        Refusal::denied(
            "Znodes need a login: a user whose role has the prefix zookeeper/, or the ZooKeeper credentials that this \
             member requires. See --quorate-zookeeper-protected-mode.",
        )
    })
}

fn children_of(tree: &Tree, caller: &Caller, path: &str) -> Result<Children, Code> {
    match tree.read(caller, &Read::GetChildren { path, watch: false, has_stat: false })? {
        Response::Children { names, .. } => Ok(names),
        other => unreachable!("unexpected response to getChildren: {other:?}"),
    }
}

fn stat_of(tree: &Tree, caller: &Caller, path: &str) -> Option<StatJson> {
    match tree.read(caller, &Read::Exists { path, watch: false }) {
        Ok(Response::Stat(stat)) => Some(stat.into()),
        _ => None,
    }
}

/// A znode whose children are being visited.
struct Level {
    /// The length of the znode's path, with a slash at the end.
    prefix_len: usize,
    children: Children,
    /// The last child that was visited; empty before the first.
    last: String,
}

/// A depth-first walk in the order of names.
struct Walk<'a> {
    browser: &'a Browser<'a>,
    caller: Caller,
    search: Search,
    /// The last path that was opened. The levels share it, because a path can be long.
    prefix: String,
    levels: Vec<Level>,
    has_skipped: bool,
}

impl Walk<'_> {
    /// Continues with the children of `path`.
    async fn open(&mut self, path: &str) -> Result<(), Code> {
        let read = |tree: &Tree| children_of(tree, &self.caller, path);
        let children = ZooKeeperService::of(self.browser.member).read_znodes(read).await?;
        self.search.count(children.len() / CHILDREN_PER_NAME, 0);
        self.prefix = if path == "/" { path.to_owned() } else { format!("{path}/") };
        self.levels.push(Level { prefix_len: self.prefix.len(), children, last: String::new() });
        Ok(())
    }

    /// Like `open`, but a znode that cannot be opened is skipped. Returns whether it was opened.
    async fn descend(&mut self, path: &str) -> bool {
        if self.levels.len() == LEVELS_MAX {
            self.has_skipped = true;
            return false;
        }
        let opened = self.open(path).await;
        self.has_skipped |= opened.is_err_and(|code| code != Code::NoNode);
        opened.is_ok()
    }

    /// Moves to the znode at the relative path `after`, or to where it was if it has been deleted.
    async fn resume(&mut self, after: &str, is_recursive: bool) {
        for name in after.split('/').filter(|name| !name.is_empty()) {
            let level = self.levels.last_mut().expect("the walk has opened its root");
            name.clone_into(&mut level.last);
            let path = format!("{}{name}", &self.prefix[..level.prefix_len]);
            if !is_recursive || !self.descend(&path).await {
                break;
            }
        }
    }

    /// Moves to the next znode, and returns its path.
    fn advance(&mut self) -> Option<String> {
        loop {
            let level = self.levels.last_mut()?;
            if let Some(name) = level.children.first_after(&level.last) {
                name.clone_into(&mut level.last);
                return Some(format!("{}{name}", &self.prefix[..level.prefix_len]));
            }
            self.levels.pop();
        }
    }
}

/// A page of the children of a znode, or of the descendants that match the search.
pub(super) async fn children(
    browser: &Browser<'_>,
    request: ChildrenRequest,
) -> Result<Listing, Refusal> {
    let caller = caller(browser, request.login.as_ref()).await?;
    let is_recursive = !request.search.is_empty();
    let is_absolute = request.search.contains('/');
    let search = Search::new(&request.search);
    let mut walk = Walk {
        browser,
        caller,
        search,
        prefix: String::new(),
        levels: Vec::new(),
        has_skipped: false,
    };
    walk.open(&request.path).await?;
    let prefix_len = walk.prefix.len();
    if let Some(after) = &request.after {
        walk.resume(after, is_recursive).await;
    }
    let mut znodes = Vec::new();
    let mut last = None;
    for examined in 1_usize.. {
        let Some(path) = walk.advance() else { break };
        // Examine at least one znode, so that every request makes progress.
        if last.is_some() && walk.search.is_done() {
            return Ok(Listing { znodes, next: last, has_skipped: walk.has_skipped });
        }
        let relative = &path[prefix_len..];
        let compared = if is_absolute { &path } else { relative };
        walk.search.count(0, path.len() - compared.len());
        if walk.search.matches(compared.as_bytes()) {
            let stat = ZooKeeperService::of(browser.member)
                .read_znodes(|tree| stat_of(tree, &walk.caller, &path))
                .await;
            znodes.push(Entry { path: path.clone(), stat });
        }
        if is_recursive {
            walk.descend(&path).await;
        }
        last = Some(relative.to_owned());
        if examined.is_multiple_of(ZNODES_PER_TURN) {
            tokio::task::yield_now().await;
        }
    }
    Ok(Listing { znodes, next: None, has_skipped: walk.has_skipped })
}

/// A znode with the beginning of its data.
pub(super) async fn znode(browser: &Browser<'_>, request: ZnodeRequest) -> Result<Znode, Refusal> {
    let caller = caller(browser, request.login.as_ref()).await?;
    let is_root = browser.member.access.permits(&browser.client, Access::Root).await.is_ok();
    let path = &*request.path;
    let read = |tree: &Tree| -> Result<Znode, Code> {
        let Response::Acl { acl, stat } = tree.read(&caller, &Read::GetAcl { path })? else {
            unreachable!("getAcl returns an ACL")
        };
        let data = match tree.read(&caller, &Read::GetData { path, watch: false }) {
            Ok(Response::Data { data, .. }) => {
                Some(Excerpt::new(data.as_deref().unwrap_or_default(), VALUE_BYTES_MAX))
            }
            _ => None,
        };
        let acl = acl.iter().map(|entry| AclEntry {
            scheme: entry.id.scheme.clone(),
            id: entry.id.id[..entry.id.id.floor_char_boundary(ID_BYTES_MAX)].to_owned(),
            permissions: entry.permissions,
        });
        let session = tree.session(stat.ephemeral_owner).filter(|_| is_root);
        Ok(Znode {
            identities: caller
                .ids
                .iter()
                .map(|id| format!("{}:{}", id.scheme, id.user()))
                .collect(),
            stat: stat.into(),
            data,
            acl: acl.collect(),
            session: session.map(Session::from),
        })
    };
    Ok(ZooKeeperService::of(browser.member).read_znodes(read).await?)
}

/// The first sessions by id. The paths of their znodes are left out, because ACLs apply even to root.
pub(super) async fn sessions(
    browser: &Browser<'_>,
    request: SessionsRequest,
) -> Result<Sessions, Refusal> {
    caller(browser, request.login.as_ref()).await?;
    if browser.member.access.permits(&browser.client, Access::Root).await.is_err() {
        return Err(Refusal::denied("Only root may list sessions."));
    }
    let read = |tree: &Tree| Sessions {
        count: tree.figures().sessions,
        sessions: tree.sessions().take(SESSIONS_MAX).map(Session::from).collect(),
    };
    Ok(ZooKeeperService::of(browser.member).read_znodes(read).await)
}
