//! Reads the files of an import once before its first write, so that malformed or incomplete input changes nothing.

use std::fs::File;
use std::io::{self, BufRead};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use super::files::{data_files, failed, has_format, open};
use super::items::ItemReader;
use crate::error::Error;
use crate::terminal::paint::readable;

/// A file with items, which can be read more than once.
pub(super) struct Input {
    pub(super) path: PathBuf,
    /// The contents, if `path` is a pipe.
    spooled: Option<NamedTempFile>,
}

impl Input {
    pub(super) fn new(path: PathBuf) -> Result<Input, Error> {
        let spool = || {
            let mut pipe = File::open(&path)?;
            let mut file = NamedTempFile::new()?;
            io::copy(&mut pipe, &mut file).map(|_| file)
        };
        let spooled = (!path.is_file()).then(spool).transpose();
        Ok(Input { spooled: spooled.map_err(|error| failed(&path, None, error))?, path })
    }

    /// Starts to read the items for `table`.
    pub(super) fn items(&self, table: &str) -> Result<ItemReader<Box<dyn BufRead>>, Error> {
        let file = open(self.spooled.as_ref().map_or(self.path.as_path(), NamedTempFile::path));
        Ok(ItemReader::new(file.map_err(|error| failed(&self.path, None, error))?, table))
    }
}

/// The files that `paths` name. Fails if one is malformed and, unless the user `leaves_behind` items, if the table would
/// lack any. `description` is the file of `--create-from`.
pub(super) fn verified(
    paths: &[PathBuf],
    description: Option<&Path>,
    table: &str,
    leaves_behind: bool,
) -> Result<Vec<Input>, Error> {
    let mut gaps = Vec::new();
    let files = data_files(paths, &mut |file, is_unlisted| {
        if !is_unlisted && !leaves_behind && has_items(file, table) {
            gaps.push(failed(
                file,
                None,
                "it would not be imported, because it is no .json or .json.gz file",
            ));
        } else if description != Some(file) {
            eprintln!("Not imported: {}", readable(file.as_os_str().as_encoded_bytes()));
        }
    })?;
    let inputs = files.into_iter().map(Input::new).collect::<Result<Vec<_>, _>>()?;
    let mut scans = Vec::new();
    for input in &inputs {
        let mut items = input.items(table)?;
        while items.next_item().map_err(|it| failed(&input.path, Some(items.line), it))?.is_some() {
        }
        gaps.extend(items.left_out.map(|reason| failed(&input.path, None, reason)));
        scans.extend(items.has_more_pages.map(|has_more| (input.path.as_path(), has_more)));
    }
    let unfinished = unfinished_scan(&scans);
    gaps.extend(
        unfinished.map(|path| failed(path, None, "it ends before the last page of its scan")),
    );
    match gaps.first() {
        Some(gap) if !leaves_behind => Err(Error::Hinted {
            text: gap.to_string(),
            hint: "Nothing was imported. To import the rest, pass --leave-behind.".to_owned(),
        }),
        _ => Ok(inputs),
    }
}

/// Whether a file that is not imported has data, unlike a README or a checksum.
fn has_items(file: &Path, table: &str) -> bool {
    let first = |input| ItemReader::new(input, table).next_item();
    has_format(file, "ion")
        || (file.is_file() && open(file).is_ok_and(|input| matches!(first(input), Ok(Some(_)))))
}

/// The first of the `files` with scans after which more pages follow, although no later file has a last page.
///
/// A page does not say where it begins, so only the order connects the files. Shells and directories put `page-10`
/// before `page-9`, so among names that differ only in their digits, the number decides.
fn unfinished_scan<'p>(files: &[(&'p Path, bool)]) -> Option<&'p Path> {
    let name = |path: &Path| path.to_string_lossy().replace(|c: char| c.is_ascii_digit(), "");
    let number = |path: &'p Path| (path.as_os_str().len(), path);
    let is_continued = |at: usize, page: &'p Path| {
        let mut ends = files.iter().enumerate().filter(|(_, (_, has_more))| !has_more);
        ends.any(|(end_at, &(end, _))| match name(end) == name(page) {
            true => number(end) > number(page),
            false => end_at > at,
        })
    };
    let mut pages = files.iter().enumerate();
    pages.find_map(|(at, &(page, has_more))| (has_more && !is_continued(at, page)).then_some(page))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_a_scan_may_be_in_several_files() {
        let unfinished = |files: &[(&'static str, bool)]| {
            let files: Vec<_> = files.iter().map(|&(name, more)| (Path::new(name), more)).collect();
            unfinished_scan(&files).and_then(Path::to_str)
        };
        assert_eq!(unfinished(&[("first", true), ("second", false)]), None);
        assert_eq!(unfinished(&[("p1", true), ("p10", false), ("p9", true)]), None);
        assert_eq!(unfinished(&[("p10", true), ("p9", false)]), Some("p10"));
        assert_eq!(unfinished(&[("whole", false), ("part", true)]), Some("part"));
    }
}
