//! The keys of directories: one for each file, and for each path that leads to a file through links.
//!
//! All names, links and sizes are checked before the first file is opened, so a wrong directory is refused quickly.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_state::bulk;

use super::tree::{BadLink, ENTRIES_MAX, Fault, Kind, Tree, too_many};
use super::{check_name, error_at, readable_path};
use crate::error::Error;
use crate::terminal::paint::counted;

/// Files that are larger together are refused, because all are kept in memory. This exceeds one revision, since only
/// the files that have changed must fit into that.
const TREE_BYTES_MAX: u64 = 256 << 20;

/// A refusal describes this many links, and counts the others.
const LINKS_SHOWN_MAX: usize = 30;

/// The files below `roots` as keys that begin with `prefix`. With `is_overlay`, later roots override earlier ones.
pub(crate) fn read(
    roots: &[PathBuf],
    prefix: &[u8],
    is_overlay: bool,
) -> Result<BTreeMap<Bytes, Bytes>, Error> {
    let mut tree = Tree::default();
    roots.iter().try_for_each(|root| tree.add(root, is_overlay))?;
    let mut listing = Listing::default();
    listing.add(&tree, Path::new(""), Path::new(""))?;
    listing.check_links(&tree)?;
    listing.check_sizes()?;
    let pair = |file: &Listed| {
        let key = [prefix, file.name.as_os_str().as_bytes()].concat();
        Ok((key.into(), file.contents()?))
    };
    listing.files.iter().map(pair).collect()
}

/// A file that becomes a key.
struct Listed {
    /// The key without the prefix.
    name: PathBuf,
    source: PathBuf,
    bytes: u64,
}

impl Listed {
    fn contents(&self) -> Result<Bytes, Error> {
        let mut contents = Vec::with_capacity(self.bytes as usize);
        File::open(&self.source)
            .and_then(|file| file.take(self.bytes + 1).read_to_end(&mut contents))
            .map_err(|error| error_at(&self.source, error))?;
        if contents.len() as u64 != self.bytes {
            return Err(error_at(&self.source, "the file has changed during the import"));
        }
        Ok(contents.into())
    }
}

/// The files of a tree whose links are followed.
#[derive(Default)]
struct Listing<'t> {
    files: Vec<Listed>,
    bad_links: BTreeSet<BadLink>,
    /// The links to directories that are being listed, from the outermost.
    entered: Vec<&'t Path>,
    /// The entries so far. Links to directories can multiply them exponentially.
    visited: usize,
}

impl<'t> Listing<'t> {
    /// Adds what is below `directory`, which has the name `start` in keys.
    fn add(&mut self, tree: &'t Tree<'_>, directory: &Path, start: &Path) -> Result<(), Error> {
        for path in tree.below(directory) {
            let name = start.join(path.strip_prefix(directory).expect("it is below"));
            let source = tree.source(path);
            check_name(&name, &source)?;
            self.visited += 1;
            if self.visited > ENTRIES_MAX {
                return Err(too_many(&source));
            }
            let end = match tree.resolve(path) {
                Ok(end) => end,
                Err(link) => {
                    self.bad_links.insert(link);
                    continue;
                }
            };
            match *tree.kind(&end) {
                Kind::File { bytes } => {
                    self.files.push(Listed { name, source: tree.source(&end), bytes });
                }
                // The entries of a real directory follow in this loop.
                _ if end == *path => {}
                _ if path.starts_with(&end) || self.entered.contains(&path.as_path()) => {
                    self.bad_links.insert(BadLink { path: path.clone(), fault: Fault::Loop });
                }
                _ => {
                    self.entered.push(path);
                    self.add(tree, &end, &name)?;
                    self.entered.pop();
                }
            }
        }
        Ok(())
    }

    fn check_links(&self, tree: &Tree<'_>) -> Result<(), Error> {
        let count = self.bad_links.len();
        if count == 0 {
            return Ok(());
        }
        let shown = self.bad_links.iter().take(LINKS_SHOWN_MAX).map(|link| tree.describe(link));
        let rest =
            (count > LINKS_SHOWN_MAX).then(|| format!("and {} more", count - LINKS_SHOWN_MAX));
        Err(Error::Hinted {
            text: format!("{} cannot be followed; nothing was changed", counted(count, "link")),
            hint: Vec::from_iter(shown.chain(rest)).join("\n"),
        })
    }

    fn check_sizes(&self) -> Result<(), Error> {
        let Some(largest) = self.files.iter().max_by_key(|file| file.bytes) else { return Ok(()) };
        if largest.bytes > bulk::BYTES_MAX {
            let limit = bulk::BYTES_MAX >> 20;
            let reason = format!("the file exceeds {limit} MiB, the most that a revision holds");
            return Err(error_at(&largest.source, reason));
        }
        if self.files.iter().map(|file| file.bytes).sum::<u64>() > TREE_BYTES_MAX {
            return Err(Error::General(format!(
                "the files exceed {} MiB, the most that an import reads; the largest is {}",
                TREE_BYTES_MAX >> 20,
                readable_path(&largest.source)
            )));
        }
        Ok(())
    }
}
