//! The steps that all calls share: deadline, authentication, receiving the request, checks and metrics.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use http::{Request, Response};
use quorate_base::limits;
use quorate_base::memory::Charge;
use quorate_base::metrics::{Kind, MethodNumber};
use quorate_grpc::{
    self as grpc, Body, Call, Code, MethodMetrics, RequestBody, RequestStream, ResponseQueue,
    ResponseSender, Status, StreamLimits,
};
use quorate_member::Error;
use quorate_state::bulk;
use quorate_tasks::clock;

use super::methods::{self, Method, RequestSize};
use super::restricted::is_linearizable;
use super::{Api, GRPC_OVERHEAD_BYTES};

/// The handler of a stream pauses once its queued responses reach this size.
const STREAM_RESPONSES_BYTES_MAX: usize = 128 * 1024;

/// The memory of a call besides its messages: its task, and its stream in the connection.
const CALL_BYTES: usize = 2 * 1024;

impl Api {
    /// Handles one gRPC call.
    ///
    /// Each call runs as a task, and its future is moved several times. Each move copies the future, so the size of the
    /// future accounts for a large part of the cost of a small call.
    pub fn call<B: RequestBody>(
        self: Arc<Self>,
        request: Request<B>,
    ) -> impl Future<Output = Response<Body>> + Send + use<B> {
        let (head, body) = request.into_parts();
        let call = match Call::read(&head, clock::now) {
            Ok(call) => call,
            Err(rejection) => return std::future::ready(rejection.response()).left_future(),
        };
        if let Some(gate) = &self.gate {
            gate.recognize(&head.headers);
        }
        let uri = head.uri;
        // Return an async block, because an `async fn` would store its arguments twice.
        async move { self.serve(&call, uri.path(), body).await }.right_future()
    }

    async fn serve<B: RequestBody>(&self, call: &Call, path: &str, body: B) -> Response<Body> {
        let method = Method::find(path);
        let number = method.map_or(MethodNumber::OTHER, Method::number);
        self.metrics.started(number);
        let started_at = clock::now();
        let is_unary = method.is_some_and(Method::is_unary);
        let is_member_list = method == Some(Method::MemberList);
        let method = method.ok_or_else(|| methods::unimplemented(path));
        let mut memory = Charge::holding(&self.memory, CALL_BYTES);
        let handled = {
            let handled = pin!(async {
                let method = method?;
                if let Some(gate) = &self.gate {
                    gate.check_method(call, method)?;
                }
                let memory = &mut memory;
                let is_authenticated = call.credentials.are_given() && method.is_long_lived();
                if self.member.access.is_auth_enabled() || is_authenticated {
                    // Box this future, so that it does not enlarge the future of calls without authentication.
                    let authenticated = async {
                        let api = self.authenticated(call, method).await?;
                        api.handle(call, method, body, memory).await
                    };
                    return Box::pin(authenticated).await;
                }
                self.handle(call, method, body, memory).await
            });
            self.deadlines.run_until(call.deadline, handled).await
        };
        let handled = handled.unwrap_or_else(|expired| Err(expired.into()));
        if let Ok(Reply::Unary(_)) | Err(_) = &handled {
            let took = clock::now().saturating_duration_since(started_at);
            self.metrics.took(number, handled.is_ok(), took);
            self.warn_if_slow(path, took);
        }
        let mut response = match handled {
            Ok(Reply::Unary(message)) => {
                self.metrics.handled(number, Code::Ok as usize);
                self.metrics.message_sent(number);
                self.metrics.bytes_sent(message.len());
                memory.hold(CALL_BYTES);
                let response = match call.compresses_slowly(&message) {
                    true => Box::pin(call.large_response(message)).await,
                    false => call.response(message),
                };
                response.map(|body| body.charged(memory))
            }
            Ok(Reply::Stream(queue)) => call.stream_response(queue),
            Err(status) => {
                self.metrics.handled(number, status.code as usize);
                if is_unary {
                    // As in etcd: an error counts as a sent message.
                    self.metrics.message_sent(number);
                }
                call.error_response(&self.with_remedy(status))
            }
        };
        if is_member_list {
            self.identify_cluster(response.headers_mut());
        }
        response
    }

    /// Logs a slow call with etcd's message, which operators search for.
    fn warn_if_slow(&self, path: &str, spent: Duration) {
        if spent > self.member.options().warning_unary_request_duration {
            tracing::warn!(method = path, time_spent = ?spent, "request stats");
        }
    }

    /// Opens a bidirectional stream. Returns the requests and the response sender for the handler, and the response
    /// queue for the connection.
    pub(super) fn open<B: RequestBody>(
        &self,
        call: &Call,
        method: Method,
        body: B,
    ) -> Result<(RequestStream<B>, ResponseSender, ResponseQueue), Status> {
        self.check_learner(method, &Bytes::new())?;
        let opened = call.open(body, self.stream_limits(), self.method_metrics(method))?;
        self.check_leader(call, true)?;
        Ok(opened)
    }

    /// Opens the response stream of a call with a single request.
    pub(super) fn stream(&self, call: &Call, method: Method) -> (ResponseSender, ResponseQueue) {
        call.stream(self.stream_limits(), self.method_metrics(method))
    }

    fn stream_limits(&self) -> StreamLimits {
        StreamLimits {
            request_bytes_max: self.request_limit().bytes_max,
            response_bytes_max: self.response_bytes_max(),
            buffered_bytes_max: STREAM_RESPONSES_BYTES_MAX,
            memory: self.memory.clone(),
        }
    }

