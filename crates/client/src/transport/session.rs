//! An authenticated connection to one member.

use tonic::Request;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;

/// A connection to one member, with the token for its calls.
#[derive(Clone)]
pub(crate) struct Session {
    /// The HTTP/2 connection.
    pub(crate) channel: Channel,
    /// Index of its endpoint on the command line.
    pub(crate) endpoint: usize,
    /// The auth token; `None` without authentication.
    pub(super) token: Option<MetadataValue<Ascii>>,
}

impl Session {
    /// Wraps a message in a request with the metadata of every call.
    pub(crate) fn request<M>(&self, message: M) -> Request<M> {
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        metadata.insert("client-api-version", MetadataValue::from_static("3.7"));
        if let Some(token) = &self.token {
            metadata.insert("token", token.clone());
        }
        request
    }
}
