//! `snapshot restore`: creates the data directory of a member of a new cluster from a snapshot.
//!
//! This command only copies and verifies the file. The member imports the copy when it starts, and waits while
//! the copy is incomplete.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_base::config::{
    DEFAULT_CLUSTER_TOKEN, DEFAULT_NAME, DEFAULT_PEER_URL, InitialCluster, Url, default_data_dir,
};
use quorate_base::data_dir::names::{DATABASE, PREPARED_RESTORE, RESTORE_OPTIONS};
use quorate_etcd_files::packed::Writer;
use quorate_etcd_files::read::BoltError;
use quorate_state::revision::{EPOCH_MS, of_clock, unused_after};
use serde_json::json;
use sha2::{Digest, Sha256};

use super::members::Members;
use super::target;
use crate::error::{Error, source_error};
use crate::flags::{parse_int, parse_uint};
use crate::keys::time::Time;
use crate::local::{check_space, create_private};
use crate::snapshot::file::{self, PIECE_BYTES, SUM_BYTES};
use crate::terminal::progress::byte_bar;

/// Maximum of `--bump-revision`. Revisions are positive 64-bit integers, and this limit leaves room for the snapshot's
/// revisions and for all later writes.
const BUMP_REVISION_MAX: u64 = 1 << 62;

/// Lua clients print only 14 digits of a revision. The clock reaches this one in 2056.
const CLOCK_REVISION_MAX: u64 = 10_u64.pow(14);

/// Arguments of `snapshot restore`: those of etcdutl.
#[derive(Args, Clone, Debug)]
pub(crate) struct RestoreArgs {
    /// The snapshot file
    #[arg(value_name = "FILE")]
    arguments: Vec<OsString>,
    #[command(flatten)]
    options: RestoreOptions,
    /// Create a copy that follows the cluster of the snapshot, and refuses writes; see `quoratectl migrate`
    #[arg(long)]
    copy: bool,
    /// With --copy: omit the data of Quorate's other APIs, such as Redis keys, which a copy cannot follow
    #[arg(long)]
    leave_behind: bool,
}

/// The flags that `snapshot restore` and `backup restore` share.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct RestoreOptions {
    /// The data directory to create
    #[arg(long, default_value = "")]
    pub(crate) data_dir: String,
    /// Nothing is written there: pass the same flag to the member
    #[arg(long, default_value = "", hide = true)]
    pub(crate) wal_dir: String,
    /// Name of this member; if omitted, `default`
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// All members of the new cluster, as name=URL, separated by commas
    #[arg(long, default_value = "")]
    pub(crate) initial_cluster: String,
    /// Distinguishes this cluster from others with the same members
    #[arg(long, default_value = DEFAULT_CLUSTER_TOKEN)]
    initial_cluster_token: String,
    /// URLs at which the other members reach this one, separated by commas
    #[arg(long, default_value = DEFAULT_PEER_URL)]
    pub(crate) initial_advertise_peer_urls: String,
    /// Accept a file without a checksum, such as a copy of etcd's database
    #[arg(long)]
    skip_hash_check: bool,
    /// Skip this many revisions; by default, enough that none is used again
    #[arg(long, default_value = "0", value_parser = parse_uint)]
    pub(crate) bump_revision: u64,
    /// Compact all older revisions; required with --bump-revision
    #[arg(long)]
    mark_compacted: bool,
    /// Keep the revision and the history. Clients that have seen later revisions must be restarted
    #[arg(long, conflicts_with = "bump_revision")]
    pub(crate) keep_revision: bool,
    /// Ignored
    #[arg(long, default_value = "0", value_parser = parse_int, hide = true)]
    initial_memory_map_size: i64,
    /// Whether the member's settings replace the name and the members, if they have a list.
    #[arg(skip)]
    pub(crate) members_from_settings: bool,
    /// The directory that the settings of this machine have chosen.
    #[arg(skip)]
    pub(crate) machine_dir: Option<PathBuf>,
    /// The members that those settings list.
    #[arg(skip)]
    pub(crate) machine_members: Option<String>,
}

