//! Keeps a prefix without settings from deleting the files, unless that state follows from theirs. A mistyped prefix and
//! a cluster that has lost its data look empty, too.
//!
//! The files are deleted only if they came from this prefix and cluster, and its history has their keys at their
//! revision, or no longer reaches back that far.

use std::ffi::OsStr;

use super::directory::Directory;
use super::files::Files;
use super::generation::Label;
use super::inventory::Inventory;
use super::provenance::Provenance;
use super::source::Source;
use crate::error::Error;
use crate::terminal::paint::counted;

/// Why the files are kept.
pub(super) enum Objection {
    /// The cluster's history does not show that the files' keys were deleted.
    Empty(Error),
    /// That history could not be read.
    Unavailable(Error),
}

/// An update that does not continue the history of the published files.
pub(super) struct Guard<'a> {
    pub(super) prefix: &'a OsStr,
    pub(super) source: &'a Source<'a>,
    pub(super) directory: &'a Directory,
    pub(super) label: Label,
    pub(super) files: &'a Files,
    pub(super) inventory: &'a Inventory,
}

impl Guard<'_> {
    /// Returns why the update must not replace the published files, which have `provenance`. The error is fatal.
    pub(super) async fn check(
        &self,
        provenance: &mut Provenance,
    ) -> Result<Option<Objection>, Error> {
        let Provenance { incarnation, lacks_settings, is_orphaned } = *provenance;
        let has_content = if lacks_settings {
            self.files.len() > 0
        } else {
            self.inventory.has_settings(self.files)
        };
        if has_content {
            return Ok(None);
        }
        let Some((label, paths)) = self.directory.published()? else { return Ok(None) };
        let is_same_source = label.source == self.label.source;
        let incarnations = incarnation.zip(self.inventory.incarnation);
        let is_formed_again = incarnations.is_some_and(|(old, new)| old != new);
        let reason = if !is_same_source {
            "the files come from another cluster or prefix"
        } else if label.revision > self.label.revision {
            "the cluster is at an earlier revision than the files"
        } else {
            // A cluster that has lost its data can have its former id, so look for the files in its history.
            match self.source.past(label.revision).await {
                Ok(Some(keys)) if !is_orphaned && self.files.stem_from(keys.values(), &paths) => {
                    return Ok(None);
                }
                Ok(None) if !is_orphaned && !is_formed_again => return Ok(None),
                Ok(_) => "the cluster's history does not have the files",
                Err(error) => return Ok(Some(Objection::Unavailable(error))),
            }
        };
        if is_same_source {
            provenance
                .set(Provenance { is_orphaned: true, ..*provenance }, self.directory.store())?;
        }
        let state = if self.files.len() == 0 { "is empty" } else { "has only keys with a lease" };
        Ok(Some(Objection::Empty(Error::General(format!(
            "the prefix {} {state}, and {reason}. Check the prefix and the endpoints, or pass --allow-empty to \
             delete {} in {}",
            self.prefix.display(),
            counted(paths.len(), "file"),
            self.directory.path().display()
        )))))
    }
}
