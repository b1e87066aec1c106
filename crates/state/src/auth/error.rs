//! Refusals of requests that concern users and roles, with etcd's texts.

/// The reason for a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    /// Enabling auth requires the user `root`.
    #[error("etcdserver: root user does not exist")]
    RootUserNotExist,
    /// Enabling auth requires that the user `root` has the role `root`.
    #[error("etcdserver: root user does not have root role")]
    RootRoleNotExist,
    /// A user with this name already exists.
    #[error("etcdserver: user name already exists")]
    UserExists,
    /// The request has no user name, or its client is not authenticated.
    #[error("etcdserver: user name is empty")]
    UserEmpty,
    /// The user does not exist.
    #[error("etcdserver: user name not found")]
    UserNotFound,
    /// A role with this name already exists.
    #[error("etcdserver: role name already exists")]
    RoleExists,
    /// The role does not exist.
    #[error("etcdserver: role name not found")]
    RoleNotFound,
    /// The request has no role name.
    #[error("etcdserver: role name is empty")]
    RoleEmpty,
    /// The user does not exist, or the password is wrong.
    #[error("etcdserver: authentication failed, invalid user ID or password")]
    Failed,
    /// The user has no password, and can only authenticate with a certificate.
    #[error("auth: authentication failed, password was given for no password user")]
    NoPassword,
    /// The request does not specify a permission to grant.
    #[error("etcdserver: permission not given")]
    PermissionNotGiven,
    /// The user does not have the permission.
    #[error("etcdserver: permission denied")]
    PermissionDenied,
    /// The user does not have the role to revoke.
    #[error("etcdserver: role is not granted to the user")]
    RoleNotGranted,
    /// The role does not have the permission to revoke.
    #[error("etcdserver: permission is not granted to the role")]
    PermissionNotGranted,
    /// Auth is disabled, so there is nothing to log in to.
    #[error("etcdserver: authentication is not enabled")]
    NotEnabled,
    /// The token is unknown or has expired.
    #[error("etcdserver: invalid auth token")]
    InvalidToken,
    /// The request would delete the user or role `root`, or revoke that role from that user, while auth is enabled.
    /// Also returned for a permission with an empty range.
    #[error("etcdserver: invalid auth management")]
    InvalidManagement,
    /// Users or roles have changed since the token was issued.
    #[error("etcdserver: revision of auth store is old")]
    OldRevision,
    /// This member has only the public key for tokens, so it cannot sign tokens.
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
}