/// Describes the data that the member will import.
#[derive(Default)]
pub(crate) struct Source {
    /// Identifies the data, in hexadecimal.
    pub(crate) sha256: String,
    /// The term and the index of a rebuilt state; `None` for a snapshot file.
    pub(crate) position: Option<(u64, u64)>,
    /// The history of a backup that the data belongs to.
    pub(crate) history: Option<u32>,
    /// The time of the last write in the moment that was chosen from that history; otherwise 0.
    pub(crate) last_write_ms: u64,
    /// The number of revisions to skip. Unless it is 0, all older revisions are compacted.
    pub(crate) bump_revision: u64,
    /// The resulting revision, if it was derived from the clock. The member then adds the time until it starts, and the
    /// members may agree on another member's number.
    pub(crate) skips_to: Option<u64>,
    /// The voters of a rebuilt state; `None` for a snapshot file.
    pub(crate) members: Option<Members>,
    /// Whether the cluster starts as a copy of the one that wrote the file.
    pub(crate) is_copy: bool,
}

impl RestoreOptions {
    /// The data directory to create.
    pub(crate) fn data_dir(&self) -> PathBuf {
        match (&self.machine_dir, self.data_dir.as_str()) {
            (Some(dir), _) => dir.clone(),
            (None, "") => default_data_dir(self.name()),
            (None, dir) => PathBuf::from(dir),
        }
    }

    fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(DEFAULT_NAME)
    }

    /// The members that the restored cluster is known to get.
    pub(crate) fn members(&self) -> String {
        self.machine_members.clone().unwrap_or_else(|| self.cluster())
    }

    /// The members of the new cluster. As in etcdutl, the default is this member alone.
    fn cluster(&self) -> String {
        match self.initial_cluster.as_str() {
            "" => format!("{}={DEFAULT_PEER_URL}", self.name()),
            cluster => cluster.to_owned(),
        }
    }

    /// Parses those members, and checks them as a new member checks its own flags.
    fn check_cluster(&self) -> Result<InitialCluster, Box<dyn std::error::Error>> {
        let cluster = InitialCluster::parse(&self.cluster())?;
        let advertised = Url::parse_list(&self.initial_advertise_peer_urls)?;
        cluster.check_member(self.name(), Some(&advertised), &Url::resolve)?;
        Ok(cluster)
    }

    /// Tells the user which members the cluster has, and how to start the restored one.
    pub(crate) fn write_next_step(&self, out: &mut dyn Write) -> io::Result<()> {
        let name = self.name();
        let data_dir = self.data_dir();
        writeln!(out, "Members of the restored cluster: {}", self.members())?;
        if data_dir.ends_with(PREPARED_RESTORE) {
            return writeln!(
                out,
                "Within 12 hours, stop all members, run `quoratectl member reset` on each machine, and start them. Until \
                 then, the old data is unchanged."
            );
        }
        writeln!(
            out,
            "Start the member with: quorate --name={name} --data-dir={}",
            data_dir.display()
        )?;
        if self.initial_advertise_peer_urls != DEFAULT_PEER_URL {
            writeln!(out, "Keep its other settings, such as --listen-peer-urls and certificates.")?;
        }
        Ok(())
    }
}

