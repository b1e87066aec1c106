//! The subcommands of `migrate`, which work on an exact copy.

use clap::{Args, Subcommand};

use crate::flags::GlobalFlags;

const FOLLOW_HELP: &str = "\
Keeps the cluster of --endpoints an exact copy of the source: the same revisions with the same events. It also follows \
compactions and leases. It changes nothing in the source.

It fails if users or roles change, because the copy keeps admitting the old ones, and if the copy is so far behind that \
catching up stalls the source. It exits with 65 if a restart would not help. With --strict=false, it warns and goes on.

Create the copy with `quoratectl snapshot restore --copy`. The command runs until the copy opens. It can be stopped and \
started again, as long as the source has not compacted the revisions in between. Two of them do no harm.";

const SWITCH_HELP: &str = "\
Compares both sides, which holds up one member of the source for a moment, and asks. Then it raises the alarm CORRUPT on the source, which stops its writes, and copies the \
last revisions and all leases. Once you have stopped all members of the source, it opens the copy for clients. \
It fails if a member returns within the next seconds.

If it is interrupted, the same command finishes the switch, and `quoratectl migrate cancel` returns to the source.";

/// What to do with a copy.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum CopyVerb {
    /// Keep a copy exactly equal to its source
    #[command(long_about = FOLLOW_HELP)]
    Follow(FollowArgs),
    /// Show how far a copy is behind, how far a switch has come, and afterwards whether the source stays down
    Status(StatusArgs),
    /// Compare the history and the users of a copy with those of its source
    Compare(CopyingFlags),
    /// Stop the writes of the source, and open the copy in its place
    #[command(long_about = SWITCH_HELP)]
    Switch(SwitchArgs),
    /// Cancel an unfinished switch, and let the source accept writes again
    Cancel(SourceFlags),
}

/// Arguments of `migrate follow`.
#[derive(Args, Clone, Debug)]
pub(crate) struct FollowArgs {
    #[command(flatten)]
    pub(super) copying: CopyingFlags,
    /// Exit once the copy has caught up
    #[arg(long)]
    pub(super) once: bool,
}

/// Arguments of `migrate status`.
#[derive(Args, Clone, Debug)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(super) source: SourceFlags,
    /// With =false, only warn if the copy serves clients that the source refuses
    #[arg(long, default_value = "true")]
    pub(super) strict: bool,
}

/// Arguments of `migrate switch`.
#[derive(Args, Clone, Debug)]
pub(crate) struct SwitchArgs {
    #[command(flatten)]
    pub(super) copying: CopyingFlags,
    /// Switch without asking
    #[arg(long)]
    pub(super) yes: bool,
    /// A shell command that stops all members of the source for good; it may run more than once
    #[arg(long, value_name = "COMMAND")]
    pub(super) stop_command: Option<String>,
    /// Members of the source that are down, or that --stop-command stops, although they cannot be seen to refuse connections
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    pub(super) confirm_stopped: Vec<String>,
    /// Go on although the fence cannot be checked; you know that it was never disarmed
    #[arg(long)]
    pub(super) confirm_fenced: bool,
    /// Switch although users or roles have changed since the snapshot; the copy keeps the old ones
    #[arg(long)]
    pub(super) ignore_user_changes: bool,
}

/// The flags of all commands that copy revisions.
#[derive(Args, Clone, Debug)]
pub(crate) struct CopyingFlags {
    #[command(flatten)]
    pub(super) source: SourceFlags,
    /// With =false, catch up from far behind, which stalls the source, and copy writes for clients that the source refuses
    #[arg(long, default_value = "true")]
    pub(super) strict: bool,
    /// Accept that the copy lacks the keys of etcd's API v2, or Quorate's recent purges and the data of its other APIs
    #[arg(long)]
    pub(super) leave_behind: bool,
}

/// How to reach the source. The global flags describe the copy.
#[derive(Args, Clone, Debug)]
pub(crate) struct SourceFlags {
    /// Members of the source, separated by commas
    #[arg(long, value_delimiter = ',', required = true, env = "QUORATECTL_FROM")]
    from: Vec<String>,
    /// Log in to the source as NAME or NAME:PASSWORD
    #[arg(long, env = "QUORATECTL_FROM_USER", hide_env_values = true)]
    from_user: Option<String>,
    /// Password for --from-user=NAME
    #[arg(long, env = "QUORATECTL_FROM_PASSWORD", hide_env_values = true)]
    from_password: Option<String>,
    /// Like --tls-dir, for the source. Without any of these four flags, it uses the TLS flags of the copy
    #[arg(long, value_name = "DIR", env = "QUORATECTL_FROM_TLS_DIR")]
    from_tls_dir: Option<String>,
    /// Like --cacert, for the source
    #[arg(long, value_name = "FILE", env = "QUORATECTL_FROM_CACERT")]
    from_cacert: Option<String>,
    /// Like --cert, for the source
    #[arg(long, value_name = "FILE", env = "QUORATECTL_FROM_CERT")]
    from_cert: Option<String>,
    /// Like --key, for the source
    #[arg(long, value_name = "FILE", env = "QUORATECTL_FROM_KEY")]
    from_key: Option<String>,
}

impl SourceFlags {
    /// The flags for connections to the source. It never gets the credentials of the copy.
    pub(super) fn over(&self, flags: &GlobalFlags) -> GlobalFlags {
        let shared = GlobalFlags {
            endpoints: self.from.clone(),
            user: self.from_user.clone().unwrap_or_default(),
            password: self.from_password.clone().unwrap_or_default(),
            auth_jwt_token: String::new(),
            discovery_srv: String::new(),
            ..flags.clone()
        };
        let own = [&self.from_tls_dir, &self.from_cacert, &self.from_cert, &self.from_key];
        if own.iter().all(|flag| flag.is_none()) {
            return shared;
        }
        let [tls_dir, cacert, cert, key] = own.map(|it| it.clone().filter(|it| !it.is_empty()));
        GlobalFlags { tls_dir, cacert, cert, key, ..shared }.expand_tls_dir()
    }
}
