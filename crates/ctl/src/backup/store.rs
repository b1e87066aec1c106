//! The location of a backup, which is a directory or a prefix in an S3 bucket, and the encryption of its objects.
//!
//! All methods block. Call them through [`blocking`], because they run their own runtime.
//!
//! **Invariant:** an object appears under its name only when it is complete and durable.

use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{env, fmt, fs};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, future, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::local::LocalFileSystem;
use object_store::path::Path as Key;
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, ObjectStore, ObjectStoreExt, RetryConfig};
use tokio::sync::watch;

use super::age::{self, Identity, Recipient};
use super::http::Connector;
use super::listing::{self, Listing, RecentUploads};
use super::transfer::{Download, PATIENCE, Sink, Upload, wait};
use crate::error::{Error, at, source_error};
use crate::local::create_private_dir;
use crate::{calendar, go};

/// The suffix of the names of encrypted objects.
pub(crate) const ENCRYPTED: &str = ".age";

/// How long a process that is stopping waits until its incomplete uploads are aborted.
const ABORT_TIMEOUT: Duration = Duration::from_secs(4);

/// A file that has not been written to for this long is assumed to be left over from a killed process.
const ABANDONED_AGE: Duration = Duration::from_secs(60 * 60);

/// Runs `work` on a thread of its own. The process does not wait for that thread when it exits.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let (sender, result) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().spawn(move || drop(sender.send(work())))?;
    result.await.map_err(io::Error::other)?
}

/// Where a backup is, as the user names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    Directory(PathBuf),
    Bucket { name: String, prefix: Key },
}

impl Location {
    /// Parses a path, `file:///PATH` or `s3://BUCKET/PREFIX`. Errors omit the URL, which may contain a password.
    pub(crate) fn parse(path: &Path) -> Result<Location, Error> {
        if crate::local::check(path).is_ok() {
            return Ok(Location::Directory(path.to_owned()));
        }
        let text = path.to_string_lossy();
        let (scheme, rest) = text.split_once(':').unwrap_or_default();
        let invalid = |text: &str| Error::BadArgs(text.to_owned());
        match (scheme.to_lowercase().as_str(), rest.strip_prefix("//")) {
            ("file", Some(path)) if path.starts_with('/') => {
                let path = percent_encoding::percent_decode_str(path).decode_utf8();
                let path = path.map_err(|_| invalid("the file URL is not UTF-8"))?;
                Ok(Location::Directory(path.into_owned().into()))
            }
            ("file", _) => Err(invalid("expected file:///PATH, or just the path")),
            ("s3", rest) => {
                let rest = rest.unwrap_or_default();
                let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                let is_name = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
                let is_valid = !name.is_empty() && name.chars().all(is_name);
                let expected = "expected s3://BUCKET/PREFIX. Set the server and the credentials in \
                                AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
                let prefix = Key::parse(prefix).ok().filter(|_| is_valid);
                let prefix = prefix.ok_or_else(|| invalid(expected))?;
                Ok(Location::Bucket { name: name.to_owned(), prefix })
            }
            _ => Err(invalid(&format!(
                "{scheme}:// is not supported: name a directory or s3://BUCKET/PREFIX"
            ))),
        }
    }

    /// The path, if this is a directory.
    pub(crate) fn directory(&self) -> Option<&Path> {
        match self {
            Location::Directory(path) => Some(path),
            Location::Bucket { .. } => None,
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Directory(path) => path.display().fmt(formatter),
            Location::Bucket { name, prefix } if prefix.as_ref().is_empty() => {
                write!(formatter, "s3://{name}")
            }
            Location::Bucket { name, prefix } => write!(formatter, "s3://{name}/{prefix}"),
        }
    }
}

/// The objects of a backup. Names are relative to its location.
#[derive(Clone)]
pub(crate) struct Store {
    pub(crate) location: Location,
    objects: Arc<dyn ObjectStore>,
    /// See [`Sink::patient`].
    patient: Arc<dyn ObjectStore>,
    /// The whole bucket, for listings by a part of the name.
    bucket: Option<AmazonS3>,
    recent: RecentUploads,
    patience: Duration,
    /// Each upload has a receiver.
    is_aborted: watch::Sender<bool>,
    /// New objects are encrypted to these keys, if there are any.
    pub(crate) recipients: Arc<[Recipient]>,
    /// The keys for reading encrypted objects.
    pub(crate) identities: Arc<[Identity]>,
}

