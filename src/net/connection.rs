//! Serves one client connection. Depending on the port, the protocol is gRPC over HTTP/2, HTTP/1 (the JSON gateway and
//! the pages of `api::http`), Redis, ZooKeeper or DynamoDB. The metrics port serves only pages.

use std::convert::Infallible;
use std::future::poll_fn;
use std::ops::ControlFlow;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use ::http::{Request, Response, StatusCode, Version};
use futures_util::FutureExt;
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::server::graceful::GracefulConnection;
use quorate_base::config::Config;
use quorate_base::limits;
use quorate_base::memory::{Account, Charge, Consumer};
use quorate_base::metrics::Metrics;
use quorate_base::shutdown::Shutdown;
use quorate_base::tls::Socket;
use quorate_dynamodb_server::DynamoDbApi;
use quorate_grpc::{Body, STREAM_WINDOW_BYTES};
use quorate_member::time_slice::{self, Sliced};
use quorate_member::{Member, Worker};
use quorate_redis_server::{self as redis, ClientRegistry, RedisApi};
use quorate_tasks::{self as tasks, clock};
use quorate_zookeeper_server::{self as zookeeper, ZooKeeperApi};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};

use super::accept::Connection;
use super::coalesce::CorkedStream;
use super::handshake::PREFACE;
use super::header_timer::HeaderTimer;
use super::listen::Protocol;
use super::silent;
use crate::api::etcd::gateway::Gateway;
use crate::api::etcd::{AloneRequests, Api, Gate};
use crate::api::http::access::{AccessControl, Transport};
use crate::api::http::console::{self, Console, PortRules};
use crate::api::http::{self as plain, Pages, Port, path};
use crate::api::phase::Phase;

/// The interval at which a connection with an incomplete preface is checked.
const PREFACE_POLL: Duration = Duration::from_millis(50);

/// A member that cannot become ready delays each new connection by this much, so that clients prefer other members.
/// gRPC libraries use the first address that responds, and try the next one after 250 ms.
const RESTRICTED_DELAY: Duration = Duration::from_millis(300);

/// The flow-control window of a client's connection. h2 counts about 240 bytes of overhead for each unread small frame,
/// and closes the connection if the total exceeds half of this window. This size leaves space for a burst of 30,000
/// keep-alives.
const CLIENT_CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;

/// The maximum number of calls per connection that the client has canceled (`RST_STREAM`) before the server has
/// processed them. If there are more, the connection is closed. A lower limit would disconnect clients whose calls all
/// time out at once because a member hangs. A higher limit would take too much memory, because each call may hold up to
/// [`HEADER_LIST_BYTES_MAX`] of headers.
const CLIENT_RESETS_MAX: usize = 1024;

/// The maximum size of request headers.
const HEADER_LIST_BYTES_MAX: u32 = 64 * 1024;

/// The maximum number of header fields in an HTTP/1 request. hyper's default is 100. The limit is set high because Go's
/// server limits only the total size of the fields. hyper also limits that size, to about 400 KiB. While hyper parses a
/// request, it reserves 64 bytes for each possible field, but does not touch the memory of unused fields.
const HEADERS_MAX: usize = 8000;

/// The services of one worker thread, shared by its connections.
pub(crate) struct Services {
    /// Each connection gets a copy, which charges its calls to that connection.
    api: Api,
    has_gateway: bool,
    /// `None` if the console is disabled.
    console: Option<Console>,
    pages: Pages,
    access: AccessControl,
    redis: Arc<RedisApi>,
    zookeeper: Arc<ZooKeeperApi>,
    dynamodb: Arc<DynamoDbApi>,
    builder: auto::Builder<CallExecutor>,
}

