//! `member reset`: sets the data of a stopped member aside, and puts a prepared restore in its place.
//!
//! Only entries that a member has written are moved. The directories themselves may be mount points.
//!
//! **Invariant:** wherever the command is killed, it can be repeated, and a member that starts instead finds its old data,
//! damage, or the mark of an unfinished restore. So the mark comes first, `member` moves after the log, and the restore
//! moves last. The mark stays unless a restore is in place, so that the member forms no empty cluster.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{fs, iter};

use clap::Args;
use quorate_base::data_dir::names::{
    ETCD_ARCHIVE, FIXTURES, INIT, MEMBER, PREPARED_RESTORE, RESTORE, RESTORE_OPTIONS, TAKEOVER,
    UNFINISHED_RESTORE,
};
use quorate_base::data_dir::{Contents, find_set_aside, log_entries, old_name};
use serde_json::json;

use super::directory::{Directory, if_exists};
use super::files::Files;
use super::settings::{MachineArgs, check_used};
use super::undo;
use crate::calendar;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::print::Format;
use crate::restore::target;

/// An older prepared restore was probably abandoned, and must not replace the cluster's data at an unrelated reset.
const PREPARED_LIFETIME: Duration = Duration::from_secs(12 * 3600);

/// Arguments of `member reset`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ResetArgs {
    #[command(flatten)]
    machine: MachineArgs,
    /// Also set aside a restore that is prepared, in place, or has failed
    #[arg(long)]
    discard_restore: bool,
    /// Bring back the data that a reset has set aside. Refused if the member has data again
    #[arg(long, conflicts_with = "discard_restore")]
    undo: bool,
    /// With --undo: the directory to bring back; by default the newest
    #[arg(value_name = "old-TIME")]
    old: Option<PathBuf>,
}

/// What a reset moves.
#[derive(Default)]
struct Plan {
    /// The entries to set aside in the data directory.
    data: Vec<OsString>,
    /// The same in a separate log directory.
    log: Vec<OsString>,
    /// When the restore that takes the place of the data was prepared.
    prepared_at: Option<String>,
}

impl Plan {
    fn changes_nothing(&self) -> bool {
        self.data.is_empty() && self.log.is_empty() && self.prepared_at.is_none()
    }
}

/// Runs `member reset`.
pub(crate) fn run(args: &ResetArgs, flags: &GlobalFlags, out: &mut dyn Write) -> Result<(), Error> {
    let is_json = Format::parse(&flags.write_out)?.is_json()?;
    if args.old.is_some() && !args.undo {
        return Err(Error::BadArgs("member reset takes an argument only with --undo".to_owned()));
    }
    let settings = args.machine.load()?;
    let data_dir = settings.data_dir()?;
    // A separate log may have outlived the data directory, and a restore can be discarded before any member has started.
    let has_log = settings.wal_dir()?.is_some_and(|dir| {
        log_entries(&dir).is_ok_and(|names| !names.is_empty()) || find_set_aside(&dir).is_some()
    });
    let restores = [RESTORE, UNFINISHED_RESTORE, PREPARED_RESTORE];
    let discards = args.discard_restore && restores.iter().any(|it| data_dir.join(it).exists());
    if !has_log && !discards {
        check_used(&data_dir)?;
    }
    let files = Files::lock(&settings)?;
    if args.undo {
        return undo::run(&settings, &files, args.old.as_deref())?.write(is_json, out);
    }
    let plan = plan(&files, &data_dir, args.discard_restore)?;
    if files.data.is_none() && !plan.changes_nothing() {
        target::mark(&data_dir)?;
    }
    let set_aside = execute(&plan, &files)?;

    let has_restore = data_dir.join(RESTORE).exists();
    let dir = data_dir.display();
    if is_json {
        let result = json!({
            "changed": !plan.changes_nothing(),
            "data_dir": dir.to_string(),
            "set_aside": Vec::from_iter(set_aside.iter().map(|path| path.display().to_string())),
            "restore_in_place": has_restore,
        });
        return Ok(writeln!(out, "{result}")?);
    }
    for path in &set_aside {
        writeln!(out, "Set aside in {}; delete that when you no longer need it", path.display())?;
    }
    if set_aside.iter().any(|path| undo::has_old_data(path)) {
        let flags = args.machine.to_flags();
        writeln!(
            out,
            "To bring it back, stop the member, and run: quoratectl member reset --undo{flags}"
        )?;
    }
    match &plan.prepared_at {
        Some(time) => writeln!(out, "The restore that was prepared at {time} is now in place")?,
        None if has_restore => writeln!(
            out,
            "A restore is in place in {dir}, and stays; --discard-restore sets it aside"
        )?,
        None if data_dir.join(UNFINISHED_RESTORE).exists() => writeln!(
            out,
            "The member will wait for a running cluster or a restore. It forms no empty cluster, unless you run: \
             quoratectl member init --data-dir={dir}"
        )?,
        None => writeln!(out, "There is no data in {dir}")?,
    }
    Ok(())
}

