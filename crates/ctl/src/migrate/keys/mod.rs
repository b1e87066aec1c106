//! Copies the keys of a running cluster to another cluster, replays its ongoing writes, and finally compares the two.
//!
//! Each side may be etcd or Quorate; only their API is used. The keys of both sides are read in order and compared, and
//! only differences are written, so an interrupted migration continues where it stopped. Leases keep their ids and
//! keys. Revisions and users are not preserved; [`exact`](super::exact) does that.
//!
//! During a migration, the target is marked with a special lease that has no keys ([`side::MARK`]). A target that has
//! keys but lacks this lease is refused.
//!
//! - [`side`]: the requests to the source or the target
//! - [`copy`]: compares and copies keys
//! - [`leases`]: copies leases and renews the copies
//! - [`mirror`]: the command `make-mirror`

mod copy;
mod leases;
pub(crate) mod mirror;
mod side;

use std::io::Write;
use std::time::Duration;

use quorate_client::raw::Refusal;
use quorate_client::raw::{End, Leader, Watcher};
use quorate_proto::etcdserverpb::WatchCreateRequest;
use tokio::time::{MissedTickBehavior, interval};

use self::copy::{Compared, Difference};
use self::leases::Leases;
use self::side::Side;
use super::access;
use super::args::{MigrateArgs, check_source};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::terminal::paint::counted;
use crate::terminal::progress::StatusLine;
use crate::terminal::signals::Signals;

/// Interval at which leases are renewed and the progress is updated.
const INTERVAL: Duration = Duration::from_secs(1);

/// Without a terminal, the progress is logged after this many intervals.
const INTERVALS_PER_LOG: u32 = 10;

/// Copies the keys and leases of a running etcd or Quorate.
pub(crate) async fn run(
    args: &MigrateArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let from = Side::new(&flags_of_source(args, flags))?;
    let to = Side::new(flags)?;
    check_source(from.keys().await?, to.keys().await?, "key")?;
    if !args.allow_open_target {
        Box::pin(check_access(&from, &to)).await?;
    }
    to.mark(args.overwrite).await?;
    warn_of_losses(&from, &to).await;
    let mut migration = Migration {
        from: &from,
        to: &to,
        leases: Leases::new(&from, &to),
        signals: Signals::install()?,
        status: StatusLine::new(),
        is_ending: args.once,
    };
    let revision = loop {
        let revision = from.revision().await?;
        migration.leases.copy_all().await?;
        let written = match migration.copy(revision).await {
            Err(error) if is_compacted(&error) => {
                eprintln!("The revision was compacted meanwhile; comparing both sides again.");
                continue;
            }
            written => counted(written?, "key"),
        };
        eprintln!("Copied {written} up to revision {revision}; following the writes.");
        // If the watched history is compacted, both sides are compared again.
        if let Some(end) = migration.follow(revision).await? {
            break end;
        }
    };
    migration.status.clear();
    let compared = tokio::select! {
        compared = copy::compare(&from, &to, revision) => compared?,
        () = migration.signals.next() => return Err(interrupted()),
    };
    print_differences(&compared, out)?;
    writeln!(
        out,
        "Both sides are equal: {} at revision {revision} of the source",
        counted(compared.keys, "key")
    )?;
    let since = from.revision().await? - revision;
    if since > 0 {
        let text = format!(
            "the source is {} ahead by now. Stop its clients, and run this again",
            counted(since, "revision")
        );
        return Err(Error::General(text));
    }
    to.unmark().await?;
    writeln!(out, "Let the clients use {} from now on", flags.endpoints.join(","))?;
    Ok(())
}

/// Refuses a target that admits clients which the source does not.
async fn check_access(from: &Side, to: &Side) -> Result<(), Error> {
    if to.needs_login().await? {
        return Ok(());
    }
    if from.needs_login().await? {
        return Err(access::open_target("a login"));
    }
    let (source, target) = ((&from.client, &from.flags), (&to.client, &to.flags));
    match access::only_source_needs_certificate(source, target).await? {
        true => Err(access::open_target("a client certificate")),
        false => Ok(()),
    }
}

/// Says what the target will lack although its keys are equal.
async fn warn_of_losses(from: &Side, to: &Side) {
    eprintln!(
        "Warning: the target has its own revisions. A watch that resumes at a revision of the source can miss events \
         without an error, and fencing tokens can repeat. To keep the revisions, as Kubernetes requires, restore a \
         snapshot with --copy instead, and use `quoratectl migrate follow`."
    );
    match tokio::try_join!(from.users(), to.users()) {
        Ok((mut missing, present)) => {
            missing.retain(|user| !present.contains(user));
            if let Some(first) = missing.first() {
                eprintln!(
                    "Warning: users and roles are not copied. The target lacks {} of the source, such as {}.",
                    counted(missing.len(), "user"),
                    crate::go::quote(first.as_bytes())
                );
            }
        }
        Err(error) => {
            eprintln!("Warning: users and roles are not copied, and cannot be compared: {error}");
        }
    }
}

/// The flags for connections to the source. The target's credentials and discovery domain are left out.
fn flags_of_source(args: &MigrateArgs, flags: &GlobalFlags) -> GlobalFlags {
    GlobalFlags {
        endpoints: args.from.clone(),
        user: args.from_user.clone(),
        password: String::new(),
        auth_jwt_token: String::new(),
        discovery_srv: String::new(),
        ..flags.clone()
    }
}

/// Maximum number of differing keys that are printed.
const DIFFERENCES_SHOWN: usize = 20;

