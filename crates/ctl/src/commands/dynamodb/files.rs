//! The files of an export from DynamoDB: lines of JSON, usually compressed, and a manifest with their checksums.
//!
//! ```text
//! manifest-files.json      a line for each data file: name, number of items, MD5 hash
//! data/….json.gz           a line for each item: {"Item": {"id": {"S": "a"}}}
//! ```

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::bufread::MultiGzDecoder;
use md5::{Digest, Md5};
use quorate_etcd_files::text::{self, Lines};
use serde_json::Value;

use crate::error::Error;
use crate::terminal::paint::counted;

const MANIFEST: &str = "manifest-files.json";

/// An empty file that DynamoDB writes to test its access to the bucket.
const STARTED: &str = "_started";

/// The maximum depth of directories that are searched. An export stores its data three levels below its destination.
const DEPTH_MAX: usize = 5;

/// An error about a file, with the line if there is one.
pub(super) fn failed(path: &Path, line: Option<usize>, reason: impl std::fmt::Display) -> Error {
    let line = line.map_or(String::new(), |line| format!(":{line}"));
    Error::General(format!("{}{line}: {reason}", path.display()))
}

/// Returns the data files in `paths`, which are files or directories. If a directory has a manifest, exactly the files
/// that the manifest lists are verified and returned. `ignore` is called for each skipped file that a user might
/// mistake for data, and is told whether a manifest excludes it.
pub(super) fn data_files(
    paths: &[PathBuf],
    ignore: &mut dyn FnMut(&Path, bool),
) -> Result<Vec<PathBuf>, Error> {
    let mut all = Vec::new();
    for path in paths {
        if !path.is_dir() {
            refuse_ion(path)?;
            all.push(path.clone());
            continue;
        }
        let mut found = Vec::new();
        let mut manifests = Vec::new();
        search(path, DEPTH_MAX, &mut |file, name| {
            if name == MANIFEST {
                manifests.push(file);
            } else if !name.starts_with("manifest-") && name != STARTED {
                found.push(file);
            }
        })?;
        found.sort();
        let mut files = match &manifests[..] {
            [] => json_files(path, &found)?,
            [manifest] => listed_files(manifest)?,
            _ => {
                return Err(failed(
                    path,
                    None,
                    "there are several exports; name the directory of one",
                ));
            }
        };
        files.sort();
        found
            .iter()
            .filter(|file| files.binary_search(file).is_err())
            .for_each(|file| ignore(file, !manifests.is_empty()));
        all.append(&mut files);
    }
    Ok(all)
}

/// The data files among the files `found` in a `directory` without a manifest.
fn json_files(directory: &Path, found: &[PathBuf]) -> Result<Vec<PathBuf>, Error> {
    let files: Vec<PathBuf> =
        found.iter().filter(|file| has_format(file, "json")).cloned().collect();
    if files.is_empty() {
        found.iter().try_for_each(|file| refuse_ion(file))?;
        return Err(failed(directory, None, "no .json or .json.gz files"));
    }
    Ok(files)
}

/// Whether the name of `file` ends with the extension `format`, optionally followed by `.gz`.
pub(super) fn has_format(file: &Path, format: &str) -> bool {
    let name = file.to_string_lossy();
    name.strip_suffix(".gz").unwrap_or(&name).ends_with(&format!(".{format}"))
}

fn refuse_ion(file: &Path) -> Result<(), Error> {
    if has_format(file, "ion") {
        let reason = "the format ION cannot be imported; export the table as DYNAMODB_JSON";
        return Err(failed(file, None, reason));
    }
    Ok(())
}

/// Visits the files in a directory, with their names.
fn search(
    directory: &Path,
    depth: usize,
    visit: &mut dyn FnMut(PathBuf, &str),
) -> Result<(), Error> {
    let entries = fs::read_dir(directory).map_err(|error| failed(directory, None, error))?;
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() && depth > 0 {
            search(&path, depth - 1, visit)?;
        } else if let Some(name) =
            path.file_name().and_then(|name| name.to_str()).map(str::to_owned)
        {
            visit(path, &name);
        }
    }
    Ok(())
}

/// Returns the files that `manifest` lists. Fails if a file is missing, or if its checksum or its number of items
/// differs from the manifest.
fn listed_files(manifest: &Path) -> Result<Vec<PathBuf>, Error> {
    let text = text::read_file(manifest).map_err(|error| failed(manifest, None, error))?;
    let mut files = Vec::new();
    for (number, line) in text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
        let fail = |reason: &str| failed(manifest, Some(number + 1), reason);
        let listed: Value = serde_json::from_str(line).map_err(|_| fail("this is not JSON"))?;
        let key =
            listed["dataFileS3Key"].as_str().ok_or_else(|| fail("dataFileS3Key is missing"))?;
        refuse_ion(Path::new(key))?;
        let file =
            locate(manifest, key)?.ok_or_else(|| fail(&format!("the file {key} is missing")))?;
        let unreadable = |error| failed(&file, None, error);
        if let Some(expected) = listed["md5Checksum"].as_str()
            && checksum(&file).map_err(unreadable)? != expected
        {
            return Err(failed(&file, None, "the checksum differs from the one in the manifest"));
        }
        if let Some(expected) = listed["itemCount"].as_u64() {
            let count = count_items(&file).map_err(unreadable)?;
            if count != expected {
                let reason = format!(
                    "it has {}, but the manifest states {expected}",
                    counted(count, "item")
                );
                return Err(failed(&file, None, reason));
            }
        }
        files.push(file);
    }
    Ok(files)
}