/// Runs `snapshot restore`.
pub(crate) fn restore(args: &RestoreArgs, out: &mut dyn Write) -> Result<(), Error> {
    let [path] = &args.arguments[..] else {
        if !args.options.data_dir.is_empty() {
            target::mark(&args.options.data_dir())?;
        }
        return Err(Error::BadArgs("snapshot restore requires exactly one argument".to_owned()));
    };
    let file = PathBuf::from(path);
    // Without `--copy`, the command is etcdutl's, for which no list means a single member.
    let members_from_settings = args.copy && args.options.initial_cluster.is_empty();
    let options = &RestoreOptions { members_from_settings, ..args.options.clone() };
    // As above, a wrong command line leaves no mark in a directory that it has not named.
    if options.data_dir.is_empty() {
        crate::local::check(path)?;
    }
    let mut skips_to = None;
    create(options, |dir| {
        crate::local::check(path)?;
        let RestoreArgs { copy: is_copy, options: RestoreOptions { bump_revision, .. }, .. } =
            *args;
        if is_copy && bump_revision > 0 {
            let text = "--copy keeps the revisions of the source, so it excludes --bump-revision";
            return Err(Error::BadArgs(text.to_owned()));
        }
        let sha256 = copy(&file, dir, options.skip_hash_check)?;
        if is_copy && !args.leave_behind {
            require_only_keys(&dir.join(DATABASE))?;
        }
        let source = Source { sha256, bump_revision, is_copy, ..Source::default() };
        if is_copy || bump_revision > 0 || options.keep_revision {
            return Ok(source);
        }
        let revision = file::store_revision(&dir.join(DATABASE))?.cast_unsigned();
        let unused = *skips_to.insert(unused_revision(revision, Time::now())?);
        Ok(Source { bump_revision: unused - revision, skips_to: Some(unused), ..source })
    })?;
    writeln!(out, "Restored {} to {}", path.display(), options.data_dir().display())?;
    if let Some(revision) = skips_to {
        writeln!(
            out,
            "The revision advances to at least {revision}, and the older ones are compacted."
        )?;
    }
    if members_from_settings {
        writeln!(
            out,
            "Start the member with its usual settings, and this data directory. The copy gets the members that they \
             list; without a list, it is a cluster of one."
        )?;
    } else {
        options.write_next_step(out)?;
    }
    if args.copy {
        writeln!(
            out,
            "It is a copy, and refuses writes. Keep it up to date with: quoratectl migrate follow"
        )?;
    }
    Ok(())
}

/// A revision that the cluster of a snapshot with `revision` cannot have reached.
fn unused_revision(revision: u64, now: Time) -> Result<u64, Error> {
    check_clock(now)?;
    Ok(unused_after(revision, now.unix_ms))
}

/// Fails if no revision should be derived from the time `now`. A revision that is too high can never be lowered.
pub(super) fn check_clock(now: Time) -> Result<(), Error> {
    if now.unix_ms >= EPOCH_MS && of_clock(now.unix_ms) < CLOCK_REVISION_MAX {
        return Ok(());
    }
    Err(Error::Hinted {
        text: format!("this machine's clock ({now}) is wrong, so it gives no usable revision"),
        hint: "Set the clock, or use --bump-revision or --keep-revision.".to_owned(),
    })
}

/// Fails if the database at `path` has data whose changes a copy cannot follow.
fn require_only_keys(path: &Path) -> Result<(), Error> {
    let Some(data) = file::other_data(path)? else { return Ok(()) };
    Err(Error::Hinted {
        text: format!("the snapshot has {data}, which a copy cannot follow"),
        hint: "Pass --leave-behind to create the copy without it.".to_owned(),
    })
}

/// Validates `args`, and creates the data directory. `fetch` puts the file `db` or the directory `state` into the
/// directory that it gets.
pub(crate) fn create(
    args: &RestoreOptions,
    fetch: impl FnOnce(&Path) -> Result<Source, Error>,
) -> Result<(), Error> {
    let data_dir = args.data_dir();
    // A machine that waits for its cluster runs no script that tries a restore at each start.
    let unmarked = target::Unmarked::of(&data_dir).filter(|_| args.machine_members.is_none());
    target::mark(&data_dir)?;
    if (args.bump_revision > 0) != args.mark_compacted {
        return Err(Error::BadArgs("--mark-compacted required if --revision-bump > 0".to_owned()));
    }
    if args.bump_revision > BUMP_REVISION_MAX {
        let text = format!("--bump-revision must not exceed {BUMP_REVISION_MAX}");
        return Err(Error::BadArgs(text));
    }
    let cluster = args.cluster();
    let listed = args.check_cluster().map_err(|error| Error::General(error.to_string()))?;
    let part = target::prepare(&data_dir, args.machine_dir.is_some())?;
    let restored = fetch(&part).and_then(|source| {
        // The member needs as much again for the import.
        check_space(&part, size_of_files(&part)?)?;
        let members = source.members.map_or_else(|| Members::of_file(&part.join(DATABASE)), Ok)?;
        // A copy runs beside the members of its snapshot.
        if args.machine_members.is_none() && !source.is_copy {
            members.warn_unless(&listed, args.members_from_settings);
        }
        let mut plan = json!({
            "name": args.name(),
            "initial-cluster": cluster,
            "initial-cluster-token": args.initial_cluster_token,
            "mark-compacted": source.bump_revision > 0,
            "sha256": source.sha256,
            "position": source.position,
            "history": source.history,
            "last-write-ms": source.last_write_ms,
        });
        match source.is_copy {
            true => plan["copy"] = true.into(),
            false => plan["bump-revision"] = source.bump_revision.into(),
        }
        if let Some(revision) = source.skips_to {
            plan["skips-to"] = revision.into();
        }
        if args.members_from_settings {
            plan["members-from-settings"] = true.into();
        }
        let mut file = create_private(&part.join(RESTORE_OPTIONS))?;
        writeln!(file, "{plan:#}")?;
        file.sync_all()?;
        Ok(File::open(&part)?.sync_all()?)
    });
    let finished = target::finish(&data_dir, restored);
    if let (Err(Error::NoBackup(_)), Some(unmarked)) = (&finished, unmarked) {
        unmarked.revert()?;
        eprintln!(
            "Warning: there is nothing to restore, so {} is unchanged. A member that starts there has no data",
            data_dir.display()
        );
    }
    finished
}

