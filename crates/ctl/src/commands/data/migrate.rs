//! `migrate`: selects the kind of migration by the subcommand and the source.

use std::io::Write;

use super::offline;
use crate::client::zookeeper::Location as ZookeeperLocation;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::migrate::redis::resp::Location as RedisLocation;
use crate::migrate::{MigrateArgs, exact, keys, redis, zookeeper};

/// Long help of `migrate`.
pub(crate) const HELP: &str = "\
The subcommands keep an exact copy of a running etcd or Quorate, with its revisions, leases and users, and switch to it \
without restarting a client. Kubernetes and fencing tokens need that. See docs/guide-move-from-etcd.md.

Without a subcommand, it copies all keys and leases of a running cluster to the cluster of --endpoints, and follows its \
writes. It copies no users or roles, and the target has its own revisions.

To switch your clients: stop those that write, press Ctrl-C once (or send SIGTERM), and wait for the comparison. If \
both sides are equal, start the clients with the new endpoints. The same command with the sides swapped is the \
rollback. It can be interrupted and repeated at any time.

With --from=redis://HOST:PORT it copies the keys of a Redis server, or of all masters of its Redis Cluster, to the \
Redis port that --to names. It does not follow writes, and copies no users, scripts or settings. With \
--from=dump.rdb it loads the keys of RDB files, which may be compressed with gzip.

With --from=zookeeper://HOST:PORT it copies the znodes of a ZooKeeper ensemble, with their ACLs, versions and \
sequences, to the ensemble that --to names. Ephemeral znodes belong to sessions and are left out.

Before it writes, it refuses a target that needs no login although the source does, and data that it cannot copy.";

/// Runs `migrate`.
pub(crate) async fn run(
    args: &MigrateArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    if let Some(verb) = &args.verb {
        let switches = [args.once, args.overwrite, args.leave_behind, args.allow_open_target];
        if !args.from.is_empty() || !args.from_user.is_empty() || switches.contains(&true) {
            return Err(Error::BadArgs(
                "the flags of a subcommand must follow its name".to_owned(),
            ));
        }
        return exact::run(verb, flags, out).await;
    }
    if let Some(data_dir) = &args.data_dir {
        return offline::migrate(data_dir, &args.target_version, out);
    }
    if args.from.iter().any(|url| RedisLocation::has_scheme(url)) {
        return redis::run(args, flags, out).await;
    }
    if args.from.iter().any(|url| ZookeeperLocation::has_scheme(url)) {
        return zookeeper::run(args, flags, out).await;
    }
    if args.from.iter().any(|source| redis::files::is_file(source)) {
        return redis::files::run(args, flags, out).await;
    }
    keys::run(args, flags, out).await
}