    fn method_metrics(&self, method: Method) -> MethodMetrics {
        MethodMetrics { metrics: Arc::clone(&self.metrics), method: method.number() }
    }

    /// Refuses what a learner does not serve.
    fn check_learner(&self, method: Method, message: &Bytes) -> Result<(), Status> {
        if !self.member.node().leadership().is_restricted_learner() {
            return Ok(());
        }
        let is_served =
            method.rules().is_served_by_learner && !is_linearizable(method, message.clone())?;
        if is_served { Ok(()) } else { Err(Error::NotSupportedForLearner.into()) }
    }

    /// Records the client's version. Fails if the call requires a leader and this member does not follow one.
    fn check_leader(&self, call: &Call, is_stream: bool) -> Result<(), Status> {
        self.metrics.count_client(call.version()?, is_stream);
        if call.needs_leader && !self.member.node().health.is_serving() {
            return Err(Error::NoLeader.into());
        }
        Ok(())
    }

    /// Completes when a stream must be aborted. That happens when its deadline has passed, or when the stream requires
    /// a leader and this member is out of service (it has stalled, or has had no leader for a while).
    pub(super) fn interrupted(&self, call: &Call) -> impl Future<Output = Status> + Send + use<> {
        let member = Arc::clone(&self.member);
        let deadlines = Arc::clone(&self.deadlines);
        let needs_leader = call.needs_leader;
        let deadline = call.deadline;
        async move {
            tokio::select! {
                biased;
                () = member.node().health.wait_out_of_service(true), if needs_leader => Error::NoLeader.into(),
                () = deadlines.sleep_until(deadline), if deadline.is_some() => Status::deadline_exceeded(),
                else => std::future::pending().await,
            }
        }
    }

    /// Handles a call to `method`. Its request and response are charged to `memory`.
    async fn handle<B: RequestBody>(
        &self,
        call: &Call,
        method: Method,
        body: B,
        memory: &mut Charge,
    ) -> Result<Reply, Status> {
        match method {
            Method::Watch => return self.watch(call, body).map(Reply::Stream),
            Method::LeaseKeepAlive => return self.lease_keep_alive(call, body).map(Reply::Stream),
            Method::Reflection | Method::ReflectionAlpha => {
                return self.reflect(call, method, body).map(Reply::Stream);
            }
            _ => {}
        }
        let is_stream = method.kind() != Kind::Unary;
        let received = match self.needs_login() {
            false => call.receive(body, self.request_bytes_max(method), memory).await,
            true => Box::pin(self.receive_unauthenticated(call, body, memory)).await,
        };
        let message = if is_stream {
            received.map_err(grpc::to_stream_status)?.single()?
        } else {
            received?.message
        };
        self.metrics.received(method.number(), message.len());
        // A canceled write could overwrite what its client has written since. A canceled read does no harm.
        if !is_stream && !matches!(method, Method::Range) {
            end_if_canceled().await;
        }
        if let Some(gate) = &self.gate {
            gate.check_request(call, method, message.clone())?;
        }
        // Check the permission again. A client can take arbitrarily long to send its request, and permissions may have
        // changed in the meantime.
        self.check_permission(method).await?;
        self.check_learner(method, &message)?;
        self.check_leader(call, is_stream)?;
        if is_stream {
            return self.handle_stream(call, method, message).await.map(Reply::Stream);
        }
        let response = match &call.write {
            _ if method == Method::ContinueAlone => {
                Box::pin(self.continue_alone(call, message)).await?
            }
            _ if method == Method::Notices => Box::pin(self.notices(call, message)).await?,
            None => self.handle_unary(method, message, memory).await?,
            Some(write) => Box::pin(self.handle_with(write, method, message, memory)).await?,
        };
        grpc::check_response_size(response.len() - grpc::PREFIX_BYTES, self.response_bytes_max())?;
        Ok(Reply::Unary(response))
    }

    /// The maximum size of a request message.
    fn request_bytes_max(&self, method: Method) -> usize {
        let method_bytes_max = match method.rules().size {
            RequestSize::Usual => 0,
            RequestSize::Tables => limits::DYNAMODB_REQUEST_BYTES_MAX + GRPC_OVERHEAD_BYTES,
            RequestSize::Import => bulk::BYTES_MAX as usize + GRPC_OVERHEAD_BYTES,
        };
        self.message_bytes_max.max(method_bytes_max)
    }
}

/// Returns `Pending` once, because only then does hyper check whether the client has reset the stream, and drop the
/// call. Unlike with `yield_now`, the thread does not poll its sockets first, so this costs no system call.
fn end_if_canceled() -> impl Future<Output = ()> {
    let mut is_checked = false;
    poll_fn(move |context| {
        if std::mem::replace(&mut is_checked, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

/// The response to a successful call.
enum Reply {
    /// One message with its gRPC length prefix.
    Unary(Bytes),
    /// A stream of messages.
    Stream(ResponseQueue),
}

#[cfg(test)]
mod tests {
    use hyper::body::Incoming;

    use super::*;

    fn future_size<F>(_call: impl Fn(Arc<Api>, Request<Incoming>) -> F) -> usize {
        size_of::<F>()
    }

    /// Regression: read-only Txns had enlarged the future of every call to 2,664 bytes, and Range cost 17 % more.
    #[test]
    fn future_of_a_call_is_small() {
        let size = future_size(Api::call::<Incoming>);
        assert!(
            size <= 1_600,
            "the future has {size} bytes and is moved several times: box rare parts"
        );
    }
}
