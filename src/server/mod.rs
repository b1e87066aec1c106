//! The server: opens the data, starts the threads, serves clients and peers, and shuts down in order.
//!
//! ```text
//!   worker threads (one per core)     raft thread                  log writer, storage writer
//!   hyper HTTP/2 ─ api ─ member ────► proposer ─ openraft ─ apply   (own threads)
//!          ◄──────── batches of replies ─────────┘
//! ```
//!
//! Each worker thread has a single-threaded runtime and its own share of the client connections. A request stays on
//! its worker; only batches of commands and replies move between worker threads and the raft thread.
//!
//! A signal such as SIGTERM stops the member in these steps, which `shut_down` runs:
//!
//! 1. Client connections are told to close, and get a moment to do so.
//! 2. New writes are refused, and those in progress are completed.
//! 3. A leader hands over, which may take up to 1.5 election timeouts.
//! 4. Raft stops.
//! 5. The connections get another moment to send their last responses, and the audit log is closed.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_base::config::{self, Config};
use quorate_base::data_dir::{self, DataDir};
use quorate_base::memory::Account;
use quorate_base::metrics::Metrics;
use quorate_base::tls::{Tls, TlsError};
use quorate_dynamodb_server::service::DynamoDbService;
use quorate_member::{AuditLog, AuditLogError, Member, Worker, WorkerThread};
use quorate_raft::{Problem, TcpConnector, Timeouts};
use quorate_redis_server::service::{RedisPort, RedisService};
use quorate_redis_server::{ClientRegistry, disconnect_when_out_of_service};
use quorate_state::level;
use quorate_tasks as tasks;
use quorate_zookeeper_server::check_mechanism;
use quorate_zookeeper_server::service::ZooKeeperService;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{oneshot, watch};

use crate::api::etcd::{AloneRequests, METHODS};
use crate::api::http::Port;
use crate::api::http::console::timeline;
use crate::api::phase::Phase;
use crate::api::waiting::WaitingApi;
use crate::bootstrap::import::DataImport;
use crate::bootstrap::open::DiskFiles;
use crate::bootstrap::{
    Boot, BootError, Exposure, InitialMembership, ListedMembers, OpenError, PreparedMember,
    discovery, import, open, resolve,
};
use crate::net::accept::Dispatcher;
use crate::net::connection::{self, Services};
use crate::net::handshake::TlsAcceptor;
use crate::net::listen::{self, ListenError, Listener, Protocol};
use crate::net::peers::{self, MemberCell};
use crate::net::starting;
use crate::net::waiting::WaitingPorts;
use crate::notices::Observer;

mod auth;
mod clients;
mod data_copy;
mod exit;
mod notify;
mod options;
mod repair;
pub mod signals;
mod survivor;
mod waiting;

pub use auth::AuthSetupError;
use clients::{ClientPorts, ClosedPorts};
pub use exit::ExitReason;
use options::{initial_membership, member_options, node_options};
use repair::Repair;
use signals::Signals;
use survivor::Decision;

/// How long a stopping member waits for client connections to close. The member waits twice: once before it starts to
/// refuse writes, and once before it exits. Watches never end on their own, so an open watch delays a shutdown by twice
/// this time.
const CONNECTIONS_PAUSE: Duration = Duration::from_millis(100);

/// The maximum number of threads for blocking tasks, per runtime.
const BLOCKING_THREADS_MAX: usize = 16;

/// A server that has bound its ports and locked its data directory, ready to run.
pub struct Server {
    config: Config,
    membership: InitialMembership,
    /// An error only if the directory is unusable and the member may repair itself.
    data_dir: Result<DataDir, OpenError>,
    data_import: Option<DataImport>,
    listeners: listen::Listeners,
    metrics: Arc<Metrics>,
    tls: Tls,
}

