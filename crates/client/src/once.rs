//! Writes that carry a request id. They are retried like reads, but take effect at most once.
//!
//! etcd ignores the id, and would apply every attempt. So each session first asks its member whether request ids are
//! supported. If the cluster lacks the feature, or has no room to store the id, the write is sent without an id, and is
//! not retried once it may have been applied.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Request, Response, Status};

use crate::client::{Client, Repeat};
use crate::clock::{now, uptime};
use crate::error::Error;
use crate::transport::refusal::Refusal;
use crate::transport::session::Session;
use crate::transport::status;

/// The attempts of one write.
struct Attempts {
    id: MetadataValue<Ascii>,
    /// The attempts that may have been applied.
    in_doubt: Mutex<Vec<Sent>>,
}

#[derive(Clone, Copy)]
struct Sent {
    /// A value of [`uptime`].
    at: Duration,
    is_logged_in: bool,
}

impl Attempts {
    fn new() -> Attempts {
        // Take the randomness from hashers, which the operating system seeds. `fastrand` is unsuitable, because an
        // application may have seeded it with a constant.
        let [high, low] = [(); 2].map(|()| RandomState::new().hash_one(uptime()));
        let id = format!("{high:016x}{low:016x}").try_into().expect("hexadecimal digits are ASCII");
        Attempts { id, in_doubt: Mutex::default() }
    }

    /// Makes one attempt with the request id. If the id would not prevent a duplicate write, the write is not sent, and
    /// the response is `None`. The response is also `None` if the cluster has no room to store the id.
    async fn make<Q, R, F>(
        &self,
        session: Session,
        mut request: Request<Q>,
        send: impl Fn(Session, Request<Q>) -> F,
    ) -> Result<Response<Option<R>>, Status>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let lifetime = session.request_id_lifetime().await?;
        let sent = Sent { at: uptime(), is_logged_in: session.is_logged_in() };
        let first = self.in_doubt.lock().first().copied().unwrap_or(sent);
        // The cluster remembers an id for `lifetime`. Stop retrying after half of that time, which leaves the other
        // half for the last attempt to reach the Raft log. Also stop if authentication was enabled or disabled
        // meanwhile, because ids are scoped to a user.
        if sent.at - first.at >= lifetime / 2 || sent.is_logged_in != first.is_logged_in {
            return Ok(Response::new(None));
        }
        request.metadata_mut().insert("quorate-request-id", self.id.clone());
        self.in_doubt.lock().push(sent);
        let result = send(session, request).await;
        if result.as_ref().is_err_and(status::had_no_effect) {
            self.in_doubt.lock().pop();
        }
        match result {
            Err(error) if Refusal::NoRoomForId.is(&error) => Ok(Response::new(None)),
            result => result.map(|response| response.map(Some)),
        }
    }
}

impl Client {
    /// Sends a `Put`, `DeleteRange`, `Txn`, `LeaseGrant` or `LeaseRevoke` so that it is applied at most once. Unlike
    /// [`Client::call`] with [`Repeat::Never`], this retries after a lost response or a failover, if the cluster
    /// supports request ids. Other writes must not be sent this way: every attempt would be applied.
    ///
    /// If the future is dropped, the outcome is unknown.
    pub async fn call_once<Q, R, F>(
        &self,
        message: &Q,
        send: impl Fn(Session, Request<Q>) -> F,
    ) -> Result<R, Error>
    where
        Q: Message + Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let begun = now();
        if !self.current.peek().is_some_and(|session| session.lacks_request_ids()) {
            let attempts = Attempts::new();
            let attempt = |session, request| attempts.make(session, request, &send);
            let result = self.call_since(begun, Repeat::Safe, message, attempt).await;
            let is_in_doubt = !attempts.in_doubt.lock().is_empty();
            match result {
                Ok(Some(response)) => return Ok(response),
                Ok(None) if !is_in_doubt => {}
                Err(error) if !is_in_doubt => return Err(error),
                Ok(None) => {
                    let cause = Status::aborted("it can no longer be repeated safely");
                    return Err(Error::OutcomeUnknown(Box::new(Error::Rpc(cause))));
                }
                Err(error) => return Err(Error::OutcomeUnknown(Box::new(error))),
            }
        }
        self.call_since(begun, Repeat::Never, message, send).await
    }
}
