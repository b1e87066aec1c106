//! `member reset --undo`: brings back the data that a reset has set aside.
//!
//! It deletes only what a waiting member creates at each start. It sets a restore that is in place aside, and refuses if
//! the member has data again. Exchanging that data instead would make a repeated command revert itself.
//!
//! **Invariant:** wherever the command is killed, it can be repeated, and a member that starts instead finds its old data,
//! damage, or the mark of an unfinished restore. So the mark comes first and goes last, and `member` moves after the log.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use quorate_base::data_dir::names::{
    ETCD_ARCHIVE, FIXTURES, MEMBER, OLD_PREFIX, RESTORE, TAKEOVER, UNFINISHED_RESTORE,
};
use quorate_base::data_dir::{
    Contents, has_content, has_log, has_separate_log, log_entries, names_in, old_name,
};
use serde_json::json;

use super::directory::{Directory, if_exists};
use super::files::{Files, read_identity, unnamed_log};
use super::settings::{Settings, resolved};
use crate::error::Error;

/// What an undo has done.
#[derive(Default)]
pub(super) struct Outcome {
    data_dir: PathBuf,
    /// The directories that the data has come from.
    brought_back: Vec<PathBuf>,
    /// The directory with what was in its place.
    set_aside: Option<PathBuf>,
}

/// The entries that return from the directory `old` to its parent `home`, in this order.
struct Return<'a> {
    home: &'a Directory,
    old: Directory,
    entries: Vec<OsString>,
}

impl Return<'_> {
    fn has(&self, name: &str) -> bool {
        self.entries.iter().any(|entry| entry == name)
    }

    /// Whether the place of an entry has data.
    fn is_blocked(&self) -> bool {
        self.entries.iter().any(|entry| match entry.to_str() {
            Some(MEMBER) => has_member_data(&self.home.path),
            Some(FIXTURES) => false,
            _ => has_content(&self.home.path.join(entry)),
        })
    }
}

/// Whether `dir` has the data of a member or an etcd. A restore does not count.
fn has_member_data(dir: &Path) -> bool {
    Contents::of(dir).data_entry() == Some(MEMBER)
}

/// Whether the directory `old` has anything that an undo would bring back.
pub(super) fn has_old_data(old: &Path) -> bool {
    has_member_data(old) || log_entries(old).is_ok_and(|entries| !entries.is_empty())
}

/// The names `old-TIME` in both directories of `files`. They sort by time.
pub(super) fn old_names(files: &Files) -> io::Result<BTreeSet<OsString>> {
    let has_time = |name: &OsString| {
        let rest = name.to_str().and_then(|name| name.strip_prefix(OLD_PREFIX));
        rest.is_some_and(|rest| rest.starts_with(|first: char| first.is_ascii_digit()))
    };
    let mut names = BTreeSet::new();
    for dir in files.data.iter().chain(&files.log) {
        names.extend(names_in(&dir.path)?.into_iter().filter(has_time));
    }
    Ok(names)
}

/// Brings back the directory `chosen`, or else the newest.
pub(super) fn run(
    settings: &Settings,
    files: &Files,
    chosen: Option<&Path>,
) -> Result<Outcome, Error> {
    let data_dir = settings.data_dir()?;
    let Some(name) = choose(files, &data_dir, chosen)? else {
        return Ok(Outcome { data_dir, ..Outcome::default() });
    };
    let data = files.data.as_ref().ok_or_else(|| nothing_in(&data_dir))?;
    let mut returns = Vec::new();
    if let Some(home) = &files.log
        && let Some(old) = if_exists(home.child(&name))?
    {
        returns.push(Return { home, entries: log_entries(&old.path)?, old });
    }
    if let Some(old) = if_exists(data.child(&name))? {
        check_log(settings, files, &old)?;
        let entries = [TAKEOVER, ETCD_ARCHIVE, FIXTURES, MEMBER].map(OsString::from).into_iter();
        let entries = entries.filter(|entry| old.path.join(entry).exists()).collect();
        returns.push(Return { home: data, old, entries });
    }
    if let Some(blocked) = returns.iter().find(|it| it.is_blocked()) {
        return Err(has_data_again(&blocked.home.path, &name));
    }

    let has_inner_log = files.log.is_none() && settings.wal_dir()?.is_some_and(|dir| has_log(&dir));
    data.create_child(UNFINISHED_RESTORE)?;
    let set_aside = make_room(data, &returns, has_inner_log)?;
    let mut brought_back = Vec::new();
    for Return { home, old, entries } in &returns {
        entries.iter().try_for_each(|entry| old.move_to(entry, home))?;
        brought_back.insert(0, old.path.clone());
    }
    if has_member_data(&data_dir) {
        data.remove_child(UNFINISHED_RESTORE)?;
    }
    brought_back.dedup();
    for old in &brought_back {
        // Fails unless it is empty. A restore that was set aside with the data stays there.
        fs::remove_dir(old).ok();
    }
    Ok(Outcome { data_dir, brought_back, set_aside })
}

