//! Authenticates clients, and gives them access to users and roles.
//!
//! While authentication is disabled, a request only costs one read of an atomic ([`AccessControl::is_auth_enabled`]).

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorate_proto::authpb::Permission;
use quorate_proto::quorate::command::auth_change::Change;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{AuthChange, TokenId};
use quorate_raft::Node;
use quorate_state::level::V0_9;
use quorate_state::{Access, Applied, Auth, AuthError, Caller, Credential};
use quorate_tasks::clock;

use super::{Authenticator, TokenKind, tokens};
use crate::{Client, Error, Reads, Writes};

/// The maximum length of the user name that is logged after a failed login.
const LOGGED_NAME_MAX: usize = 128;

/// Maximum number of user names in a log message.
const EMPTY_PASSWORDS_LOGGED: usize = 50;

/// How long a logout waits for the other members to apply it. A slower one refuses the token once it has caught up.
const LOGOUT_SPREAD_TIMEOUT: Duration = Duration::from_secs(1);

/// The status of authentication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AuthStatus {
    /// Whether authentication is enabled.
    pub is_enabled: bool,
    /// Incremented by each change of users and roles.
    pub auth_revision: u64,
    /// The state's revision.
    pub revision: i64,
}

/// A user whose password was verified. The fields hold the values from the time of that check, even if the password has
/// been changed since.
struct VerifiedUser {
    /// The key that signs the user's tokens.
    token_key: Bytes,
    /// See [`Credential::Password`].
    fingerprint: u64,
    /// The auth revision before the check.
    auth_revision: u64,
}

/// Authenticates clients, and checks their permissions.
pub struct AccessControl {
    pub(crate) node: Arc<Node>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) writes: Arc<Writes>,
    pub(crate) authenticator: Authenticator,
}

impl AccessControl {
    /// Whether clients must authenticate.
    pub fn is_auth_enabled(&self) -> bool {
        self.node.auth_revision() != 0
    }

    /// Determines the caller from a `token`, or from the Common Name of a client certificate.
    ///
    /// # Errors
    /// If the token is invalid, even if the client also has a valid certificate.
    pub async fn caller(
        &self,
        client: &Client,
        token: Option<&[u8]>,
        common_name: Option<&Arc<str>>,
    ) -> Result<Caller, Error> {
        let auth_revision = self.node.auth_revision();
        if auth_revision == 0 {
            return Ok(Caller::Anonymous);
        }
        let Some(token) = token else {
            let named = common_name.filter(|name| !name.is_empty()).map(Arc::clone);
            let user = named.map(|name| Caller::User { name, credential: Credential::Certificate });
            return Ok(user.unwrap_or(Caller::Anonymous));
        };
        let token = token.strip_prefix(b"Bearer ").unwrap_or(token);
        let caller = match &self.authenticator.kind {
            TokenKind::Simple => self.simple_token_user(client, token, auth_revision).await?,
            TokenKind::Jwt(jwt) => jwt.verify(token),
            TokenKind::Nothing => None,
        };
        let id = || self.authenticator.id_of(token);
        let has_ended = |caller: &Caller| match caller {
            Caller::User { name, .. } => self.node.has_token_ended(name, id),
            Caller::Anonymous | Caller::Member => false,
        };
        caller.filter(|caller| !has_ended(caller)).ok_or_else(|| refusal(AuthError::InvalidToken))
    }

    /// Ends `token` on all members.
    ///
    /// # Errors
    /// See [`Writes::propose`](crate::Writes::propose). Other members may then accept the token until it expires.
    pub async fn log_out(&self, client: &Client, token: &[u8]) -> Result<(), Error> {
        let token = token.strip_prefix(b"Bearer ").unwrap_or(token);
        // The token may have expired here and still be in use elsewhere, so only its signature counts.
        let user = match (&self.authenticator.kind, tokens::SignedToken::decode(token)) {
            (TokenKind::Jwt(jwt), _) => jwt.verify(token),
            (TokenKind::Simple, Some(signed)) => {
                self.signed_user_when_current(client, &signed).await?
            }
            (TokenKind::Simple | TokenKind::Nothing, _) => None,
        };
        let Some(user) = user else { return Ok(()) };
        // In case the entry cannot be written, do first what this member can do alone.
        self.authenticator.tokens.expire(token);
        self.end_token(&client.with_caller(user), self.authenticator.id_of(token)).await
    }

