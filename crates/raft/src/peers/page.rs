//! Fetches HTTP pages from other members, over the same connections as RPCs.

use std::future::poll_fn;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use tonic::body::Body;
use tonic::codegen::Service;

use super::connection::TransportError;
use super::{Peers, Traffic};

/// The maximum size of a page.
const PAGE_BYTES_MAX: usize = 64 << 10;

impl Peers {
    /// Fetches the page at `path` from `target`.
    ///
    /// # Errors
    /// If there is no complete response within `timeout`, or if its status is not a success.
    pub async fn page(
        &self,
        target: u64,
        path: &'static str,
        timeout: Duration,
    ) -> Result<Bytes, TransportError> {
        let mut connection = self.channel(target, Traffic::Requests)?;
        let (metadata, ..) = self.request(target, ()).into_parts();
        let mut request = http::Request::new(Body::empty());
        *request.uri_mut() = http::Uri::from_static(path);
        *request.headers_mut() = metadata.into_headers();
        let answered = async {
            poll_fn(|context| connection.poll_ready(context)).await?;
            let response = connection.call(request).await?;
            let status = response.status();
            let body = Limited::new(response.into_body(), PAGE_BYTES_MAX);
            let page = body.collect().await?.to_bytes();
            if !status.is_success() {
                let reason = page.trim_ascii_end().escape_ascii();
                return Err(TransportError::from(format!("{status}: {reason}")));
            }
            Ok::<_, TransportError>(page)
        };
        tokio::time::timeout(timeout, answered).await?
    }
}