impl Services {
    pub(crate) fn new(
        config: &Config,
        member: &Arc<Member>,
        metrics: &Arc<Metrics>,
        worker: &Arc<Worker>,
        registry: &Arc<ClientRegistry>,
    ) -> Services {
        let redis =
            RedisApi::new(config, Arc::clone(member), Arc::clone(worker), Arc::clone(registry));
        let api = Api::new(Arc::clone(member), Arc::clone(worker), Arc::clone(metrics));
        let pages = Pages {
            member: Arc::clone(member),
            metrics: Arc::clone(metrics),
            worker: Arc::clone(worker),
        };
        let zookeeper = Arc::new(ZooKeeperApi::new(config, member, worker));
        let console = (config.has_console && config.enable_grpc_gateway).then(|| {
            let rules = PortRules::new(config, Arc::clone(&zookeeper));
            Console { pages: pages.clone(), rules }
        });
        Services {
            has_gateway: config.enable_grpc_gateway,
            api,
            console,
            pages,
            access: AccessControl::new(config, member),
            redis: Arc::new(redis),
            zookeeper,
            dynamodb: Arc::new(DynamoDbApi::new(config, member, worker)),
            builder: builder(config),
        }
    }

    /// See [`Api::set_alone_requests`].
    pub(crate) fn with_alone_requests(mut self, requests: AloneRequests) -> Services {
        self.api.set_alone_requests(requests);
        self
    }

    /// Routes a request to gRPC or to [`Services::handle_http`].
    fn handle(
        self: &Arc<Self>,
        api: Arc<Api>,
        port: Port,
        transport: Transport,
        request: Request<Incoming>,
    ) -> impl Future<Output = Result<Response<Body>, Infallible>> + Send + use<> {
        let path = request.uri().path();
        let is_for_gateway = self.has_gateway && Gateway::serves(path);
        // As in etcd, HTTP/2 requests are gRPC calls. The exception is that all pages are available over HTTP/2 too.
        let is_grpc = match port {
            Port::Clients if request.version() == Version::HTTP_2 => {
                let is_page = plain::serves(path) || console::serves(&request);
                !is_for_gateway && !is_page && path::canonical(path).is_none()
            }
            Port::Grpc => true,
            Port::Clients | Port::Http | Port::Metrics | Port::DynamoDb | Port::ZooKeeperAdmin => {
                false
            }
        };
        if is_grpc {
            return api.call(request).map(Ok).left_future();
        }
        let services = Arc::clone(self);
        let response = async move {
            time_slice::yield_if_over().await;
            let headers = match services.access.check_certificate(&request, transport) {
                Ok(headers) => headers,
                Err(refusal) => return Ok(*refusal),
            };
            let is_secure = transport != Transport::Plain;
            let memory = Charge::new(api.memory());
            let mut response = match port {
                Port::DynamoDb => {
                    let mut response = services.dynamodb.handle(is_secure, request, memory).await;
                    response.headers_mut().extend(headers);
                    return Ok(response);
                }
                Port::ZooKeeperAdmin => match services.access.check(&request, is_secure, false) {
                    Ok(_) => services.zookeeper.handle_admin(&request).await,
                    Err(response) => *response,
                },
                _ => services.handle_http(api, port, is_secure, request).await,
            };
            response.headers_mut().extend(headers);
            Ok(response.map(|body| body.charged(memory)))
        };
        response.boxed().right_future()
    }

    /// Handles a request that is not gRPC.
    async fn handle_http(
        &self,
        api: Arc<Api>,
        port: Port,
        is_secure: bool,
        mut request: Request<Incoming>,
    ) -> Response<Body> {
        let canonical = path::canonical(request.uri().path());
        let redirect = canonical.map(|path| path::redirect(&path, request.uri()));
        if let Err(response) = path::unescape(request.uri_mut()) {
            return *response;
        }
        if port == Port::Metrics {
            return match redirect {
                Some(response) => response,
                None => self.pages.handle(port, &request).await,
            };
        }
        let needs_auth = self.has_gateway && self.pages.member.access.is_auth_enabled();
        let cors = match self.access.check(&request, is_secure, needs_auth) {
            Ok(cors) => cors,
            Err(response) => return *response,
        };
        let gateway = self.has_gateway.then(|| Gateway::new(Arc::clone(&api)));
        let mut response = match (redirect, &gateway, &self.console) {
            (Some(response), ..) => response,
            (None, Some(gateway), _) if Gateway::serves(request.uri().path()) => {
                gateway.handle(request).await
            }
            (None, Some(gateway), Some(console)) if console::serves(&request) => {
                if let Some(restriction) = api.restriction().filter(|it| !it.serves_data()) {
                    let reason = restriction.reason().to_owned();
                    return plain::with(StatusCode::SERVICE_UNAVAILABLE, plain::TEXT, reason);
                }
                let memory = Charge::new(api.memory());
                // Web pages from other origins may not use the console, regardless of --cors.
                return match console::handle(console, request, is_secure, memory).await {
                    ControlFlow::Break(response) => response,
                    ControlFlow::Continue(call) => gateway.handle(call).await,
                };
            }
            _ => self.pages.handle(port, &request).await,
        };
        cors.add_to(&mut response);
        response
    }
}

