//! The JSON gateway: every RPC of etcd as an HTTP POST with JSON, for clients without gRPC.
//!
//! ```text
//!   POST /v3/kv/put {"key":"Zm9v","value":"YmFy"}
//!     routes: path → RPC          scanner, from_json: JSON → message
//!     Api::call: the same checks, limits and handlers as for gRPC
//!     to_json: message → JSON     stream: one line of JSON per message
//! ```
//!
//! No message type has conversion code of its own. The descriptor tables in [`quorate_proto::describe`] drive the
//! conversion. Paths, names, headers, codes and texts are those of etcd 3.7, which uses grpc-gateway.
//!
//! - `call`: executes a request. `metadata`: headers that are passed to gRPC. `errors`: error responses.
//! - `websocket`: the gateway for browsers.
//!
//! **Invariant:** the gateway permits nothing that gRPC would refuse, and a client certificate does not authenticate
//! calls through the gateway.

use http::{Request, Response};
use http_body_util::BodyExt;
use quorate_grpc::{Body, RequestBody};

mod call;
mod errors;
mod from_json;
mod metadata;
mod routes;
mod scanner;
mod stream;
#[cfg(test)]
mod tests;
mod to_json;
mod websocket;

pub(crate) use call::Gateway;

impl Gateway {
    /// Whether `path` belongs to the gateway, even if it matches no RPC.
    pub(crate) fn serves(path: &str) -> bool {
        routes::route(path).is_some()
    }

    /// Handles a request to a path that the gateway [serves](Gateway::serves).
    pub(crate) async fn handle<B: RequestBody>(&self, request: Request<B>) -> Response<Body> {
        if websocket::is_requested(request.headers()) {
            return websocket::upgrade(self, request);
        }
        // Boxed, so that the handlers behind the gateway are compiled for a single type of body.
        self.respond(request.map(|body| body.map_err(|error| error.to_string()).boxed_unsync()))
            .await
    }
}