impl Store {
    /// Opens an existing directory, or configures the client of a bucket. Sends no request. Requests are retried for
    /// `patience`, or else only a few times.
    pub(crate) fn open(location: Location, patience: Option<Duration>) -> Result<Store, Error> {
        let failed = |error| Error::General(format!("{location}: {error}"));
        let (objects, patient, bucket): (Arc<dyn ObjectStore>, Arc<dyn ObjectStore>, _) =
            match &location {
                Location::Directory(path) => {
                    fs::read_dir(path)
                        .map_err(|error| source_error(path, at(path)(error).into()))?;
                    let files = Arc::new(
                        LocalFileSystem::new_with_prefix(path).map_err(failed)?.with_fsync(true),
                    );
                    (files.clone(), files, None)
                }
                Location::Bucket { name, prefix } => {
                    let client = |patience| {
                        bucket_settings(patience)?.with_bucket_name(name).build().map_err(failed)
                    };
                    let below = |bucket| Arc::new(PrefixStore::new(bucket, prefix.clone()));
                    let bucket = client(patience)?;
                    (below(bucket.clone()), below(client(Some(PATIENCE))?), Some(bucket))
                }
            };
        let patience = patience.filter(|_| bucket.is_some()).unwrap_or_default();
        Ok(Store {
            location,
            objects,
            patient,
            bucket,
            recent: RecentUploads::default(),
            patience,
            is_aborted: watch::Sender::new(false),
            recipients: Arc::default(),
            identities: Arc::default(),
        })
    }

    /// Allows a bucket this much time to list a new object. A directory lists it at once.
    pub(crate) fn with_listing_lag(mut self, lag: Duration) -> Store {
        if self.bucket.is_some() {
            self.recent.lag = lag;
        }
        self
    }

    pub(crate) fn listing_lag(&self) -> Duration {
        self.recent.lag
    }

    /// Waits until listings have all objects that exist now.
    pub(crate) fn wait_for_listings(&self) -> Result<(), Error> {
        let lag = self.listing_lag();
        if !lag.is_zero() {
            // Report wrong credentials or a wrong bucket before the wait.
            self.list_top()?;
            eprintln!(
                "Waiting {} for the bucket to list its newest objects (--listing-lag)",
                go::format_duration(lag)
            );
            std::thread::sleep(lag);
        }
        Ok(())
    }

    /// Aborts all uploads. A bucket would keep their parts, and charge for them.
    pub(crate) async fn abort_uploads(&self) {
        self.is_aborted.send_replace(true);
        tokio::time::timeout(ABORT_TIMEOUT, self.is_aborted.closed()).await.ok();
    }

    /// The error for a failure with the object `name`.
    pub(crate) fn failure(&self, name: &str, error: &io::Error) -> Error {
        let what = if is_damage(error) { " is truncated or altered" } else { "" };
        Error::General(format!("{}/{name}{what}: {error}", self.location))
    }

    /// The names of the objects and folders at the top.
    pub(crate) fn list_top(&self) -> Result<Vec<String>, Error> {
        let Some(dir) = self.location.directory() else {
            return Ok(self.list_bucket("", one_level())?.into_keys().collect());
        };
        listing::names_in(dir).map_err(|error| self.listing_failure(&error))
    }

    /// All objects below `folder`.
    pub(crate) fn list(&self, folder: &str) -> Result<Listing, Error> {
        self.list_after(folder, "", "")
    }

    /// The names of the folders in `folder`.
    pub(crate) fn list_folders(&self, folder: &str) -> Result<Vec<String>, Error> {
        let Some(dir) = self.location.directory() else {
            let names = self.list_bucket(&format!("{folder}/"), one_level())?;
            let folders = names.keys().filter_map(|name| name.strip_suffix('/'));
            return Ok(folders.map(str::to_owned).collect());
        };
        let names = listing::names_in(&dir.join(folder)).map_err(|it| self.listing_failure(&it))?;
        let names = names.into_iter().map(|name| format!("{folder}/{name}"));
        Ok(names.filter(|name| dir.join(name).is_dir()).collect())
    }

    /// The objects in `folder` whose names sort after `offset` and begin with `prefix`. Both are relative to `folder`.
    pub(crate) fn list_after(
        &self,
        folder: &str,
        prefix: &str,
        offset: &str,
    ) -> Result<Listing, Error> {
        let has_offset = !offset.is_empty();
        let [prefix, offset] = [prefix, offset].map(|name| format!("{folder}/{name}"));
        let Some(dir) = self.location.directory() else {
            let offset = has_offset.then_some(offset);
            let options = PaginatedListOptions { offset, ..PaginatedListOptions::default() };
            return self.list_bucket(&prefix, options);
        };
        let is_wanted = |name: &str| name.starts_with(&prefix) && name > offset.as_str();
        listing::files_below(dir, folder, &is_wanted).map_err(|error| self.listing_failure(&error))
    }