/// Finds the file with the S3 key `key`. First looks in `data/` next to the manifest, where DynamoDB writes it.
/// Otherwise searches below the manifest's directory, where the file name must be unique.
fn locate(manifest: &Path, key: &str) -> Result<Option<PathBuf>, Error> {
    let wanted = key.rsplit('/').next().unwrap_or_default();
    let usual = manifest.with_file_name("data").join(wanted);
    if usual.is_file() {
        return Ok(Some(usual));
    }
    let mut found = Vec::new();
    search(manifest.parent().unwrap_or(manifest), DEPTH_MAX, &mut |file, name| {
        found.extend((name == wanted).then_some(file));
    })?;
    if found.len() > 1 {
        return Err(failed(manifest, None, format!("several files have the name {wanted}")));
    }
    Ok(found.pop())
}

fn count_items(path: &Path) -> io::Result<u64> {
    let mut lines = Lines::new(open(path)?);
    let mut count = 0;
    while let Some(line) = lines.next_line()? {
        count += u64::from(!line.trim().is_empty());
    }
    Ok(count)
}

fn checksum(path: &Path) -> io::Result<String> {
    let mut file = BufReader::new(File::open(path)?);
    let mut hash = Md5::new();
    loop {
        let chunk = file.fill_buf()?;
        if chunk.is_empty() {
            return Ok(STANDARD.encode(hash.finalize()));
        }
        hash.update(chunk);
        let len = chunk.len();
        file.consume(len);
    }
}

/// Opens a data file, and decompresses it if it is compressed with gzip, whatever its name is.
pub(super) fn open(path: &Path) -> io::Result<Box<dyn BufRead>> {
    const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
    let mut file = BufReader::new(File::open(path)?);
    let is_compressed = file.fill_buf()?.starts_with(&GZIP_MAGIC);
    Ok(if is_compressed {
        Box::new(BufReader::new(MultiGzDecoder::new(file)))
    } else {
        Box::new(file)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_reveals_missing_and_damaged_files() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("AWSDynamoDB/1/data");
        fs::create_dir_all(&data).unwrap();
        let find = || {
            data_files(&[directory.path().to_owned()], &mut |_, _| {})
                .map_err(|error| error.to_string())
        };
        assert!(find().unwrap_err().contains("no .json"));
        fs::write(data.join("b.json"), "b").unwrap();
        fs::write(data.join("a.json"), "a").unwrap();
        assert_eq!(find().unwrap(), [data.join("a.json"), data.join("b.json")]);
        // The hash of "a".
        let listed = |name: &str| {
            format!(
                r#"{{"itemCount":1,"md5Checksum":"DMF1ucDxtqgxw5niaXcmYQ==","dataFileS3Key":"AWSDynamoDB/1/data/{name}"}}"#
            )
        };
        let manifest = data.with_file_name(MANIFEST);
        fs::write(&manifest, listed("a.json")).unwrap();
        assert_eq!(find().unwrap(), [data.join("a.json")]);
        fs::write(&manifest, listed("a.json").replace(":1,", ":2,")).unwrap();
        assert!(find().unwrap_err().contains("a.json: it has 1 item, but the manifest states 2"));
        fs::write(&manifest, listed("a.ion.gz")).unwrap();
        assert!(find().unwrap_err().contains("the format ION"));
        fs::write(&manifest, listed("b.json")).unwrap();
        assert!(find().unwrap_err().contains("b.json: the checksum differs"));
        fs::write(&manifest, listed("c.json")).unwrap();
        assert!(find().unwrap_err().contains("c.json is missing"));
        fs::write(data.join(MANIFEST), "").unwrap();
        assert!(find().unwrap_err().contains("several exports"));
    }

    /// Regression: an old copy of a data file, left next to the exported files, was imported too, and overwrote their
    /// items.
    #[test]
    fn files_that_are_not_imported_are_named() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        let find = || {
            let mut ignored = Vec::new();
            let files = data_files(&[at("")], &mut |file, _| ignored.push(file.to_owned()));
            (files.unwrap(), ignored)
        };
        fs::create_dir(at("data")).unwrap();
        for name in ["data/a.json", "data/b.jsonl", STARTED] {
            fs::write(at(name), "{}").unwrap();
        }
        assert_eq!(find(), (vec![at("data/a.json")], vec![at("data/b.jsonl")]));
        fs::write(at(MANIFEST), r#"{"itemCount":1,"dataFileS3Key":"1/data/a.json"}"#).unwrap();
        fs::write(at("a.json"), "{}").unwrap();
        assert_eq!(find(), (vec![at("data/a.json")], vec![at("a.json"), at("data/b.jsonl")]));
    }
}
