//! `member continue-alone`: makes the next start of a stopped member act as with `--force-new-cluster`.
//!
//! The request is a file, which that start removes, so that it takes effect once. The member does the checks, and
//! ignores a file that is older than an hour.
//!
//! **Invariant:** the file is created only after a complete copy of the data is durable.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use quorate_base::data_dir::names::{CONTINUE_ALONE, INCOMPLETE_COPY, MEMBER};
use quorate_base::data_dir::names_in;
use serde_json::json;

use super::directory::{Directory, if_exists};
use super::files::{Files, old_name};
use super::settings::MachineArgs;
use crate::error::{Error, at};
use crate::flags::GlobalFlags;
use crate::local::check_space;
use crate::print::Format;

/// Runs `member continue-alone`.
pub(crate) fn run(
    args: &MachineArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let is_json = Format::parse(&flags.write_out)?.is_json()?;
    let settings = args.load()?;
    let data_dir = settings.data_dir()?;
    let dir = data_dir.display();
    let files = Files::lock(&settings)?;
    let log_entries = files.log_entries()?;
    let (Some(data), Some(member), Some(_)) = (&files.data, &files.member, &files.identity) else {
        return Err(Error::Hinted {
            text: format!("{dir} has no data of a Quorate member to continue with"),
            hint: "Run this on a machine that still has its data, or restore a backup.".to_owned(),
        });
    };
    if files.has_separate_log && log_entries.is_empty() {
        return Err(Error::Hinted {
            text: format!("the log directory of the member in {dir} has no log"),
            hint: "Check --wal-dir, and that its disk is mounted.".to_owned(),
        });
    }
    let is_new = if_exists(member.file(CONTINUE_ALONE))?.is_none();
    let mut copies = Vec::new();
    if is_new {
        let mut sources = vec![(data, vec![OsString::from(MEMBER)])];
        sources.extend(files.log.as_ref().map(|log| (log, log_entries)));
        copies = copy(&sources)?;
    }
    // A repeated command renews the request.
    member.remove_file(CONTINUE_ALONE)?;
    member.create_file(CONTINUE_ALONE)?.sync_all()?;
    member.sync()?;
    let copies: Vec<String> = copies.iter().map(|path| path.display().to_string()).collect();
    if is_json {
        let result = json!({ "changed": is_new, "data_dir": dir.to_string(), "copies": copies });
        return Ok(writeln!(out, "{result}")?);
    }
    for copy in copies {
        writeln!(out, "Copied the data to {copy}; delete that when you no longer need it")?;
    }
    writeln!(
        out,
        "At its next start within an hour, the member in {dir} continues as a cluster of one"
    )?;
    Ok(writeln!(out, "To cancel that, remove {}", member.path.join(CONTINUE_ALONE).display())?)
}

/// Copies the entries of each directory to a new subdirectory, and returns those. A failure leaves no partial copy.
fn copy(sources: &[(&Directory, Vec<OsString>)]) -> Result<Vec<PathBuf>, Error> {
    let remove_incomplete = || {
        sources.iter().try_for_each(|(dir, _)| {
            let path = dir.path.join(INCOMPLETE_COPY);
            if_exists(fs::remove_dir_all(&path).map_err(at(&path))).map(drop)
        })
    };
    // An earlier attempt may have been killed.
    remove_incomplete()?;
    let copied = sources.iter().try_for_each(|(dir, entries)| {
        let sizes = entries.iter().map(|entry| size_of_files(&dir.path.join(entry)));
        check_space(&dir.path, sizes.sum::<io::Result<u64>>()?)?;
        let target = dir.create_child(INCOMPLETE_COPY)?;
        Ok::<_, Error>(entries.iter().try_for_each(|entry| dir.copy_to(entry, &target))?)
    });
    if let Err(error) = copied {
        remove_incomplete().ok();
        return Err(Error::Hinted {
            text: format!("cannot copy the data: {error}"),
            hint: "Nothing was changed. If there is no room, copy the data elsewhere, and start the member once with \
                   --force-new-cluster."
                .to_owned(),
        });
    }
    let name = old_name();
    let mut copies = Vec::new();
    for (dir, _) in sources {
        // The copy is gone if the log directory is the data directory.
        let path = dir.path.join(&name);
        if if_exists(fs::rename(dir.path.join(INCOMPLETE_COPY), &path).map_err(at(&path)))?
            .is_some()
        {
            dir.sync()?;
            copies.push(path);
        }
    }
    Ok(copies)
}

fn size_of_files(path: &Path) -> io::Result<u64> {
    let metadata = path.symlink_metadata().map_err(at(path))?;
    if !metadata.is_dir() {
        return Ok(metadata.len());
    }
    names_in(path)?.iter().map(|name| size_of_files(&path.join(name))).sum()
}
