//! The files in `tests/fixtures/`, and the format in which they hold whole directories.

use std::fs;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use prost::Message;

/// A packed directory.
#[derive(Clone, PartialEq, Message)]
struct Packed {
    #[prost(message, repeated, tag = "1")]
    files: Vec<PackedFile>,
}

#[derive(Clone, PartialEq, Message)]
struct PackedFile {
    /// Relative to the data directory; the path of a directory ends with a slash.
    #[prost(string, tag = "1")]
    path: String,
    #[prost(bytes = "bytes", tag = "2")]
    content: Bytes,
}

/// The directory of the fixtures.
pub fn folder() -> PathBuf {
    crate::repository().join("tests/fixtures")
}

/// Packs the directory `dir` into the content of a fixture.
pub fn pack(dir: &Path) -> Vec<u8> {
    let mut packed = Packed::default();
    collect(dir, dir, &mut packed);
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(&packed.encode_to_vec()).unwrap();
    encoder.finish().unwrap()
}

fn collect(root: &Path, dir: &Path, packed: &mut Packed) {
    let mut paths: Vec<PathBuf> =
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    for path in paths {
        let name = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
        if path.is_dir() {
            packed.files.push(PackedFile { path: format!("{name}/"), content: Bytes::new() });
            collect(root, &path, packed);
        } else {
            packed.files.push(PackedFile { path: name, content: fs::read(&path).unwrap().into() });
        }
    }
}

/// Unpacks a packed directory to `dir`.
pub fn unpack(archive: &Path, dir: &Path) {
    let mut bytes = Vec::new();
    GzDecoder::new(fs::File::open(archive).unwrap()).read_to_end(&mut bytes).unwrap();
    fs::create_dir_all(dir).unwrap();
    for file in Packed::decode(&bytes[..]).unwrap().files {
        let path = dir.join(&file.path);
        if file.path.ends_with('/') {
            fs::create_dir_all(path).unwrap();
        } else {
            fs::write(path, file.content).unwrap();
        }
    }
}
