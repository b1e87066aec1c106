//! The services that write files: `quoratectl sync`, and the uploader of a continuous backup.

use std::path::PathBuf;
use std::{fs, io, slice};

use quorate_client::rollout::Status;

use super::{Access, BACKUP_DIR, Goal, Service, ensure};
use crate::lifecycle::process::{Kind, Process};
use crate::lifecycle::store::{PREFIX, Settings};

/// The command of `sync`, which sees every state that is deployed.
const RELOAD: &str = r#"cd "$QUORATE_SYNC_DIRECTORY" && cmp color workers || echo incomplete"#;

pub(super) struct SyncedFiles {
    process: Process,
    directory: PathBuf,
    /// The name in its reports; `None` with a release that has none.
    reporter: Option<String>,
}

impl SyncedFiles {
    /// With `is_volume`, it uses the flags for production, unless `quoratectl` is of a release without them.
    pub(super) fn start(access: &Access, directory: &str, is_volume: bool) -> SyncedFiles {
        let flags = "--layout=volume --latest --check=true --exec-timeout=1m";
        let knows =
            |flags| access.ctl(&format!("sync {flags} --help")).output().unwrap().status.success();
        let flags = if is_volume && knows(flags) { flags } else { "" };
        let reporter = knows("--report").then(|| directory.to_owned());
        let report = reporter.as_ref().map(|name| format!("--report={name}")).unwrap_or_default();
        let mut command =
            access.ctl(&format!("sync {PREFIX} {directory} {flags} {report} -- sh -c"));
        command.arg(RELOAD);
        let process = access.start(format!("sync {flags}").trim(), Kind::Daemon, command);
        SyncedFiles { process, directory: access.home.join(directory), reporter }
    }

    fn read(&self) -> io::Result<Settings> {
        let mut files = Settings::new();
        for entry in fs::read_dir(&self.directory)? {
            let name = entry?.file_name().into_string().unwrap();
            if !name.starts_with('.') {
                let content = fs::read_to_string(self.directory.join(&name))?;
                files.insert(name, content);
            }
        }
        Ok(files)
    }
}

impl Service for SyncedFiles {
    fn processes(&mut self) -> &mut [Process] {
        slice::from_mut(&mut self.process)
    }

    fn check_line(&mut self, _process: usize, line: &str) -> Result<(), String> {
        ensure(line != "incomplete", "it has deployed a state that never existed")
    }

    fn check_progress(&mut self, goal: &Goal) -> Result<(), String> {
        let files = self.read().map_err(|error| error.to_string())?;
        ensure(files == goal.settings, format!("it has {files:?} instead of {:?}", goal.settings))?;
        let Some(name) = &self.reporter else { return Ok(()) };
        let reports = goal.store.call(async |client| client.reports(PREFIX).await)?;
        let report =
            reports.iter().find(|report| report.name == *name).ok_or("it has no report")?;
        let version = goal.store.call(async |client| client.version(PREFIX).await)?;
        // A report from another history could claim a later revision.
        let is_exact = report.record.as_ref().is_some_and(|record| record.seen == version);
        let is_current = report.status(i64::MAX, Some(version)) == Status::Current;
        ensure(is_exact && is_current, format!("it reports {report:?} at {version:?}"))
    }
}

pub(super) struct Uploader {
    process: Process,
    metrics: PathBuf,
}

impl Uploader {
    pub(super) fn start(access: &Access) -> Uploader {
        let line = format!("backup run --continuous --dir={BACKUP_DIR} --every=1m --retain=2m");
        let process = access.start("backup run", Kind::Daemon, access.for_root().ctl(&line));
        Uploader { process, metrics: access.home.join(BACKUP_DIR).join("quorate_backup.prom") }
    }
}

impl Service for Uploader {
    fn processes(&mut self) -> &mut [Process] {
        slice::from_mut(&mut self.process)
    }

    fn check_progress(&mut self, goal: &Goal) -> Result<(), String> {
        let metrics = fs::read_to_string(&self.metrics).map_err(|error| error.to_string())?;
        let name = "quorate_backup_continuous_timestamp_seconds";
        let line = metrics.lines().find(|line| line.starts_with(name)).ok_or("it has no metric")?;
        let saved: f64 = line.rsplit(' ').next().unwrap().parse().unwrap();
        let behind = goal.unix_ms as f64 / 1000.0 - saved;
        ensure(behind < 0.0, format!("the backup ends {behind:.1} s before the check began"))
    }
}