/// Runs the calls of an HTTP/2 connection within its time slice.
#[derive(Clone)]
struct CallExecutor;

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for CallExecutor {
    fn execute(&self, call: F) {
        TokioExecutor::new().execute(Sliced::new(call));
    }
}

fn builder(config: &Config) -> auto::Builder<CallExecutor> {
    let mut builder = auto::Builder::new(CallExecutor);
    builder
        .http1()
        .header_read_timeout(limits::HTTP_IDLE_TIMEOUT)
        .max_headers(HEADERS_MAX)
        .keep_alive(true);
    let mut http2 = builder.http2();
    http2
        .timer(TokioTimer::new())
        .max_concurrent_streams(streams_max(config))
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CLIENT_CONNECTION_WINDOW_BYTES)
        .max_header_list_size(HEADER_LIST_BYTES_MAX)
        .max_pending_accept_reset_streams(CLIENT_RESETS_MAX);
    if !config.grpc_keepalive_interval.is_zero() && !config.grpc_keepalive_timeout.is_zero() {
        http2
            .keep_alive_interval(config.grpc_keepalive_interval)
            .keep_alive_timeout(config.grpc_keepalive_timeout);
    }
    builder
}

/// The builder for a connection whose client has begun to send.
fn for_connection(builder: &auto::Builder<CallExecutor>) -> auto::Builder<CallExecutor> {
    let mut builder = builder.clone();
    builder.http1().timer(HeaderTimer::default());
    builder
}

/// The limit of concurrent streams that is advertised to clients. As in etcd, both the default and 0 mean no limit. In
/// that case the setting is omitted rather than sent with its largest value. Clients that read the value as a signed
/// number (OkHttp) would otherwise never start a second call.
fn streams_max(config: &Config) -> Option<u32> {
    Some(config.max_concurrent_streams).filter(|max| *max > 0 && i32::try_from(*max).is_ok())
}

/// Serves the connections assigned to this worker thread until the member stops.
pub(crate) async fn serve_all(
    services: Arc<Services>,
    account: &Arc<Account>,
    mut connections: mpsc::UnboundedReceiver<Connection>,
    stopped: watch::Receiver<bool>,
    phase: watch::Receiver<Phase>,
) {
    let mut stop = stopped.clone();
    loop {
        let connection = tokio::select! {
            connection = connections.recv() => connection,
            () = until_stopped(&mut stop) => None,
        };
        let Some(connection) = connection else { break };
        let services = Arc::clone(&services);
        let stopped = stopped.clone();
        let phase = phase.clone();
        let diverged = until_diverged(connection.protocol, phase.clone());
        match Consumer::admit(account, connection.protocol.client_kind(), connection.from) {
            Some(memory) => {
                tasks::spawn("connection", async move {
                    // Dropping the connection closes it, and frees its memory.
                    tokio::select! {
                        biased;
                        () = memory.evicted() => {}
                        () = diverged => {}
                        () = Sliced::first(serve(services, connection, &memory, stopped, phase)) => {}
                    }
                });
            }
            None if matches!(connection.protocol, Protocol::Redis(_)) => {
                let Ok(socket) = connection.arrival.attach() else { continue };
                tasks::spawn("refusal", redis::refuse_excess(Arc::clone(&services.redis), socket));
            }
            None => {}
        }
    }
    // Close the connections that are still queued, and drop this task's copy of `stopped`. Once the running connections
    // have dropped their copies too, the server knows that they have ended.
    drop((connections, stop, stopped));
    // Never return, so that responses in progress are sent until the server drops the runtime.
    std::future::pending().await
}

