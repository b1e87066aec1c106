//! Where `backup restore` puts the data: into the directory that its flags name, or into that of this machine's member.
//!
//! The settings of the machine choose the directory only where a cluster of one in `./default.etcd` cannot have been meant.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_base::config::OfflineConfig;
use quorate_base::data_dir::names::{MEMBER, PREPARED_RESTORE};
use quorate_base::data_dir::{has_data, log_entries};

use super::machine::settings::{MachineArgs, Settings, check_used};
use super::snapshot::RestoreOptions;
use super::target;
use crate::error::Error;

/// The flags of `backup restore` that `snapshot restore` lacks, and that choose the directory.
#[derive(Args, Clone, Debug)]
pub(super) struct DestinationArgs {
    /// Restore beside the data of this machine's member, which may still run; `member reset` then puts it in place
    #[arg(long)]
    pub(super) prepare: bool,
    /// File with the member's settings; by default the variables ETCD_*, else $QUORATECTL_SETTINGS or /etc/default/quorate
    #[arg(long, value_name = "FILE")]
    settings: Option<PathBuf>,
}

/// The directory and the members of a restore.
pub(super) struct Destination {
    pub(super) options: RestoreOptions,
    /// The settings of the member that may start with the restore at once.
    settings: Option<Settings>,
}

impl DestinationArgs {
    /// Completes `options` from the settings of this machine. With `--prepare`, discards an earlier prepared restore.
    pub(super) fn resolve(&self, mut options: RestoreOptions) -> Result<Destination, Error> {
        options.members_from_settings = options.initial_cluster.is_empty();
        let named = |path: &str| (!path.is_empty()).then(|| PathBuf::from(path));
        let machine = MachineArgs {
            data_dir: named(&options.data_dir),
            wal_dir: named(&options.wal_dir),
            settings: self.settings.clone(),
        };
        if self.prepare {
            let settings = machine.load()?;
            let data_dir = settings.data_dir()?;
            check_used(&data_dir)?;
            let dir = data_dir.join(PREPARED_RESTORE);
            target::mark_again(&dir)?;
            options.machine_dir = Some(dir);
            if options.members_from_settings {
                options.machine_members = settings.config.members();
                describe_single_member(&mut options, &settings.config);
            }
            return Ok(Destination { options, settings: None });
        }
        let mut destination = Destination { options, settings: None };
        let options = &mut destination.options;
        if !options.members_from_settings || (machine.data_dir.is_none() && options.name.is_some())
        {
            return Ok(destination);
        }
        let settings = match machine.load() {
            Ok(settings) => settings,
            Err(error) if self.settings.is_some() => return Err(error),
            // Any user may restore into a directory of their own.
            Err(error) => {
                eprintln!("Warning: {error}");
                return Ok(destination);
            }
        };
        let Some(members) = settings.config.members() else { return Ok(destination) };
        let is_chosen = machine.data_dir.is_some() || settings.config.has_host_list();
        let data_dir = match settings.data_dir() {
            Ok(data_dir) => data_dir,
            Err(_) if !settings.names_data_dir() => options.data_dir(),
            Err(error) if is_chosen => return Err(error),
            Err(_) => return Ok(destination),
        };
        // A directory that this user may not read is not theirs to restore into.
        let is_unused = !has_data(&data_dir) && data_dir.join(MEMBER).try_exists().is_ok();
        if !is_chosen && !is_unused {
            eprintln!(
                "Warning: {} has data or cannot be read, so this restores into {}. To replace the \
                 member's data, use --prepare",
                data_dir.display(),
                options.data_dir().display()
            );
            return Ok(destination);
        }
        options.machine_dir = Some(data_dir);
        options.machine_members = Some(members);
        destination.settings = Some(settings);
        Ok(destination)
    }
}

/// Takes the name and the URLs of a cluster of one from its settings, unless the flags have a name.
fn describe_single_member(options: &mut RestoreOptions, config: &OfflineConfig) {
    if options.machine_members.is_some() || options.name.is_some() {
        return;
    }
    let name = config.name();
    let urls = config.peer_urls();
    let pairs: Vec<String> = urls.split(',').map(|url| format!("{name}={}", url.trim())).collect();
    options.name = Some(name);
    options.initial_cluster = pairs.join(",");
    options.initial_advertise_peer_urls = urls;
}

impl Destination {
    /// Fails if the member could not start with the restore, because its old log is still there.
    pub(super) fn check_log(&self) -> Result<(), Error> {
        match self.settings.as_ref().map_or(Ok(None), Settings::wal_dir)? {
            Some(dir) if !log_entries(&dir)?.is_empty() => Err(Error::Hinted {
                text: format!("the log directory {} has data", dir.display()),
                hint: "Stop the member, run `quoratectl member reset`, and restore again."
                    .to_owned(),
            }),
            _ => Ok(()),
        }
    }

    /// Tells the user which members the cluster has, and how to start it.
    pub(super) fn write_next_step(&self, out: &mut dyn Write) -> io::Result<()> {
        let options = &self.options;
        if options.machine_members.is_none() || options.data_dir().ends_with(PREPARED_RESTORE) {
            return options.write_next_step(out);
        }
        writeln!(out, "Members of the restored cluster: {}", options.members())?;
        writeln!(
            out,
            "If the member of this machine is waiting, it starts with this data now; otherwise, start it. The others \
             join it, unless they have data, which `quoratectl member reset` sets aside."
        )
    }
}

/// Marks the directory of a restore whose `arguments` could not be parsed, as a failed restore would.
pub(crate) fn mark_if_restore(arguments: &[OsString]) {
    let group = arguments.iter().position(|word| word == "snapshot" || word == "backup");
    let Some(words) = group.map(|group| &arguments[group..]) else { return };
    if !words.iter().any(|word| word == "restore") {
        return;
    }
    let value = |flag| target::value_in(arguments, flag);
    let text = |flag| value(flag).map(|text| text.to_string_lossy().into_owned());
    let data_dir = value("--data-dir").map(Path::new);
    // The mistake may be in this very flag.
    let prepare = arguments.iter().any(|word| word.as_encoded_bytes().starts_with(b"--prep"));
    // Errors are ignored, because the one in the arguments is the one to report.
    if words[0] == "snapshot" || (data_dir.is_some() && !prepare) {
        data_dir.into_iter().try_for_each(target::mark).ok();
        return;
    }
    let mut options = RestoreOptions::default();
    options.data_dir = text("--data-dir").unwrap_or_default();
    options.name = text("--name");
    options.initial_cluster = text("--initial-cluster").unwrap_or_default();
    let args = DestinationArgs { prepare, settings: value("--settings").map(PathBuf::from) };
    if let Some(dir) = args.resolve(options).ok().and_then(|it| it.options.machine_dir) {
        target::mark(&dir).ok();
    }
}