fn size_of_files(path: &Path) -> io::Result<u64> {
    if !path.is_dir() {
        return Ok(path.metadata()?.len());
    }
    fs::read_dir(path)?.map(|entry| size_of_files(&entry?.path())).sum()
}

/// Copies a file into `dir` without its checksum, and verifies it. Returns the checksum.
fn copy(from: &Path, dir: &Path, may_lack_sum: bool) -> Result<String, Error> {
    let missing = |error| Error::General(format!("{}: {error}", from.display()));
    let mut source = File::open(from).map_err(|error| source_error(from, missing(error)))?;
    let total = source.metadata()?.len();
    let has_sum = total % 512 == SUM_BYTES as u64;
    if !has_sum && !may_lack_sum {
        return Err(Error::General("snapshot missing hash but --skip-hash-check=false".to_owned()));
    }
    let mut left = if has_sum { total - SUM_BYTES as u64 } else { total };
    let to = &dir.join(DATABASE);
    let mut target = Writer::new(create_private(to)?, true)?;
    let mut sum = Sha256::new();
    let mut piece = vec![0; PIECE_BYTES];
    let progress = byte_bar();
    progress.set_length(left);
    while left > 0 {
        let len = usize::try_from(left).unwrap_or(PIECE_BYTES).min(PIECE_BYTES);
        source.read_exact(&mut piece[..len])?;
        sum.update(&piece[..len]);
        target.write_all(&piece[..len])?;
        left -= len as u64;
        progress.inc(len as u64);
    }
    progress.finish_and_clear();
    let sum = sum.finalize();
    let mut expected = Vec::new();
    source.read_to_end(&mut expected)?;
    if has_sum && !may_lack_sum && expected != sum.as_slice() {
        return Err(Error::General(format!(
            "expected sha256 {}, got {}",
            hex(&expected),
            hex(&sum)
        )));
    }
    target.finish()?;
    let read = file::open(to)?.read(&|_| true, &mut |_, _, _| Ok::<_, BoltError>(()));
    read.map_err(|error| file::damaged(from, &error))?;
    Ok(hex(&sum))
}