/// Prints the differences, and fails if there are any.
fn print_differences(compared: &Compared, out: &mut dyn Write) -> Result<(), Error> {
    for difference in compared.differences.iter().take(DIFFERENCES_SHOWN) {
        match difference {
            Difference::Missing(key) => writeln!(out, "missing: {}", crate::go::quote(key))?,
            Difference::Extra(key) => {
                writeln!(out, "not in the source: {}", crate::go::quote(key))?
            }
            Difference::Other(key) => writeln!(out, "different: {}", crate::go::quote(key))?,
        }
    }
    if !compared.differences.is_empty() {
        let text = format!(
            "{} of {} differ. If no other client writes to the target, run it again",
            compared.differences.len(),
            counted(compared.keys, "key")
        );
        return Err(Error::General(text));
    }
    Ok(())
}

/// Whether the revision that is being read was compacted. This is common if the source stores the data of Kubernetes,
/// which compacts every five minutes.
fn is_compacted(error: &Error) -> bool {
    error.is(Refusal::Compacted)
}

fn interrupted() -> Error {
    Error::Interrupted("interrupted; run it again to go on".to_owned())
}

struct Migration<'a> {
    from: &'a Side,
    to: &'a Side,
    leases: Leases<'a>,
    signals: Signals,
    status: StatusLine,
    /// Whether to stop once all changes are copied: with `--once`, or after the first Ctrl-C.
    is_ending: bool,
}

impl Migration<'_> {
    /// Makes the target equal to the source at `revision`. Returns the number of changed keys.
    async fn copy(&mut self, revision: i64) -> Result<u64, Error> {
        let status = &self.status;
        let mut report =
            |keys| status.report(|| format!("{} compared and copied", counted(keys, "key")));
        let copying = copy::copy(self.from, self.to, &mut self.leases, revision, &mut report);
        let mut copying = std::pin::pin!(copying);
        loop {
            tokio::select! {
                written = &mut copying => return written,
                () = self.signals.next() => {
                    if self.is_ending {
                        return Err(interrupted());
                    }
                    self.is_ending = true;
                    eprintln!("Both sides are compared once everything is copied. Ctrl-C again interrupts this.");
                }
            }
        }
    }

    /// Copies the changes after revision `copied`, until the operator has asked to stop and all changes are copied.
    /// Returns the last revision, or `None` if the history was compacted.
    async fn follow(&mut self, mut copied: i64) -> Result<Option<i64>, Error> {
        let request = WatchCreateRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            start_revision: copied + 1,
            ..WatchCreateRequest::default()
        };
        let mut watcher = Watcher::new(&self.from.client, request, Leader::Optional).after_read();
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut latest = copied;
        let mut count = 0;
        let mut end = if self.is_ending { Some(self.from.revision().await?) } else { None };
        loop {
            if end.is_some_and(|end| copied >= end) {
                return Ok(Some(copied));
            }
            tokio::select! {
                response = watcher.next() => {
                    let response = match response {
                        Ok(response) if response.compact_revision > 0 => return Ok(None),
                        Ok(response) => response,
                        Err(End::Failed(error)) => return Err(error.into()),
                        Err(End::Canceled) => {
                            let text = "the source has ended the watch".to_owned();
                            return Err(Error::General(text));
                        }
                    };
                    if let Some(last) = response.events.last().and_then(|event| event.kv.as_ref()) {
                        let revision = last.mod_revision;
                        copy::replay(self.to, &mut self.leases, response.events).await?;
                        copied = revision;
                    }
                }
                _ = ticks.tick() => {
                    self.leases.renew().await?;
                    latest = latest.max(self.from.revision().await?);
                    let behind = latest - copied;
                    self.status.report(|| format!("{} behind; Ctrl-C switches over", counted(behind, "revision")));
                    count += 1;
                    if count % INTERVALS_PER_LOG == 0 && !self.status.is_shown() {
                        eprintln!("{} behind.", counted(behind, "revision"));
                    }
                }
                () = self.signals.next() => {
                    if self.is_ending {
                        return Err(interrupted());
                    }
                    self.is_ending = true;
                    end = Some(self.from.revision().await?);
                    eprintln!("Copying what is left, and comparing.");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::flags::of_words;
    use crate::{Cli, Verb};

    /// Regression: a restart of the target aborted the migration, because lease renewals were not retried.
    #[tokio::test]
    async fn renewals_are_repeated_until_the_command_timeout() {
        let dir = tempfile::tempdir().unwrap();
        let endpoint = format!("--endpoints=unix://{}/missing", dir.path().display());
        let flags = of_words(&[endpoint, "--command-timeout=50ms".to_owned()]).unwrap();
        let renewed = Side::new(&flags).unwrap().renew(&[1, 2]).await;
        assert!(matches!(renewed, Err(Error::Deadline)), "{renewed:?}");
    }

    /// Regression: the token that was meant for the target was also sent to the source.
    #[test]
    fn the_source_receives_no_credentials_of_the_target() {
        let line = [
            "quoratectl",
            "--user=root",
            "--password=secret",
            "--auth-jwt-token=secret",
            "--discovery-srv=example.com",
            "migrate",
            "--from=a:1",
            "--from-user=ann:pw",
        ];
        let cli = Cli::try_parse_from(line).unwrap();
        let Verb::Migrate(args) = &cli.verb else { panic!("not migrate") };
        let source = flags_of_source(args, &cli.flags);
        assert_eq!((source.endpoints, &source.user[..]), (vec!["a:1".to_owned()], "ann:pw"));
        assert_eq!([source.password, source.auth_jwt_token, source.discovery_srv], [""; 3]);
    }

    #[test]
    fn an_empty_source_deletes_nothing() {
        assert!(check_source(0, 1, "key").unwrap_err().to_string().contains("1 key that would"));
        check_source(1, 1, "key").unwrap();
        check_source(0, 0, "key").unwrap();
    }
}
