//! Direct access to the gRPC API, for requests that the rest of the crate does not cover.
//!
//! [`Client::call`](crate::Client::call) sends any unary request with failover, login and the client's timeout:
//!
//! ```no_run
//! use quorate_client::raw::Repeat;
//! use quorate_client::raw::proto::etcdserverpb::MemberListRequest;
//! use quorate_client::raw::proto::etcdserverpb::cluster_client::ClusterClient;
//!
//! # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
//! let request = MemberListRequest { linearizable: true };
//! let list = client
//!     .call(Repeat::Safe, &request, |session, request| async move {
//!         ClusterClient::new(session.channel).member_list(request).await
//!     })
//!     .await?;
//! # Ok(()) }
//! ```
//!
//! For a stream, take the channel of [`Client::session`](crate::Client::session), and create the request with
//! [`Session::request`], which adds the token.

pub use quorate_proto as proto;
pub use tonic;

pub use crate::client::Repeat;
pub use crate::pages::Pages;
pub use crate::range::{prefix_end, prefix_range};
pub use crate::transport::dial::{Address, Dialer, Socket, TlsMode, Transport};
// For `quoratectl`, which is released together with this crate. It is not part of the stable interface.
#[doc(hidden)]
pub use crate::transport::refusal::Refusal;
pub use crate::transport::session::Session;
pub use crate::transport::status::is_certificate_refused;
pub use crate::watcher::{End, Leader, Watcher, outgoing};