/// Completes when a connection must be dropped because the member has diverged. A graceful close would let watches and
/// responses with wrong data continue. Later connections to etcd's ports stay, because their gate serves no data.
fn until_diverged(
    protocol: Protocol,
    mut phase: watch::Receiver<Phase>,
) -> impl Future<Output = ()> {
    let has_gate = phase.borrow().is_diverged() && protocol.other_clients().is_none();
    let stays = has_gate || protocol == Protocol::Http(Port::Metrics);
    async move {
        // An error means that the process is exiting.
        if stays || phase.wait_for(Phase::is_diverged).await.is_err() {
            std::future::pending().await
        }
    }
}

async fn until_stopped(stopped: &mut watch::Receiver<bool>) {
    // Cannot fail: the sender lives as long as the process.
    drop(stopped.wait_for(|stopped| *stopped).await);
}

fn shutdown(mut stopped: watch::Receiver<bool>) -> Shutdown {
    Shutdown::new(async move {
        until_stopped(&mut stopped).await;
        stopped
    })
}

/// The timeout for the rest of HTTP/2's connection preface, once its first bytes have arrived.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(30);

/// Waits until the client has sent enough bytes to determine the protocol. Returns false if the client disconnects
/// first, or stops in the middle of the HTTP/2 preface. hyper would wait forever for the rest of the preface.
async fn sends_protocol(stream: &TcpStream) -> bool {
    let mut start = [0; PREFACE.len()];
    let mut deadline = None;
    loop {
        let Ok(count @ 1..) = stream.peek(&mut start).await else { return false };
        if count == PREFACE.len() || start[..count] != PREFACE[..count] {
            return true;
        }
        if clock::now() > *deadline.get_or_insert_with(|| clock::now() + PREFACE_TIMEOUT) {
            return false;
        }
        // Sleep: peeking does not consume the bytes, so an immediate retry would spin.
        tokio::time::sleep(PREFACE_POLL).await;
    }
}

/// Waits for the client's first bytes, and returns whether they arrived in time. Without a time limit, a connection
/// that never sends a request would occupy a file descriptor forever.
pub(crate) async fn sends_in_time(socket: &mut Socket) -> bool {
    // A TLS connection only gets here after its first bytes have arrived, so there is nothing to wait for.
    let Socket::Plain(stream) = socket else { return true };
    let begun = tokio::time::timeout(limits::HTTP_IDLE_TIMEOUT, sends_protocol(stream));
    matches!(silent::wait(begun).await, Some(Ok(true)))
}

/// Waits while the member starts. Returns the gate for a new connection to `port`; `None` if it is unrestricted.
async fn admit(port: Port, phase: &mut watch::Receiver<Phase>) -> Option<Arc<Gate>> {
    if port == Port::Metrics {
        return None;
    }
    if *phase.borrow() != Phase::Ready {
        // The delay ends early if the member becomes ready.
        drop(
            tokio::time::timeout(RESTRICTED_DELAY, phase.wait_for(|now| *now == Phase::Ready))
                .await,
        );
    }
    loop {
        match &*phase.borrow_and_update() {
            Phase::Ready => return None,
            Phase::Restricted(restriction) => {
                return Some(Arc::new(Gate::new(restriction.clone())));
            }
            Phase::Starting => {}
        }
        if phase.changed().await.is_err() {
            // The process is exiting.
            return std::future::pending().await;
        }
    }
}

/// Completes when a connection should take no more requests.
async fn until_closing(
    gate: Option<Arc<Gate>>,
    mut phase: watch::Receiver<Phase>,
    stopped: &mut watch::Receiver<bool>,
) {
    let Some(gate) = gate else { return until_stopped(stopped).await };
    tokio::select! {
        () = until_stopped(stopped) => {}
        () = gate.dismissed() => {}
        _ = phase.changed() => {}
    }
}