    /// Ends the token `id`, which belongs to the user of `client`, on all members.
    pub(super) async fn end_token(&self, client: &Client, id: TokenId) -> Result<(), Error> {
        let Caller::User { name, .. } = client.caller() else { return Ok(()) };
        if self.node.has_token_ended(name, || id) {
            return Ok(());
        }
        self.writes.propose(client, Body::Logout(id)).await?.outcome?;
        // A token is checked before a read waits for the log, so a member that lags behind would still accept it.
        self.node.health.wait_followers_applied(LOGOUT_SPREAD_TIMEOUT).await;
        Ok(())
    }

    fn now(&self) -> tokens::Moment {
        let clocks = &self.node.clocks;
        tokens::Moment { cluster_ms: clocks.now_ms(), unix_ms: Some(clocks.time_of_day.unix_ms()) }
    }

    /// The caller with a simple `token`. `auth_revision` is the current revision of users and roles.
    async fn simple_token_user(
        &self,
        client: &Client,
        token: &[u8],
        auth_revision: u64,
    ) -> Result<Option<Caller>, Error> {
        let now = clock::now();
        let is_known = match self.authenticator.tokens.lookup(token, auth_revision, now) {
            tokens::TokenLookup::User(user) => return Ok(Some(user)),
            tokens::TokenLookup::Expired => return Ok(None),
            tokens::TokenLookup::Stale => true,
            tokens::TokenLookup::Unknown => false,
        };
        let Some(signed_token) = tokens::SignedToken::decode(token) else { return Ok(None) };
        let user = self.signed_user_when_current(client, &signed_token).await?;
        let cache = &self.authenticator.tokens;
        let issued_ms = signed_token.issued.cluster_ms;
        let is_fresh = is_known || cache.is_fresh(signed_token.issued, self.now());
        let Some(user) = user.filter(|_| is_fresh) else { return Ok(None) };
        let applied_ms = self.reads.state().await.time_unix_ms();
        let verified = tokens::VerifiedToken { user, auth_revision, issued_ms, applied_ms };
        Ok(Some(cache.insert(token, verified, now)))
    }

    /// Like `signed_user`, but first catches up if the token may come from a member that has applied more entries.
    async fn signed_user_when_current(
        &self,
        client: &Client,
        token: &tokens::SignedToken,
    ) -> Result<Option<Caller>, Error> {
        let user = self.signed_user(token).await;
        if user.is_some() || token.index <= self.node.applied_index() {
            return Ok(user);
        }
        self.reads.barrier(client.worker()).await?;
        Ok(self.signed_user(token).await)
    }

    /// The user of a token with a valid signature, according to this member's state.
    async fn signed_user(&self, token: &tokens::SignedToken) -> Option<Caller> {
        let state = self.reads.state().await;
        let name = token.user()?;
        let auth = state.auth();
        let credential = Credential::Password(auth.password_fingerprint(name)?);
        let has_valid_signature = token.has_valid_signature(&auth.token_key(name)?);
        has_valid_signature.then(|| Caller::User { name: name.into(), credential })
    }

    /// Issues a token for a user.
    ///
    /// # Errors
    /// If the password is wrong or authentication is disabled.
    pub async fn authenticate(
        &self,
        client: &Client,
        name: &str,
        password: &str,
    ) -> Result<String, Error> {
        self.reads.barrier(client.worker()).await?;
        self.authenticate_locally(client, name, password).await
    }