fn plan(files: &Files, data_dir: &Path, discards_restore: bool) -> Result<Plan, Error> {
    let has = |path: &str| data_dir.join(path).symlink_metadata().is_ok();
    let prepared = files.data.as_ref().filter(|_| !discards_restore);
    let prepared = prepared.map_or(Ok(None), |data| if_exists(data.child(PREPARED_RESTORE)))?;
    let mut plan = Plan { log: files.log_entries()?, ..Plan::default() };
    // Leftovers count here: a state may be all that remains of the member, and its next start would discard it.
    let has_data = !matches!(Contents::of(data_dir), Contents::Restore | Contents::Nothing);
    if let Some(prepared) = prepared {
        if !prepared.path.join(UNFINISHED_RESTORE).exists() {
            let file = prepared.child(RESTORE).and_then(|dir| dir.file(RESTORE_OPTIONS));
            let time = if_exists(file.and_then(|file| file.metadata()?.modified()))?;
            plan.prepared_at = time.map(calendar::format);
            // A time in the future shows a clock that is wrong, so the same bound applies.
            let age = |time: SystemTime| time.elapsed().unwrap_or_else(|ahead| ahead.duration());
            if time.is_some_and(|time| age(time) > PREPARED_LIFETIME) {
                return Err(Error::Hinted {
                    text: format!("the restore in {} was prepared over 12 hours ago", prepared.path.display()),
                    hint: "Nothing was changed. Repeat `quoratectl backup restore --prepare` to go back to that backup, or \
                           pass --discard-restore if it is a leftover."
                        .to_owned(),
                });
            }
        } else if has_data || !plan.log.is_empty() {
            return Err(Error::Hinted {
                text: format!("the restore in {} has failed or still runs", prepared.path.display()),
                hint: "Nothing was changed. Repeat `quoratectl backup restore --prepare`, or pass --discard-restore to \
                       set the data aside without a restore."
                    .to_owned(),
            });
        }
    }
    // A restore beside an identity has been imported already. It must not come back.
    let is_outdated = files.identity.is_some() || plan.prepared_at.is_some();
    let entries = [
        (PREPARED_RESTORE, discards_restore),
        (RESTORE, discards_restore || is_outdated),
        // What a takeover from etcd has left, and the certificates of `--auto-tls`.
        (TAKEOVER, true),
        (ETCD_ARCHIVE, has_data && has(&format!("{ETCD_ARCHIVE}/{MEMBER}"))),
        (FIXTURES, has_data),
        (MEMBER, has_data),
    ];
    let entries = entries.into_iter().filter(|(name, is_moved)| *is_moved && has(name));
    plan.data = entries.map(|(name, _)| name.into()).collect();
    Ok(plan)
}

/// Returns the directories with the old data.
fn execute(plan: &Plan, files: &Files) -> io::Result<Vec<PathBuf>> {
    let name = interrupted_name(plan, files)?.unwrap_or_else(|| old_name().into());
    if let Some(data) = &files.data
        && !plan.changes_nothing()
    {
        data.create_child(UNFINISHED_RESTORE)?;
        // Withdraw an earlier `member init`, which would override the mark.
        files.member.iter().try_for_each(|member| member.remove_file(INIT))?;
    }
    // Create both directories before anything moves, because only that needs disk space.
    let mut moves = Vec::new();
    for (dir, entries) in iter::zip([&files.log, &files.data], [&plan.log, &plan.data]) {
        if let Some(dir) = dir.as_ref().filter(|_| !entries.is_empty()) {
            moves.push((dir, entries, dir.create_child(&name)?));
        }
    }
    for (dir, entries, old) in &moves {
        entries.iter().try_for_each(|entry| dir.move_to(entry, old))?;
    }
    if let Some(data) = &files.data {
        finish_restore(data, plan.prepared_at.is_some())?;
    }
    let mut set_aside: Vec<PathBuf> = moves.into_iter().rev().map(|(.., old)| old.path).collect();
    set_aside.dedup();
    Ok(set_aside)
}

/// The name of the directories that an interrupted reset has begun to fill. A repetition continues with them, so that an
/// undo finds the data and its log together.
fn interrupted_name(plan: &Plan, files: &Files) -> io::Result<Option<OsString>> {
    let Some(data) = &files.data else { return Ok(None) };
    let fits = |name: &OsString| {
        let mut moves = iter::zip([&files.log, &files.data], [&plan.log, &plan.data]);
        let is_free = |dir: &Directory, entry: &OsString| {
            matches!(dir.path.join(name).join(entry).try_exists(), Ok(false))
        };
        !data.path.join(name).join(MEMBER).exists()
            && moves.all(|(dir, entries)| {
                dir.iter().all(|dir| entries.iter().all(|it| is_free(dir, it)))
            })
    };
    let is_marked = data.path.join(UNFINISHED_RESTORE).exists();
    Ok(undo::old_names(files)?.pop_last().filter(|name| is_marked && fits(name)))
}

/// Puts the restore in place if one `is_prepared`, and removes what is then no longer needed.
fn finish_restore(data: &Directory, is_prepared: bool) -> io::Result<()> {
    if is_prepared {
        data.child(PREPARED_RESTORE)?.move_to(RESTORE, data)?;
    }
    if data.path.join(RESTORE).exists() {
        data.remove_child(UNFINISHED_RESTORE)?;
        // Fails unless it is empty.
        fs::remove_dir(data.path.join(PREPARED_RESTORE)).ok();
    }
    Ok(())
}