    /// The names in a bucket that begin with `prefix`, including this process's recent uploads.
    fn list_bucket(
        &self,
        prefix: &str,
        mut options: PaginatedListOptions,
    ) -> Result<Listing, Error> {
        let (Some(bucket), Location::Bucket { prefix: root, .. }) = (&self.bucket, &self.location)
        else {
            unreachable!("the callers list directories themselves");
        };
        // Read these first. Otherwise, an upload could be too new for the listing, and then too old to count as recent.
        let mut names = self.recent.list(prefix, &options);
        let root = if root.as_ref().is_empty() { String::new() } else { format!("{root}/") };
        let prefix = Some(format!("{root}{prefix}")).filter(|prefix| !prefix.is_empty());
        options.offset = options.offset.map(|offset| format!("{root}{offset}"));
        let listed = listing::list(options, |options| {
            wait(bucket.list_paginated(prefix.as_deref(), options))
        });
        for (name, stored) in listed.map_err(|error| self.listing_failure(&error))? {
            names.extend(name.strip_prefix(&root).map(|name| (name.to_owned(), stored)));
        }
        Ok(names)
    }

    fn listing_failure(&self, error: &io::Error) -> Error {
        Error::General(format!("cannot list {}: {error}", self.location))
    }

    /// Deletes objects. Another process may have deleted them already.
    pub(crate) fn delete(&self, names: Vec<String>) -> Result<(), Error> {
        for name in &names {
            self.recent.remove(name);
        }
        let keys = stream::iter(names).map(|name| Ok(Key::from(name)));
        let mut results = self.objects.delete_stream(keys.boxed()).filter(|result| {
            future::ready(!matches!(result, Err(object_store::Error::NotFound { .. })))
        });
        let failed = |error| Error::General(format!("cannot delete in {}: {error}", self.location));
        while wait(results.try_next()).map_err(failed)?.is_some() {}
        Ok(())
    }

    /// In a directory, removes the incomplete files that killed processes have left in `folder`, and then the folder if
    /// it is empty. Failures are ignored: they only waste space.
    pub(crate) fn remove_abandoned(&self, folder: &str) {
        let Some(path) = self.location.directory().map(|dir| dir.join(folder)) else { return };
        for file in fs::read_dir(&path).into_iter().flatten().flatten() {
            let is_old = || {
                let written = file.metadata().and_then(|it| it.modified());
                written
                    .is_ok_and(|written| is_abandoned(written, [calendar::now(), time_in(&path)]))
            };
            if file.file_name().to_str().is_some_and(is_incomplete) && is_old() {
                fs::remove_file(file.path()).ok();
            }
        }
        if !folder.is_empty() {
            fs::remove_dir(path).ok();
        }
    }

    /// Creates an object that has only a name.
    pub(crate) fn create_empty(&self, name: &str) -> Result<(), Error> {
        let created = wait(self.objects.put(&name.into(), Bytes::new().into()));
        created.map_err(|error| self.failure(name, &error))?;
        self.recent.insert(name, 0);
        // If root has created the folder, give it to the backup's owner, who could otherwise not write to it.
        if let Some((dir, (folder, _))) = self.location.directory().zip(name.split_once('/'))
            && let Ok(owner) = fs::metadata(dir)
            && owner.uid() != 0
        {
            lchown(dir.join(folder), Some(owner.uid()), Some(owner.gid())).ok();
        }
        Ok(())
    }

    /// Starts the object `name`. If it is encrypted, [`ENCRYPTED`] is appended to the name.
    pub(crate) fn create(&self, name: &str) -> io::Result<Upload> {
        if let Some((dir, (folder, _))) = self.location.directory().zip(name.split_once('/')) {
            // The objects contain all values and password hashes.
            create_private_dir(&dir.join(folder)).map_err(io::Error::other)?;
        }
        let is_plain = self.recipients.is_empty();
        let sink = Sink {
            objects: Arc::clone(&self.objects),
            patient: Arc::clone(&self.patient),
            key: format!("{name}{}", if is_plain { "" } else { ENCRYPTED }).into(),
            is_in_bucket: self.bucket.is_some(),
            buffer: Vec::new(),
            parts: None,
            sent_bytes: 0,
            is_aborted: self.is_aborted.subscribe(),
            recent: self.recent.clone(),
        };
        if is_plain {
            return Ok(Upload::Plain(Box::new(sink)));
        }
        Ok(Upload::Encrypted(Box::new(age::encrypt(&self.recipients, sink)?)))
    }

