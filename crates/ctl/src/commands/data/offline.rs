//! `defrag` and `migrate` for data directories. Quorate needs neither command; they exist for scripts that were written
//! for etcdutl.

use std::io::Write;
use std::path::Path;

use quorate_base::data_dir::names::MEMBER;
use quorate_base::data_dir::{Contents, etcd_database};

use crate::error::Error;

/// The oldest version that etcdutl can migrate to.
const VERSION_MIN: (u32, u32) = (3, 5);

/// Runs `defrag --data-dir`.
pub(crate) fn defrag(data_dir: &Path, out: &mut dyn Write) -> Result<(), Error> {
    check(data_dir).map_err(|reason| {
        let data_dir = data_dir.display();
        Error::General(format!("Failed to defragment etcd data[{data_dir}] ({reason})"))
    })?;
    Ok(writeln!(out, "Nothing to defragment: Quorate reuses free space while it runs")?)
}

/// Runs `migrate --data-dir`.
pub(crate) fn migrate(data_dir: &Path, target: &str, out: &mut dyn Write) -> Result<(), Error> {
    if target.is_empty() {
        return Err(Error::General("required flag(s) \"target-version\" not set".to_owned()));
    }
    let version = target.split_once('.').and_then(|(major, minor)| {
        let minor = minor.split('.').next().unwrap_or_default();
        Some((major.parse::<u32>().ok()?, minor.parse::<u32>().ok()?))
    });
    match version {
        None => {
            let text = format!("wrong target version format, expected \"X.Y\", got {target:?}");
            return Err(Error::General(text));
        }
        Some(version) if version < VERSION_MIN => {
            let text = format!("target version {target:?} not supported. Minimal \"3.5\"");
            return Err(Error::General(text));
        }
        Some(_) => {}
    }
    check(data_dir).map_err(Error::General)?;
    Ok(writeln!(out, "Nothing to migrate: Quorate's files do not depend on a version of etcd")?)
}

/// Checks that `data_dir` belongs to Quorate.
fn check(data_dir: &Path) -> Result<(), String> {
    if Contents::of(data_dir) == Contents::Member {
        return Ok(());
    }
    let database = etcd_database(&data_dir.join(MEMBER));
    match database.metadata() {
        Ok(_) => Err("it belongs to etcd: use etcdutl".to_owned()),
        Err(error) => Err(format!("{}: {error}", database.display())),
    }
}