async fn serve(
    services: Arc<Services>,
    connection: Connection,
    memory: &Consumer,
    mut stopped: watch::Receiver<bool>,
    mut phase: watch::Receiver<Phase>,
) {
    let Connection { arrival, protocol, from, user } = connection;
    let Ok(mut socket) = arrival.attach() else { return };
    let port = match protocol {
        Protocol::Http(port) => port,
        Protocol::Redis(port) => {
            let api = Arc::clone(&services.redis);
            let user = user.map(|user| user.0);
            let connection = api.connection(socket, shutdown(stopped), memory);
            return redis::serve(api, connection, port, from, user).await;
        }
        Protocol::ZooKeeper => {
            let api = Arc::clone(&services.zookeeper);
            let connection = api.connection(socket, shutdown(stopped), memory);
            return zookeeper::serve(api, connection, from).await;
        }
    };
    let has_request = tokio::select! {
        has_request = sends_in_time(&mut socket) => has_request,
        () = until_stopped(&mut stopped) => false,
    };
    if !has_request {
        return;
    }
    let transport = Transport::of(&socket);
    let gate = tokio::select! {
        biased;
        gate = admit(port, &mut phase) => gate,
        () = until_stopped(&mut stopped) => return,
    };
    let builder = for_connection(&services.builder);
    let api = Arc::new(services.api.for_connection(from.ip(), memory, gate.clone()));
    let closing = pin!(until_closing(gate, phase, &mut stopped));
    let service = service_fn(move |mut request: Request<Incoming>| {
        if let Some(user) = &user {
            request.extensions_mut().insert(user.clone());
        }
        // Attach the client's address, which access rules and limits need. gRPC calls without authentication do not
        // need it, and skip the cost.
        let is_plain = port == Port::DynamoDb || request.version() != Version::HTTP_2;
        if is_plain || services.pages.member.access.is_auth_enabled() || console::serves(&request) {
            request.extensions_mut().insert(from);
        }
        services.handle(Arc::clone(&api), port, transport, request)
    });
    let stream = CorkedStream::new(socket);
    stream.report_to(memory.clone());
    serve_http(builder, port, stream, service, closing).await;
}

/// Serves the versions of HTTP that `port` accepts.
async fn serve_http<S>(
    builder: auto::Builder<CallExecutor>,
    port: Port,
    stream: CorkedStream<Socket>,
    service: S,
    closing: impl Future<Output = ()>,
) where
    S: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    let io = TokioIo::new(stream.clone());
    let ended = match port {
        // WebSockets need upgrades from HTTP/1, which hyper supports only if both HTTP/1 and HTTP/2 are enabled.
        Port::Clients | Port::Http | Port::DynamoDb => {
            let connection = builder.serve_connection_with_upgrades(io, service);
            serve_until(&stream, Box::pin(connection), closing).await
        }
        Port::Grpc => {
            let builder = builder.http2_only();
            let connection = Box::pin(builder.serve_connection(io, service));
            serve_until(&stream, connection, closing).await
        }
        Port::Metrics | Port::ZooKeeperAdmin => {
            let connection = Box::pin(builder.serve_connection(io, service));
            serve_until(&stream, connection, closing).await
        }
    };
    // An upgraded connection (WebSocket) continues to use the stream.
    stream.uncork();
    if let Err(error) = ended {
        tracing::debug!(error, "a client's connection ended");
        return;
    }
    // hyper skips the shutdown after a request for an upgrade, even a refused one. If this fails, the client is gone.
    drop(stream.finish().await);
}

