//! The rule for credentials that change during a Watch, Observe, Lock or Campaign call.
//!
//! Before such a call reveals anything, its client must still be permitted to read the keys. A token that has expired,
//! or that merely predates a change of users or roles, stays valid for the call. One whose password was replaced does
//! not.

use futures_util::FutureExt as _;
use quorate_grpc::{Code, Status};
use quorate_member::Error;
use quorate_state::{Access, AuthError, Caller, KeyRange, RequestError};

use super::Api;

impl Api {
    /// Checks that the client of a running call may still read `keys`.
    pub(super) async fn recheck(&mut self, keys: KeyRange<'_>) -> Result<(), Error> {
        // Authentication may have been enabled since the call began, and the client may have a certificate.
        if *self.client.caller() == Caller::Anonymous
            && let Some(Ok(client)) = self.current_client().now_or_never()
        {
            self.client = client;
        }
        self.member.access.permits(&self.client, Access::Watched(keys)).await
    }
}

/// The status that ends a stream if a new login can resolve `refusal`. `Unavailable` makes clients open the stream
/// again, for which they log in.
pub(super) fn login_status(refusal: &Error) -> Option<Status> {
    let needs_login = matches!(
        refusal,
        Error::Request(RequestError::Auth(AuthError::InvalidToken | AuthError::UserEmpty))
    );
    needs_login.then(|| {
        Status::new(Code::Unavailable, format!("the watch stream needs a new login: {refusal}"))
    })
}