    pub(crate) fn size(&self, name: &str) -> Result<u64, Error> {
        Ok(wait(self.objects.head(&name.into())).map_err(|error| self.failure(name, &error))?.size)
    }

    /// Starts to download an object, and returns its size as stored.
    pub(crate) fn download(&self, name: &str) -> io::Result<(u64, impl Read + use<>)> {
        let download = wait(Download::start(&self.objects, name, self.patience))?;
        Ok((download.meta.size, download))
    }

    /// Downloads small objects concurrently.
    pub(crate) fn download_all(&self, names: &[&str]) -> io::Result<Vec<io::Result<Vec<u8>>>> {
        let get = async |name: &&str| {
            let mut download = Download::start(&self.objects, name, self.patience).await?;
            let mut bytes = Vec::new();
            while let Some(piece) = download.next().await? {
                bytes.extend_from_slice(&piece);
            }
            Ok::<_, object_store::Error>(bytes)
        };
        let all = wait(async { Ok(future::join_all(names.iter().map(get)).await) })?;
        Ok(all.into_iter().map(|result| result.map_err(io::Error::other)).collect())
    }

    /// The contents of the object `name`, given its `stored` bytes.
    pub(crate) fn decrypt<'r>(
        &self,
        name: &str,
        stored: impl Read + 'r,
    ) -> io::Result<Box<dyn BufRead + 'r>> {
        let stored = BufReader::with_capacity(128 * 1024, stored);
        if !name.ends_with(ENCRYPTED) {
            return Ok(Box::new(stored));
        }
        if self.identities.is_empty() {
            return Err(io::Error::other("it is encrypted; pass the private key with --identity"));
        }
        Ok(Box::new(BufReader::new(age::decrypt(stored, &self.identities)?)))
    }
}

/// The options for a listing that does not descend into folders.
fn one_level() -> PaginatedListOptions {
    PaginatedListOptions { delimiter: Some("/".into()), ..PaginatedListOptions::default() }
}

/// Whether `error` is about the contents of an object, and not about reaching it.
pub(crate) fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, InvalidInput, UnexpectedEof};
    matches!(error.kind(), InvalidData | InvalidInput | UnexpectedEof)
}

/// Whether `name` is that of a snapshot, a base or a segment while it is being written.
fn is_incomplete(name: &str) -> bool {
    match name.split_once('-') {
        Some(("snapshot", rest)) => rest.ends_with("Z.db.part") || rest.contains("Z.db.age#"),
        Some(("base" | "log", rest)) => rest.contains(".gz#") || rest.contains(".gz.age#"),
        _ => false,
    }
}

/// Whether a file's last write is far from the present on all `clocks`. A wrong clock may have dated it in the future.
fn is_abandoned(written: SystemTime, clocks: [SystemTime; 2]) -> bool {
    let distance = |now: SystemTime| now.duration_since(written).unwrap_or_else(|it| it.duration());
    clocks.into_iter().all(|now| distance(now) > ABANDONED_AGE)
}

/// The time of the file system of `dir`, which may be on another machine; the local time if no file can be created.
fn time_in(dir: &Path) -> SystemTime {
    let created = tempfile::tempfile_in(dir).and_then(|file| file.metadata()?.modified());
    created.unwrap_or_else(|_| calendar::now())
}

/// Whether one source of credentials is complete. Otherwise, `object_store` asks the EC2 instance.
fn has_credentials(settings: &AmazonS3Builder) -> bool {
    use AmazonS3ConfigKey as Setting;
    let has = |key| settings.get_config_value(&key).is_some();
    has(Setting::AccessKeyId)
        || (has(Setting::WebIdentityTokenFile) && has(Setting::RoleArn))
        || has(Setting::ContainerCredentialsRelativeUri)
        || (has(Setting::ContainerCredentialsFullUri)
            && has(Setting::ContainerAuthorizationTokenFile))
}