/// The name of the directories to bring back; `None` if the member has its data, and there is no other.
fn choose(
    files: &Files,
    data_dir: &Path,
    chosen: Option<&Path>,
) -> Result<Option<OsString>, Error> {
    let homes = || files.data.iter().chain(&files.log).map(|dir| &dir.path);
    let mut names = old_names(files)?;
    names.retain(|name| homes().any(|home| has_old_data(&home.join(name))));
    let Some(chosen) = chosen else {
        return match names.pop_last() {
            None if !has_member_data(data_dir) => Err(nothing_in(data_dir)),
            newest => Ok(newest),
        };
    };
    let is_chosen = |name: &&OsString| {
        chosen == Path::new(name)
            || homes().any(|home| resolved(&home.join(name)) == resolved(chosen))
    };
    if let Some(name) = names.iter().find(is_chosen) {
        return Ok(Some(name.clone()));
    }
    let names = Vec::from_iter(names.iter().map(|name| name.display().to_string()));
    let choices = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    Err(Error::Hinted {
        text: format!(
            "{} is no data that a reset has set aside in {}",
            chosen.display(),
            data_dir.display()
        ),
        hint: format!("Nothing was changed. The directories with such data are: {choices}."),
    })
}

/// Fails if the member in `old` has a separate log that would not return with it.
fn check_log(settings: &Settings, files: &Files, old: &Directory) -> Result<(), Error> {
    let Some(member) = if_exists(old.child(MEMBER))? else { return Ok(()) };
    if !read_identity(&member)?.is_some_and(|identity| has_separate_log(&identity)) {
        return Ok(());
    }
    let wal_dir = settings.wal_dir()?.ok_or_else(|| unnamed_log(&old.path))?;
    let is_inside = files.log.is_none()
        && resolved(&wal_dir).starts_with(resolved(&settings.data_dir()?).join(MEMBER));
    let old_log = wal_dir.join(old.path.file_name().unwrap_or_default());
    // An interrupted undo has brought the log back already.
    if is_inside || has_log(&old_log) || (old_log.exists() && has_log(&wal_dir)) {
        return Ok(());
    }
    Err(Error::Hinted {
        text: format!(
            "the log of the member in {} is not in {}",
            old.path.display(),
            old_log.display()
        ),
        hint: "Pass the --wal-dir that the reset had. Nothing was changed.".to_owned(),
    })
}

/// Clears the places of `returns` in `data`, where no member has data. Returns the directory with what was worth keeping.
/// `has_inner_log` is whether `--wal-dir` is inside `member`, and has a log.
fn make_room(
    data: &Directory,
    returns: &[Return<'_>],
    has_inner_log: bool,
) -> io::Result<Option<PathBuf>> {
    let is_returning = |name| returns.iter().any(|it| it.has(name));
    let mut kept = None;
    let mut keep = |name| {
        let dir = match kept.take() {
            Some(dir) => dir,
            None => data.create_child(old_name())?,
        };
        data.move_to(name, kept.insert(dir))
    };
    if data.path.join(RESTORE).exists() {
        keep(RESTORE)?;
    }
    if is_returning(MEMBER) {
        match Contents::of(&data.path) {
            Contents::Nothing if !has_inner_log => data.remove_child(MEMBER)?,
            _ => keep(MEMBER)?,
        }
    }
    if is_returning(FIXTURES) {
        data.remove_child(FIXTURES)?;
    }
    Ok(kept.map(|dir| dir.path))
}

fn nothing_in(data_dir: &Path) -> Error {
    Error::General(format!("{} has no data that a reset has set aside", data_dir.display()))
}

fn has_data_again(dir: &Path, name: &OsStr) -> Error {
    let name = name.display();
    Error::Hinted {
        text: format!("the member has data in {} again, which {name} would replace", dir.display()),
        hint: format!(
            "Nothing was changed. If the member has rejoined its cluster, start it as it is. To go back anyway, set the \
             current data aside with `quoratectl member reset`, and then run `quoratectl member reset --undo {name}`."
        ),
    }
}

impl Outcome {
    /// Prints the outcome.
    pub(super) fn write(&self, is_json: bool, out: &mut dyn Write) -> Result<(), Error> {
        let text = |path: &PathBuf| path.display().to_string();
        let dir = text(&self.data_dir);
        if is_json {
            let result = json!({
                "changed": !self.brought_back.is_empty(),
                "data_dir": dir,
                "brought_back": Vec::from_iter(self.brought_back.iter().map(text)),
                "set_aside": Vec::from_iter(self.set_aside.iter().map(text)),
                "restore_in_place": false,
            });
            return Ok(writeln!(out, "{result}")?);
        }
        if self.brought_back.is_empty() {
            return Ok(writeln!(out, "The member in {dir} has its data; nothing was changed")?);
        }
        for path in &self.brought_back {
            writeln!(out, "Brought back the data in {}", path.display())?;
        }
        if let Some(path) = &self.set_aside {
            writeln!(out, "What was in its place is set aside in {}", path.display())?;
        }
        Ok(writeln!(out, "Start the member, which continues with that data")?)
    }
}