/// Why a server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The data cannot be used.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The member cannot take part in its cluster.
    #[error(transparent)]
    Boot(#[from] BootError<OpenError>),
    /// A port cannot be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// A certificate cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Flags contradict each other or the data.
    #[error(transparent)]
    Config(#[from] config::ConfigError),
    /// The keys for JWTs cannot be used.
    #[error(transparent)]
    Auth(#[from] AuthSetupError),
    /// The audit log cannot be opened.
    #[error(transparent)]
    Audit(#[from] AuditLogError),
    /// Raft could not start.
    #[error(transparent)]
    Raft(#[from] quorate_raft::StartError),
    /// The program was linked with an unpatched Lua.
    #[error("this program was linked with a Lua that lacks Quorate's changes; build it again")]
    UnpatchedLua,
    /// The JAAS file for ZooKeeper clients cannot be used.
    #[error("the JAAS file of java.security.auth.login.config, {0}")]
    Jaas(String),
    /// A runtime cannot be created.
    #[error("cannot start a runtime: {0}")]
    Runtime(#[source] std::io::Error),
}

impl Server {
    /// Binds the ports and locks the data directory. Leaves no thread running.
    ///
    /// # Errors
    /// A port is in use, or the data directory is locked, of a newer format, or belongs to another member.
    pub fn open(mut config: Config) -> Result<Server, ServerError> {
        data_dir::discard_continue_alone(&config.data_dir);
        if !quorate_redis::has_patched_lua() {
            return Err(ServerError::UnpatchedLua);
        }
        let jaas = config.zookeeper.settings.login_config.as_ref();
        if let Some(text) = jaas.and_then(|path| quorate_etcd_files::text::read_file(path).ok()) {
            check_mechanism(&text).map_err(|error| ServerError::Jaas(error.to_string()))?;
        }
        signals::handle_signals_as_pid_1();
        raise_file_limit();
        let records = discovery::records(&config);
        tasks::block_on(&single_threaded()?, discovery::find_cluster(&mut config))?;
        let metrics = Metrics::new(METHODS, config.extensive_metrics, config.features.clone());
        metrics.describe_member(&config.name, &config.data_dir, config.wal_dir.as_deref());
        let metrics = Arc::new(metrics);
        let tls = Tls::open(&config, &metrics)?;
        let data_import = import::find(&config, &tls).map_err(OpenError::from)?;
        let listeners = listen::Listeners::bind(&config, &tls)?;
        let staging = data_import.as_ref().and_then(DataImport::staging);
        let (data_dir, wal_dir) = staging.unwrap_or((&config.data_dir, config.wal_dir.as_deref()));
        // Data that is about to be imported is no damaged member. After a restore, no majority exists that could help.
        let is_repairable = config.self_repair && data_import.is_none();
        let data_dir = match DataDir::open(data_dir, wal_dir).map_err(OpenError::from) {
            Err(error) if is_repairable && repair::may_help(&error) => Err(error),
            opened => Ok(opened?),
        };
        open::check_permissions(&config.data_dir);
        let membership = match &data_import {
            Some(data_import) => data_import.membership.clone(),
            None => InitialMembership { records, ..initial_membership(&config) },
        };
        let is_empty =
            data_dir.as_ref().is_ok_and(|dir| dir.identity().is_none()) && data_import.is_none();
        // Such a member may resolve names or ask the others before it responds. Their calls should fail, not hang.
        if is_empty || config.self_repair {
            listeners.pause_peers();
        }
        if is_empty {
            config.check_bootstrap(&resolve::addresses)?;
        }
        Ok(Server { config, membership, data_dir, data_import, listeners, metrics, tls })
    }

    /// Starts the member, and serves until a signal or a failure stops it.
    ///
    /// # Errors
    /// The member cannot start.
    pub fn run(self) -> Result<ExitReason, ServerError> {
        let raft_runtime = single_threaded()?;
        let workers = self.config.worker_threads.unwrap_or_else(default_workers);
        tasks::block_on(&raft_runtime, self.run_on_raft_thread(workers))
    }

    async fn run_on_raft_thread(self, workers: usize) -> Result<ExitReason, ServerError> {
        let Server { config, membership, data_dir, data_import, mut listeners, metrics, tls } =
            self;
        let mut signals =
            Signals::during_start(data_import.is_some()).map_err(ServerError::Runtime)?;
        tls.watch_files();
        let tls_acceptor = start_tls_acceptor(&tls, workers, &metrics)?;
        let (on_fatal, failed) = fatal_errors();
        let timeouts = Timeouts { election: config.election_timeout };
        let listed = ListedMembers::new(&config, tls.calls.clone(), timeouts);
        let connector = Arc::new(TcpConnector::new(tls.calls, timeouts));
        let owner = data_dir.as_ref().ok().and_then(DataDir::identity);
        let repair = Repair::new(&config, &membership, Arc::clone(&connector), owner);
        let api = Arc::new(WaitingApi::new(
            &config,
            membership.identity,
            Arc::clone(&membership.waiting),
            Arc::clone(&metrics),
        ));
        let cell = MemberCell::default();
        Observer::spawn(&config, &metrics, &api.waiting, &cell);
        let starting = starting::serve(&listeners.metrics, tls_acceptor.as_ref(), &api);
        let waiting_ports = WaitingPorts::serve(&listeners, tls_acceptor.clone(), Arc::clone(&api));
        let waiting_ports = waiting_ports.map_err(ServerError::Runtime)?;
        let data_dir = match data_dir.map_err(BootError::Files) {
            Ok(data_dir) => data_dir,
            Err(error) => return Ok(repair.after_failure(error, signals).await?),
        };
        let Some(data_dir) = repair.keep_unless_diverged(data_dir).await? else {
            return Ok(ExitReason::Restart);
        };
        let files =
            DiskFiles { config: &config, data_dir, data_import, metrics: Arc::clone(&metrics) };
        let boot =
            Boot { listed, ..boot(files, membership, connector, workers, Arc::new(on_fatal))? };
        let peer_ports = std::mem::take(&mut listeners.peers);
        let serve =
            peers::server(peer_ports, tls_acceptor.clone(), tls.member_hosts, Arc::clone(&cell));
        let waits_for_operator = config.self_repair || import::restore::is_unfinished(&config);
        let prepared = tokio::select! {
            prepared = Box::pin(boot.prepare(serve)) => prepared,
            never = notify::report_wait(&api.waiting, &metrics.notices, waits_for_operator) => match never {},
            () = waiting::until_listed(&config), if owner.is_none() => return Ok(ExitReason::Restart),
            signal = Signals::first_of(&mut signals) => return Ok(ExitReason::Signal(signal)),
        };
        let prepared = match prepared {
            Ok(prepared) => prepared,
            Err(error) => return Ok(repair.after_failure(error, signals).await?),
        };
        let ports = Ports { listeners, tls_acceptor, cell, starting, waiting_ports, api };
        let stops = Stops { repair, signals, failed };
        Box::pin(serve_member(&config, &metrics, prepared, ports, stops)).await
    }
}

/// The ports of a member that is about to start, and what has served them so far.
struct Ports {
    listeners: listen::Listeners,
    tls_acceptor: Option<Arc<TlsAcceptor>>,
    /// Gives the member to the peer ports.
    cell: MemberCell,
    /// Keeps the temporary server on the metrics ports running.
    starting: oneshot::Sender<()>,
    waiting_ports: WaitingPorts,
    api: Arc<WaitingApi>,
}

/// What can stop a running member.
struct Stops<'c> {
    repair: Repair<'c>,
    signals: Option<Signals>,
    failed: watch::Receiver<Option<String>>,
}

/// Starts the `prepared` member, serves clients until it has to stop, and shuts it down.
async fn serve_member(
    config: &Config,
    metrics: &Arc<Metrics>,
    prepared: PreparedMember,
    Ports { listeners, tls_acceptor, cell, starting, waiting_ports, api }: Ports,
    Stops { repair, signals, mut failed }: Stops<'_>,
) -> Result<ExitReason, ServerError> {
    let is_new = prepared.is_new();
    let needs_init = config.self_repair && prepared.is_forming();
    let (member, worker_threads) = Box::pin(prepared.start()).await?;
    cell.get_or_init(|| Arc::clone(&member));
    listen::set_redis_addresses(&member, config, [&listeners.redis, &listeners.sentinel]);

    let stop = watch::Sender::new(false);
    let (ready, published) = oneshot::channel();
    let phase = &watch::Sender::new(Phase::Starting);
    let (alone_requests, alone_calls) = survivor::channel(config);
    let threads = WorkerThreads { config, member: &member, metrics, phase, alone_requests };
    let dispatcher = threads.start(tls_acceptor, worker_threads, &stop.subscribe(), ready)?;
    let client_port = listeners.client_port();
    accept_metrics(&dispatcher, listeners.metrics, starting);
    let listeners = vec![
        (Protocol::Http(client_port), listeners.clients),
        (Protocol::Http(Port::Http), listeners.http),
        (Protocol::Redis(RedisPort::Commands), listeners.redis),
        (Protocol::Redis(RedisPort::Sentinel), listeners.sentinel),
        (Protocol::ZooKeeper, listeners.zookeeper),
        (Protocol::Http(Port::ZooKeeperAdmin), listeners.zookeeper_admin),
        (Protocol::Http(Port::DynamoDb), listeners.dynamodb),
    ];
    let closed = ClosedPorts { listeners, waiting: waiting_ports };
    let ports = ClientPorts::new(&member, dispatcher, closed, phase, is_new);
    let mut signals = signals.map_or_else(Signals::new, Ok).map_err(ServerError::Runtime)?;
    let mut decision = None;
    let reason = tokio::select! {
        reason = ports.serve(published) => reason,
        never = waiting::explain_formation(member.node(), &api), if needs_init => match never {},
        never = waiting::explain_level(member.node(), &api) => match never {},
        reason = Box::pin(repair.until_removed(&member)) => reason,
        other = member.cluster.wait_lost_cluster() => data_lost(&member, other),
        reason = auth::until_exposed(config, &member) => reason,
        () = repair.until_replaceable(member.node()) => ExitReason::Restart,
        decided = Box::pin(survivor::until_decided(config, &member, alone_calls)) => {
            decision = Some(decided);
            ExitReason::Restart
        }
        signal = signals.first() => ExitReason::Signal(signal),
        reason = failure(&mut failed) => exit_at_once(&reason),
    };
    shut_down(&member, &stop, config, decision).await;
    // A restart would forget a signal that has arrived meanwhile.
    let signal = signals.first().now_or_never().filter(|_| matches!(reason, ExitReason::Restart));
    Ok(signal.map_or(reason, ExitReason::Signal))
}

/// Collects what is needed to start the member that has `files`.
fn boot(
    files: DiskFiles<'_>,
    membership: InitialMembership,
    connector: Arc<TcpConnector>,
    workers: usize,
    on_fatal: Arc<dyn Fn(&str) + Send + Sync>,
) -> Result<Boot<DiskFiles<'_>>, ServerError> {
    let config = files.config;
    let auth = auth::options(&config.auth)?;
    let open_audit_log =
        |path| AuditLog::open(path, &config.name, Arc::clone(&files.metrics.audit));
    let audit_log = config.log.audit_file.as_deref().map(open_audit_log).transpose()?;
    Ok(Boot {
        membership,
        listed: None,
        exposure: Exposure::of(config),
        known_level: level::LATEST,
        connector,
        metrics: Arc::clone(&files.metrics),
        options: member_options(config, auth, audit_log),
        front_ends: options::front_ends(config, workers),
        node_options: node_options(config),
        forces_new_cluster: config.force_new_cluster,
        advertised_urls: options::advertised_urls(config),
        is_local: options::is_local(config),
        repairs_itself: config.self_repair,
        on_fatal,
        files,
    })
}

/// Returns a callback for reporting an unrecoverable error, and a receiver that gets the reported reason.
fn fatal_errors() -> (impl Fn(&str) + Send + Sync, watch::Receiver<Option<String>>) {
    let (fatal, failed) = watch::channel(None);
    let on_fatal = move |reason: &str| {
        fatal.send_replace(Some(reason.to_owned()));
    };
    (on_fatal, failed)
}

/// Completes the writes in progress, and stops the member. Slow reads may be cut off; see [`CONNECTIONS_PAUSE`].
async fn shut_down(
    member: &Member,
    stop: &watch::Sender<bool>,
    config: &Config,
    decision: Option<Decision>,
) {
    stop.send_replace(true);
    // Wait before refusing writes: clients may have sent some before they noticed the shutdown.
    connections_ended(stop).await;
    member.stop(leader_transfer_timeout(config)).await;
    if let Some(decision) = decision {
        Box::pin(decision.carry_out(config, member)).await;
        // The operator waits for this response.
        drop(tokio::time::timeout(config.election_timeout, stop.closed()).await);
    }
    connections_ended(stop).await;
    member.audit.close().await;
}

/// Waits until all client connections have closed, at most for [`CONNECTIONS_PAUSE`]. A connection closes once its last
/// response is sent.
async fn connections_ended(stop: &watch::Sender<bool>) {
    // Give up after the timeout. The remaining connections have calls that never end, or clients that do not read.
    drop(tokio::time::timeout(CONNECTIONS_PAUSE, stop.closed()).await);
}

/// Logs that this member has lost its data and formed a new cluster, although `other` still runs in the old one.
fn data_lost(member: &Member, other: u64) -> ExitReason {
    let error = BootError::<OpenError>::DataLost(member.identity().member_id);
    tracing::error!(
        %error,
        "this member's data directory is empty, but member {other:x} of its cluster is running"
    );
    ExitReason::Code(ExitCode::FAILURE)
}

/// Exits the process immediately. A graceful shutdown is not safe here, because it could still acknowledge requests.
fn exit_at_once(reason: &str) -> ! {
    tracing::error!(%reason, "unrecoverable error; exiting");
    std::process::exit(tasks::EXIT_STORAGE_FAILED)
}

/// Serves the metrics and health endpoints, even while the member is still waiting for its cluster. Drops `starting`,
/// which stops the temporary server that answered on these ports during startup.
fn accept_metrics(
    dispatcher: &Arc<Dispatcher>,
    listeners: Vec<Listener>,
    starting: oneshot::Sender<()>,
) {
    drop(starting);
    if !listeners.is_empty() {
        tracing::info!("serving metrics");
        dispatcher.accept(listeners, Protocol::Http(Port::Metrics));
    }
}

/// Waits for an error that the member cannot recover from.
async fn failure(failed: &mut watch::Receiver<Option<String>>) -> String {
    match failed.wait_for(Option::is_some).await {
        Ok(reason) => reason.clone().unwrap_or_default(),
        Err(_) => std::future::pending().await,
    }
}

fn leader_transfer_timeout(config: &Config) -> Duration {
    config.election_timeout + config.election_timeout / 2
}

/// Starts the threads that serve client connections.
struct WorkerThreads<'a> {
    config: &'a Config,
    member: &'a Arc<Member>,
    metrics: &'a Arc<Metrics>,
    phase: &'a watch::Sender<Phase>,
    alone_requests: AloneRequests,
}

impl WorkerThreads<'_> {
    /// Starts one thread for each of `worker_threads`. The first thread publishes the member's client URLs, then sends
    /// `ready`.
    fn start(
        &self,
        tls_acceptor: Option<Arc<TlsAcceptor>>,
        worker_threads: Vec<WorkerThread>,
        stopped: &watch::Receiver<bool>,
        ready: oneshot::Sender<()>,
    ) -> Result<Arc<Dispatcher>, ServerError> {
        let mut dispatcher = Dispatcher::new(tls_acceptor);
        let mut ready = Some(ready);
        let registry = ClientRegistry::new(
            self.config.redis.is_protected,
            dispatcher.descriptor_limit(),
            RedisService::of(self.member).counts(),
        );
        let account = Account::new(
            usize::try_from(self.config.client_memory_bytes).ok().filter(|bytes| *bytes > 0),
            Arc::clone(&self.member.writes.memory),
            dispatcher.descriptor_limit(),
            Arc::clone(&self.metrics.client_memory),
        );
        tasks::spawn("check-readers", Arc::clone(&account).check_readers());
        if self.config.has_console {
            tasks::spawn("timeline", timeline::record(Arc::clone(self.member)));
        }
        self.enable_api_metrics();
        for (number, worker_thread) in worker_threads.into_iter().enumerate() {
            let runtime = single_threaded()?;
            let connections = dispatcher.add_worker();
            let services = Services::new(
                self.config,
                self.member,
                self.metrics,
                &worker_thread.worker,
                &registry,
            )
            .with_alone_requests(self.alone_requests.clone());
            let member = Arc::clone(self.member);
            let account = Arc::clone(&account);
            let stopped = stopped.clone();
            let phase = self.phase.subscribe();
            let ready = ready.take();
            let registry = Arc::clone(&registry);
            tasks::spawn_thread(format!("worker-{number}"), move || {
                tasks::block_on(&runtime, async move {
                    let worker = Arc::clone(&worker_thread.worker);
                    tasks::spawn("deliver", worker_thread.deliver(Arc::clone(&member)));
                    if let Some(ready) = ready {
                        let health = disconnect_when_out_of_service(Arc::clone(&member), registry);
                        tasks::spawn("redis-health", health);
                        tasks::spawn("publish", publish(member, worker, ready));
                    }
                    connection::serve_all(
                        Arc::new(services),
                        &account,
                        connections,
                        stopped,
                        phase,
                    )
                    .await;
                });
            });
        }
        Ok(Arc::new(dispatcher))
    }

    fn enable_api_metrics(&self) {
        let is_enabled = !self.config.redis.listen_urls.is_empty();
        RedisService::of(self.member).counts().is_enabled.store(is_enabled, Relaxed);
        let is_enabled = !self.config.zookeeper.listen_urls.is_empty();
        ZooKeeperService::of(self.member).counts().is_enabled.store(is_enabled, Relaxed);
        let dynamodb = &self.config.dynamodb;
        let requests = Arc::clone(DynamoDbService::of(self.member).counts());
        requests.is_enabled.store(!dynamodb.listen_urls.is_empty(), Relaxed);
        requests.bytes_max.store(dynamodb.memory_bytes_max, Relaxed);
    }
}

/// Publishes the member to its cluster, and sends `ready` once it can serve clients.
async fn publish(member: Arc<Member>, worker: Arc<Worker>, ready: oneshot::Sender<()>) {
    member.cluster.publish(&worker).await;
    member.cluster.wait_joined().await;
    member.node().wait_for_floor().await;
    member.maintenance.compare_at_start().await;
    member.node().health.wait_for(|it| it.problem() < Some(Problem::NoLeader)).await;
    ZooKeeperService::of(&member).publish_config(&worker).await;
    // Fails only if the server is stopping already.
    ready.send(()).ok();
    member.access.report_empty_passwords().await;
    member.cluster.keep_memory_published(&worker).await;
}

/// Starts the threads for TLS handshakes, one for every two workers. `None` if no port uses TLS.
fn start_tls_acceptor(
    tls: &Tls,
    workers: usize,
    metrics: &Arc<Metrics>,
) -> Result<Option<Arc<TlsAcceptor>>, ServerError> {
    if tls.clients.is_none() && tls.peers.is_none() {
        return Ok(None);
    }
    let runtimes: Result<Vec<Runtime>, ServerError> =
        (0..workers.div_ceil(2)).map(|_| single_threaded()).collect();
    Ok(Some(Arc::new(TlsAcceptor::start(runtimes?, metrics))))
}

/// Creates a runtime that runs on the thread that drives it.
pub(crate) fn single_threaded() -> Result<Runtime, ServerError> {
    Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        // Size the stacks for scripts, because entries with scripts are applied on these threads.
        .thread_stack_size(quorate_redis::SCRIPT_STACK_BYTES)
        .thread_keep_alive(Duration::from_secs(10))
        .build()
        .map_err(ServerError::Runtime)
}

fn default_workers() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Raises the soft limit on open files, which includes connections, to the hard limit, as Go's runtime does.
fn raise_file_limit() {
    if let Err(error) = quorate_os::raise_file_limit() {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
}