/// The settings from the variables `AWS_*`.
fn bucket_settings(patience: Option<Duration>) -> Result<AmazonS3Builder, Error> {
    use AmazonS3ConfigKey as Setting;
    let settings = AmazonS3Builder::from_env();
    // Check this variable here: all AWS SDKs respect it, but object_store does not.
    let disabled = env::var("AWS_EC2_METADATA_DISABLED").unwrap_or_default();
    if !has_credentials(&settings) && disabled.eq_ignore_ascii_case("true") {
        let text = "no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. A web identity also needs \
                    AWS_ROLE_ARN, and a container's full URI needs AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
        return Err(Error::BadArgs(text.to_owned()));
    }
    let endpoints = [Setting::Endpoint, Setting::S3Endpoint];
    for endpoint in endpoints.iter().filter_map(|key| settings.get_config_value(key)) {
        let uri = endpoint.parse::<http::Uri>().unwrap_or_default();
        if !matches!(uri.scheme_str(), Some("http" | "https")) {
            let text = "AWS_ENDPOINT_URL must be a URL such as https://HOST:PORT";
            return Err(Error::BadArgs(text.to_owned()));
        }
    }
    let backoff = BackoffConfig { max_backoff: Duration::from_secs(5), ..BackoffConfig::default() };
    let retry = match patience {
        Some(retry_timeout) => RetryConfig { backoff, max_retries: usize::MAX, retry_timeout },
        None => RetryConfig { max_retries: 4, ..RetryConfig::default() },
    };
    let connector = Connector { warns: patience.is_some() };
    // Plain HTTP is used only if the user has written `http://`.
    Ok(settings.with_http_connector(connector).with_retry(retry).with_allow_http(true))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn empty_store() -> (tempfile::TempDir, Store) {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(Location::Directory(dir.path().to_owned()), None).unwrap();
        (dir, store)
    }

    #[test]
    fn only_our_incomplete_files_are_removed_and_only_if_both_clocks_agree() {
        let (dir, store) = empty_store();
        let now = calendar::now();
        let (past, future) = (now - 2 * ABANDONED_AGE, now + 2 * ABANDONED_AGE);
        for (name, written, is_kept) in [
            ("snapshot-20200101T000001Z.db.part", past, false),
            ("snapshot-20200101T000002Z.db.part", now, true),
            ("snapshot-20200101T000003Z.db.age#1", future, false),
            ("snapshot-20200101T000004Z.db", past, true),
            ("base-1-1-1.gz#1", past, false),
            ("notes.gz#1", past, true),
        ] {
            let path = dir.path().join(name);
            fs::File::create(&path).unwrap().set_modified(written).unwrap();
            store.remove_abandoned("");
            assert_eq!(path.exists(), is_kept, "{name}");
        }
        assert!(!is_abandoned(now, [future, now]) && !is_abandoned(now, [now, past]));
    }

    /// Regression: one such name in a folder made its listing fail.
    #[test]
    fn foreign_files_are_ignored() {
        let (dir, store) = empty_store();
        store.create("a/b/log-1").unwrap().finish().unwrap();
        for name in ["Icon\r", "a/Icon\r", "a/b/Icon\r", "a/b/log-2#1"] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        fs::create_dir(dir.path().join("a/new\nline")).unwrap();
        assert_eq!(store.list_top().unwrap(), ["a"]);
        assert_eq!(store.list_folders("a").unwrap(), ["a/b"]);
        assert_eq!(Vec::from_iter(store.list("a").unwrap().into_keys()), ["a/b/log-1"]);
        assert_eq!(store.list_after("a/b", "log-", "log-0").unwrap().len(), 1);
        assert!(store.list_after("a/b", "log-", "log-1").unwrap().is_empty());
    }

    #[test]
    fn half_of_a_source_of_credentials_does_not_count() {
        use AmazonS3ConfigKey as Setting;
        for (first, second) in [
            (Setting::WebIdentityTokenFile, Setting::RoleArn),
            (Setting::ContainerCredentialsFullUri, Setting::ContainerAuthorizationTokenFile),
        ] {
            let only = |key| AmazonS3Builder::new().with_config(key, "value");
            assert!(!has_credentials(&only(first)) && !has_credentials(&only(second)));
            assert!(has_credentials(&only(first).with_config(second, "value")));
        }
    }

    #[test]
    fn locations_are_parsed() {
        let parse = |text: &str| Location::parse(Path::new(text));
        for (text, shown) in [
            ("backup", "backup"),
            ("./s3://b", "./s3://b"),
            ("file:///a%20b", "/a b"),
            ("S3://bucket/", "s3://bucket"),
            ("s3://bucket/a/b/", "s3://bucket/a/b"),
        ] {
            assert_eq!(parse(text).unwrap().to_string(), shown);
        }
        for text in ["s3:/b", "s3://", "s3://key:secret@b/a", "s3://b/a//c", "gs://b", "file://a"] {
            let error = parse(text).unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
