//! The tokens that logouts have ended. The state only stores them: members refuse them when they authenticate a client.
//!
//! A token lives as long as it is used, so no record can be dropped for its age. Instead, each user has a bounded list.
//! When that is full, the oldest token in it makes room, and takes all older tokens of that user with it. Their clients
//! log in again.
//!
//! **Invariant:** a token that has ended stays so for as long as its user exists.

use quorate_proto::quorate::command::{Logouts, TokenId};

use crate::kv::write::PendingWrites;
use crate::{AuthError, RequestError, Response, State};

/// The maximum number of tokens that are listed for one user.
const TOKENS_MAX: usize = 64;

/// Whether a token of `user` is among `all` logouts. `token` is called only if that user has ever logged out.
pub fn has_ended(all: &[Logouts], user: &str, token: impl FnOnce() -> TokenId) -> bool {
    position(all, user).is_ok_and(|at| includes(&all[at], token()))
}

fn includes(logouts: &Logouts, token: TokenId) -> bool {
    token.index < logouts.index_min || logouts.tokens.iter().any(|ended| ended.hash == token.hash)
}

fn position(all: &[Logouts], user: &str) -> Result<usize, usize> {
    all.binary_search_by(|logouts| logouts.user.as_str().cmp(user))
}

impl State {
    /// The ended tokens of all users.
    pub fn logouts(&self) -> &[Logouts] {
        &self.cluster.logouts
    }

    pub(crate) fn log_out(
        &mut self,
        user: &str,
        mut token: TokenId,
        pending: &mut PendingWrites,
    ) -> Result<Response, RequestError> {
        if !self.auth.has_user(user) {
            return Err(AuthError::UserNotFound.into());
        }
        // A token from before a restore can have any index. It must not take future tokens with it.
        let entry_index = self.applied.expect("an entry is being applied").index;
        token.index = token.index.min(entry_index - 1);
        let all = &mut self.cluster.logouts;
        let at = position(all, user).unwrap_or_else(|at| {
            all.insert(at, Logouts { user: user.to_owned(), ..Logouts::default() });
            at
        });
        let logouts = &mut all[at];
        if !includes(logouts, token) {
            let tokens = &mut logouts.tokens;
            tokens.insert(tokens.partition_point(|other| other.index <= token.index), token);
            if tokens.len() > TOKENS_MAX {
                logouts.index_min = logouts.index_min.max(tokens.remove(0).index + 1);
            }
            self.store_cluster(pending);
        }
        Ok(Response::Cluster)
    }

    pub(crate) fn remove_logouts(&mut self, user: &str, pending: &mut PendingWrites) {
        if let Ok(at) = position(&self.cluster.logouts, user) {
            self.cluster.logouts.remove(at);
            self.store_cluster(pending);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::AuthUserDeleteRequest;
    use quorate_proto::quorate::command::Command;
    use quorate_proto::quorate::command::auth_change::Change;
    use quorate_proto::quorate::command::command::Body;

    use super::*;
    use crate::testing::by;

    fn log_out(state: &mut State, user: &str, token: TokenId) {
        state.run(by(user, Command::from(Body::Logout(token)))).outcome.unwrap();
    }

    #[test]
    fn ended_tokens_stay_so_in_bounded_space() {
        let mut state = State::latest();
        state.add_user("ann", &[]);
        let issue = |state: &State, hash| TokenId { index: state.next_position().index - 1, hash };
        let [of_root, unrelated] = [1000, 1001].map(|hash| issue(&state, hash));
        log_out(&mut state, "root", of_root);
        let mut ended = Vec::new();
        for hash in 0..3 * TOKENS_MAX as u64 {
            let token = issue(&state, hash);
            log_out(&mut state, "ann", token);
            ended.push(token);
        }
        for mut state in [state.copied(), state.reopened()] {
            let all = state.logouts();
            assert!(all.iter().all(|logouts| logouts.tokens.len() <= TOKENS_MAX));
            assert!(ended.iter().all(|token| has_ended(all, "ann", || *token)));
            assert!(!has_ended(all, "ann", || issue(&state, 1002)));
            assert!(has_ended(all, "root", || of_root) && !has_ended(all, "root", || unrelated));
            state.change_access(Change::UserDelete(AuthUserDeleteRequest { name: "ann".into() }));
            assert_eq!(state.logouts().len(), 1);
        }
    }

    #[test]
    fn tokens_from_before_a_restore_do_not_lock_out_their_user() {
        let mut state = State::latest();
        state.add_user("ann", &[]);
        for hash in 0..2 * TOKENS_MAX as u64 {
            log_out(&mut state, "ann", TokenId { index: u64::MAX, hash });
        }
        let next = TokenId { index: state.next_position().index - 1, hash: 1000 };
        assert!(!has_ended(state.logouts(), "ann", || next));
    }
}