    /// Issues a token by this member's state, which may be stale. If the password has changed since, members that know
    /// the change reject the token, like any other that was issued before it.
    ///
    /// # Errors
    /// See [`AccessControl::authenticate`].
    pub async fn authenticate_locally(
        &self,
        client: &Client,
        name: &str,
        password: &str,
    ) -> Result<String, Error> {
        let user = self.check_password(client, name, password).await?;
        let index = self.node.applied_index();
        match &self.authenticator.kind {
            TokenKind::Simple => {
                let mut now = self.now();
                // Members of release 0.8.0 cannot read a token with the time of day.
                now.unix_ms = now.unix_ms.filter(|_| self.node.level() >= V0_9);
                Ok(tokens::issue(name, now, index, &user.token_key))
            }
            TokenKind::Jwt(jwt) => {
                jwt.sign(name, user.auth_revision, index, clock::unix_ms() / 1000).map_err(refusal)
            }
            TokenKind::Nothing => Ok(String::new()),
        }
    }

    /// Authenticates a user for the duration of a connection, without a token.
    ///
    /// # Errors
    /// See [`AccessControl::authenticate`].
    pub async fn log_in(
        &self,
        client: &Client,
        name: &str,
        password: &str,
    ) -> Result<Caller, Error> {
        self.reads.barrier(client.worker()).await?;
        self.log_in_locally(client, name, password).await
    }

    /// Like [`AccessControl::log_in`], but by this member's state, which may be stale.
    ///
    /// # Errors
    /// See [`AccessControl::authenticate`].
    pub async fn log_in_locally(
        &self,
        client: &Client,
        name: &str,
        password: &str,
    ) -> Result<Caller, Error> {
        let user = self.check_password(client, name, password).await?;
        let credential = Credential::Password(user.fingerprint);
        Ok(Caller::User { name: name.into(), credential })
    }

    /// Checks a password against this member's state.
    ///
    /// An empty password is always rejected, even if it matches the user's hash. Data from etcd can contain such a hash.
    async fn check_password(
        &self,
        client: &Client,
        name: &str,
        password: &str,
    ) -> Result<VerifiedUser, Error> {
        loop {
            let (hash, auth_revision) = {
                let state = self.reads.state().await;
                let auth = state.auth();
                if !auth.is_enabled() {
                    return Err(refusal(AuthError::NotEnabled));
                }
                if auth.has_user(name) && auth.password_hash(name).is_none() {
                    return Err(refusal(AuthError::NoPassword));
                }
                self.authenticator.passwords.forget_deleted_users(|name| auth.has_user(name));
                (auth.login_hash(name).filter(|_| !password.is_empty()).cloned(), auth.revision())
            };
            let passwords = &self.authenticator.passwords;
            if !passwords.check(client.network(), name, password, hash.as_ref()).await? {
                let name: String = name.chars().take(LOGGED_NAME_MAX).collect();
                tracing::warn!(user = name, "invalid authentication was requested");
                return Err(refusal(AuthError::Failed));
            }
            let Some(hash) = hash else { return Err(refusal(AuthError::Failed)) };
            // Repeat the check if the password was changed meanwhile.
            let state = self.reads.state().await;
            let auth = state.auth();
            if auth.login_hash(name) == Some(&hash)
                && let Some(token_key) = auth.token_key(name)
                && let Some(fingerprint) = auth.password_fingerprint(name)
            {
                return Ok(VerifiedUser { token_key, fingerprint, auth_revision });
            }
        }
    }

    /// Changes users or roles. A password in `change` is hashed first, so that it is neither logged nor replicated.
    ///
    /// # Errors
    /// See [`Writes::propose`](crate::Writes::propose).
    pub async fn change_auth(&self, client: &Client, mut change: Change) -> Result<Applied, Error> {
        let hashed = match &mut change {
            Change::UserAdd(request) => {
                let has_password = !request.options.is_some_and(|options| options.no_password);
                has_password.then_some((None, &mut request.password, &mut request.hashed_password))
            }
            Change::UserChangePassword(request) => {
                Some((Some(&request.name), &mut request.password, &mut request.hashed_password))
            }
            _ => None,
        };
        if let Some((user, password, hash)) = hashed {
            // Hashing is expensive, so check the permission first.
            self.permits(client, Access::Root).await?;
            *hash = match (std::mem::take(password), std::mem::take(hash)) {
                // For a user without a password, store a random hash that matches no password.
                (password, hash) if password.is_empty() && hash.is_empty() => unusable_hash(),
                // As in etcd, a request may contain a hash instead of a password.
                (password, hash) if password.is_empty() => hash,
                (password, _) => {
                    let current = self
                        .reads
                        .state()
                        .await
                        .auth()
                        .login_hash(user.map_or("", |it| it))
                        .cloned();
                    self.authenticator.passwords.hash(password, current).await?
                }
            };
        }
        self.writes.propose(client, Body::Auth(AuthChange { change: Some(change) })).await
    }