/// Formats a checksum.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use quorate_base::data_dir::names::UNFINISHED_RESTORE as PART;
    use quorate_etcd_files::write::whole;

    use super::*;
    use crate::local::create_private_dir;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: RestoreArgs,
    }

    /// Restores `file` to `data_dir`. Returns the output or the error.
    fn run(file: &str, data_dir: &Path, more: &[&str]) -> Result<String, String> {
        let dir = format!("--data-dir={}", data_dir.display());
        let parsed = Line::try_parse_from([&["restore", file, &dir], more].concat());
        let args = parsed.map_err(|error| error.to_string())?.args;
        let mut out = Vec::new();
        restore(&args, &mut out).map_err(|error| error.to_string())?;
        Ok(String::from_utf8(out).unwrap())
    }

    /// Restores an empty snapshot to `data_dir`.
    fn run_with_snapshot(data_dir: &Path) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, whole(&[("meta", Vec::new())], &[("key", &[])])).unwrap();
        run(file.path().to_str().unwrap(), data_dir, &["--skip-hash-check"])
    }

    #[test]
    fn files_that_no_member_reads_are_kept_and_others_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let kept = ["lost+found", ".snapshot", "old-1/member", "damaged-1/member", "restore.new"];
        for path in kept.into_iter().chain(["other"]) {
            create_private_dir(&dir.path().join(path)).unwrap();
        }
        let error = run_with_snapshot(dir.path()).unwrap_err();
        assert!(error.contains("not empty"), "{error}");
        fs::remove_dir(dir.path().join("other")).unwrap();
        run_with_snapshot(dir.path()).unwrap();
        assert!(kept.iter().all(|path| dir.path().join(path).exists()));
    }

    #[test]
    fn no_member_is_to_start_in_a_temporary_directory() {
        let dir = tempfile::tempdir().unwrap();
        for (name, is_final) in [("a", true), ("a/restore.new", false)] {
            let printed = run_with_snapshot(&dir.path().join(name)).unwrap();
            assert_eq!(printed.contains("--data-dir="), is_final, "{printed}");
        }
    }

    #[test]
    fn unusable_directory_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = run_with_snapshot(file.path()).unwrap_err();
        assert!(error.contains(file.path().to_str().unwrap()), "{error}");
        // Regression: the advice was to make the directory writable, which locks its member out.
        assert!(target::mark(file.path()).unwrap_err().hint().unwrap().contains("sudo"));
    }

    #[test]
    fn clock_must_be_plausible() {
        for (year, is_plausible) in [(1980, false), (2027, true), (2055, true), (2099, false)] {
            let now = Time::parse(&format!("{year}-01-01T00:00:00Z")).unwrap();
            assert_eq!(unused_revision(7, now).is_ok(), is_plausible, "{year}");
        }
    }

    /// Regression: the output named a member at `localhost`, and a command that ignored the member's settings.
    #[test]
    fn copy_without_a_list_refers_to_the_settings() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("s.db");
        fs::write(&file, whole(&[("meta", Vec::new())], &[("key", &[])])).unwrap();
        let flags = &["--skip-hash-check", "--copy"];
        let printed = run(file.to_str().unwrap(), &dir.path().join("data"), flags).unwrap();
        assert!(printed.contains("its usual settings"), "{printed}");
        assert!(!printed.contains("localhost") && !printed.contains("--name"), "{printed}");
    }

    /// Regression: a restore could not be repeated after it had been killed.
    #[test]
    fn an_incomplete_copy_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path().join("data");
        let file = dir.path().join("s.db");
        fs::write(&file, whole(&[("meta", Vec::new())], &[("key", &[])])).unwrap();
        create_private_dir(&data_dir.join(PART)).unwrap();
        fs::write(data_dir.join(PART).join("db"), "incomplete").unwrap();
        let file = file.to_str().unwrap();
        run(file, &data_dir, &["--skip-hash-check"]).unwrap();
        assert!(data_dir.join("restore/restore.json").exists() && !data_dir.join(PART).exists());
        let error = run(file, &data_dir, &["--skip-hash-check"]).unwrap_err();
        assert!(error.contains("not empty"), "{error}");
    }

    #[test]
    fn what_no_member_can_start_with_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path().join("data");
        for (flag, reason) in [
            ("--bump-revision=-5", "--bump-revision"),
            ("--initial-cluster=default=localhost:2380", "URL scheme must be"),
            ("--initial-cluster=default=http://localhost:2380,b", "URL scheme must be"),
            ("--initial-cluster=default=http://localhost:2380,b=http://h", "host:port"),
            ("--initial-cluster=default=http://localhost:2380,b=http://h:1/x", "a path"),
            ("--initial-cluster=default=http://localhost:2380,b=http://h h:1", "host name"),
            (
                "--initial-cluster=default=http://localhost:2380,b=http://localhost:2380",
                "duplicate",
            ),
            ("--initial-cluster=a=http://localhost:2380", "couldn't find local name"),
            ("--initial-advertise-peer-urls=localhost:2380", "URL scheme must be"),
            // As in etcd, `localhost` is not resolved.
            ("--initial-advertise-peer-urls=http://127.0.0.1:2380", "but missing from"),
        ] {
            let error = run("f", &data_dir, &[flag]).unwrap_err();
            assert!(error.contains(reason), "{flag}: {error}");
            assert!(!data_dir.join("restore").exists(), "{flag}");
        }
    }
}