/// Serves `connection`, which writes to `stream`. After `closing`, only requests in progress are completed.
///
/// The connection is boxed, because otherwise each future that takes it by value would reserve space for it.
async fn serve_until<C: GracefulConnection>(
    stream: &CorkedStream<Socket>,
    mut connection: Pin<Box<C>>,
    closing: impl Future<Output = ()>,
) -> Result<(), C::Error> {
    tokio::select! {
        ended = poll_fn(|context| stream.poll_with(connection.as_mut(), context)) => ended,
        () = closing => {
            connection.as_mut().graceful_shutdown();
            poll_fn(|context| stream.poll_with(connection.as_mut(), context)).await
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use http_body_util::BodyExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;

    /// Regression test: with a stream limit of 0, which means no limit in etcd, clients could not start a single call.
    #[test]
    fn clients_learn_only_limits_that_they_can_use() {
        let streams_max = |flag: &str| {
            let config = Config::from_env([flag], [("", ""); 0], |_| unreachable!("no file"));
            streams_max(&config.unwrap().config)
        };
        assert_eq!(streams_max("--max-concurrent-streams=0"), None);
        assert_eq!(streams_max("--max-concurrent-streams=100"), Some(100));
        assert_eq!(streams_max("--max-concurrent-streams=2147483648"), None);
        assert_eq!(streams_max("--max-concurrent-streams=4294967295"), None);
    }

    /// Regression: a stopping member did not wait for Redis and ZooKeeper connections that were still sending.
    #[tokio::test]
    async fn connections_delay_the_exit_until_they_end() {
        let (stop, stopped) = watch::channel(false);
        let mut shutdown = shutdown(stopped);
        assert!(!poll_fn(|context| Poll::Ready(shutdown.poll(context))).await);
        stop.send_replace(true);
        assert!(poll_fn(|context| Poll::Ready(shutdown.poll(context))).await);
        assert!(!stop.is_closed(), "the connection has not ended");
        drop(shutdown);
        assert!(stop.is_closed());
    }

    /// Serves `stream` like a client's connection. Only the service differs: it reads the body of requests to
    /// `/upload`, and ignores all other bodies.
    async fn serve_pages(stream: DuplexStream) {
        let config = Config::from_env([""; 0], [("", ""); 0], |_| unreachable!("no --config-file"));
        let builder = for_connection(&builder(&config.unwrap().config));
        let service = service_fn(async |request: Request<Incoming>| {
            if request.uri().path() == "/upload" {
                request.into_body().collect().await?;
            }
            Ok::<_, hyper::Error>(Response::new(Body::Full(None)))
        });
        // The tests check when the connection ends, not how.
        drop(builder.serve_connection(TokioIo::new(stream), service).await);
    }

    /// Regression test: requests were lost because the member closed idle connections, and requests with more than
    /// 500 header fields were refused.
    #[tokio::test(start_paused = true)]
    async fn keeps_idle_connections_of_load_balancers() {
        let (mut client, server) = tokio::io::duplex(1 << 16);
        let fields: String = (0..4000).map(|number| format!("x-{number}: 1\r\n")).collect();
        let talk = async {
            for _ in 0..3 {
                client
                    .write_all(format!("GET / HTTP/1.1\r\n{fields}\r\n").as_bytes())
                    .await
                    .unwrap();
                let mut response = [0; 1024];
                let count = client.read(&mut response).await.unwrap();
                assert!(response[..count].starts_with(b"HTTP/1.1 200"));
                tokio::time::sleep(Duration::from_secs(600)).await;
            }
        };
        tokio::select! {
            () = talk => {}
            () = serve_pages(server) => panic!("an idle connection was closed"),
        }
    }

    /// Sends `start`, then `rest` every 20 seconds. Returns the number of seconds until the connection ends.
    async fn seconds_open(start: &[u8], rest: &[u8]) -> u64 {
        let (mut client, server) = tokio::io::duplex(1 << 16);
        let begun = clock::now();
        let send = async {
            client.write_all(start).await.unwrap();
            while clock::now() - begun < Duration::from_secs(3600) {
                tokio::time::sleep(Duration::from_secs(20)).await;
                client.write_all(rest).await.unwrap();
            }
        };
        tokio::select! {
            () = send => {}
            () = serve_pages(server) => {}
        }
        (clock::now() - begun).as_secs()
    }

    /// Regression: a client that never completed its first request kept its connection for eleven minutes.
    #[tokio::test(start_paused = true)]
    async fn unfinished_requests_end_a_connection() {
        assert_eq!(seconds_open(b"G", b"").await, 60);
        assert_eq!(seconds_open(b"GET / HTTP/1.1\r\n", b"a: b\r\n").await, 60, "a slow header");
        let upload = b"POST / HTTP/1.1\r\ncontent-length: 9\r\n\r\n";
        assert_eq!(seconds_open(upload, b"").await, 0, "a body that no page needs");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_uploads_and_idle_grpc_clients_stay_connected() {
        let upload = b"POST /upload HTTP/1.1\r\nconnection: close\r\ncontent-length: 100\r\n\r\n";
        assert_eq!(seconds_open(upload, b"1").await, 2000);
        let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
        assert_eq!(seconds_open(&[&PREFACE[..], &settings].concat(), b"").await, 3600);
    }
}