    /// Logs which users have an empty password. Unlike in etcd, they cannot log in.
    pub async fn report_empty_passwords(&self) {
        let users: Vec<(String, Bytes)> = {
            let state = self.node.state.read_async().await;
            let auth = state.auth();
            let hash = |name: String| auth.login_hash(&name).cloned().map(|hash| (name, hash));
            auth.user_names().into_iter().filter_map(hash).collect()
        };
        let mut found = Vec::new();
        for (name, hash) in users {
            let check = self.authenticator.passwords.check(None, &name, "", Some(&hash));
            if check.await.unwrap_or(false) {
                found.push(name);
            }
        }
        if !found.is_empty() {
            let count = found.len();
            found.truncate(EMPTY_PASSWORDS_LOGGED);
            tracing::warn!(
                count,
                users = ?found,
                "users have an empty password, which is no longer accepted; set one with: etcdctl user passwd USER"
            );
        }
    }

    /// Reads users and roles with `read` if `client` has the permission. Also returns the state's revision.
    ///
    /// # Errors
    /// See [`Reads::log_barrier`](crate::Reads::log_barrier); also if the client lacks the permission.
    pub async fn read_auth<T>(
        &self,
        client: &Client,
        access: Access<'_>,
        read: impl FnOnce(&Auth) -> Result<T, AuthError>,
    ) -> Result<(T, i64), Error> {
        self.reads.log_barrier(client.worker()).await?;
        let state = self.reads.state().await;
        state.permits(client.caller(), access).map_err(refusal)?;
        Ok((read(state.auth()).map_err(refusal)?, state.revision()))
    }

    /// The permissions of all roles of `client`'s user. They come from this member's state, so they need no majority.
    pub async fn own_permissions(&self, client: &Client) -> Vec<Permission> {
        let Caller::User { name, .. } = client.caller() else { return Vec::new() };
        let state = self.reads.state().await;
        let roles = state.auth().roles_of(name).unwrap_or_default();
        roles.iter().flat_map(|role| state.auth().permissions_of(role)).flatten().collect()
    }

    /// The status of authentication on this member.
    pub fn auth_status(&self) -> AuthStatus {
        let lock = &self.node.state;
        lock.summarize(
            |known| AuthStatus {
                is_enabled: known.is_auth_enabled,
                auth_revision: known.auth_revision,
                revision: lock.revision(),
            },
            |state| AuthStatus {
                is_enabled: state.auth().is_enabled(),
                auth_revision: state.auth().revision(),
                revision: state.revision(),
            },
        )
    }

    /// Checks whether `client` currently has the permission for `access`.
    ///
    /// # Errors
    /// If the client lacks the permission.
    pub async fn permits(&self, client: &Client, access: Access<'_>) -> Result<(), Error> {
        if !self.is_auth_enabled() {
            return Ok(());
        }
        self.reads.state().await.permits(client.caller(), access).map_err(refusal)
    }

    /// Whether `client` has all permissions.
    pub async fn is_root(&self, client: &Client) -> bool {
        self.permits(client, Access::Root).await.is_ok()
    }

    /// A number that changes whenever permissions may have changed; 0 while authentication is disabled.
    pub fn permissions_version(&self) -> u64 {
        self.node.auth_revision()
    }
}

/// A stored hash that no password matches, in base64 as in requests.
fn unusable_hash() -> String {
    let bytes = quorate_os::random::<32>();
    STANDARD.encode(format!("*{}", STANDARD.encode(bytes)))
}

fn refusal(error: AuthError) -> Error {
    Error::Request(error.into())
}
