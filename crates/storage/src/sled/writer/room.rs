//! How the writer gets disk space. It claims the space before each write. If the claim fails, it frees space or waits
//! for space.
//!
//! sled cannot continue after a failed write, and a restart would replay the same commits and fail again. So a commit
//! is applied only if there is disk space for the flush that follows. Merges of segments and rewrites of value files
//! are optional: they run only if there is space for them.
//!
//! While a commit waits for space, later commits are still accepted. If they remove the pairs that the waiting commit
//! adds, all these commits are applied together and the pairs are never written. So if data was accepted but does not
//! fit on the disk, a client can still delete it.

use super::Writer;
use crate::StorageError;
use crate::sled::estimate::Estimate;
use crate::sled::queue::Commit;
use crate::sled::segments::Urgency;

/// A flush is due once the unflushed commits need more than 1/`FLUSH_PART` of the free space.
const FLUSH_PART: u64 = 4;

/// The volume's reserve of free space is increased by 1/`UPKEEP_PART` of the store's size. That is enough to rewrite
/// one segment or sled's metadata.
const UPKEEP_PART: u64 = 64;

/// Files are rewritten more eagerly if the free space beyond the reserve is less than this. The largest command
/// needs about this much space.
const SHORT_BYTES: u64 = 256 << 20;

impl Writer {
    /// The space for everything in `estimate`, and for what a flush records about segments and value files.
    pub(super) fn needed_bytes(&self, estimate: &Estimate) -> u64 {
        estimate.bytes() + self.segments.catalog_bytes() + self.values.flush_bytes()
    }

    /// Whether the commits in `estimate` need so little of the free disk space that their flush can wait.
    pub(super) fn is_modest(&self, estimate: &Estimate) -> bool {
        estimate.commit_bytes() <= self.shared.volume.free_bytes() / FLUSH_PART
    }

    /// Claims the space for `estimate` and `extra_bytes`. On success, `estimate` becomes the current estimate.
    pub(super) fn try_claim(&mut self, estimate: Estimate, extra_bytes: u64) -> bool {
        let fits = self.claim.try_resize(self.needed_bytes(&estimate) + extra_bytes);
        if fits {
            self.estimate = estimate;
        }
        fits
    }

    /// Adds to the volume's reserve, so that new data cannot take the space that the store needs in order to shrink.
    pub(super) fn reserve_for_upkeep(&self) {
        let bytes =
            self.usage.used_bytes() + self.segments.segments().bytes() + self.values.bytes();
        // Reserve enough to rewrite the largest value file, because a file keeps its size when the store shrinks.
        // Subtract the minimum file size, which the fixed part of the reserve already covers.
        let file_bytes = self.values.rewrite_bytes_max().saturating_sub(self.options.segment_bytes);
        self.shared.volume.set_upkeep_bytes(file_bytes.max(bytes / UPKEEP_PART));
    }

    /// Claims the space for a prefix of `commits` and returns its length; `None` if not even the first commit fits.
    fn claim_prefix(&mut self, commits: &[Commit]) -> Option<usize> {
        let mut count = commits.len();
        while count > 0 {
            let estimate = self.estimate.with(&commits[..count]);
            if (count == 1 || self.is_modest(&estimate)) && self.try_claim(estimate, 0) {
                return Some(count);
            }
            count /= 2;
        }
        None
    }

    /// Blocks until there is disk space for a prefix of `commits`, and returns the length of that prefix. May append
    /// further commits from the queue to `commits`.
    pub(super) fn make_room(&mut self, commits: &mut Vec<Commit>) -> Result<usize, StorageError> {
        loop {
            if let Some(count) = self.claim_prefix(commits) {
                return Ok(count);
            }
            if self.unflushed.first.is_none() && !self.merge()? {
                break;
            }
            self.flush()?;
        }
        if self.try_claim(self.estimate.with_net(&commits[..1]), 0) {
            return Ok(1);
        }
        self.shared.queue.set_blocked(commits.first());
        let count = self.wait_for_room(commits);
        self.shared.queue.set_blocked(None);
        count
    }

    fn wait_for_room(&mut self, commits: &mut Vec<Commit>) -> Result<usize, StorageError> {
        let first = self.estimate.with_net(&commits[..1]);
        let _pause = self.shared.volume.pause(self.needed_bytes(&first));
        // Take the queued commits, too. This makes pending exports fail: an export needs a flush right after one
        // particular commit, but the taken commits may be applied all at once.
        commits.extend(self.shared.queue.take_all());
        let mut all = self.estimate.with_net(commits);
        loop {
            if self.try_claim(first.clone(), 0) {
                return Ok(1);
            }
            if self.try_claim(all.clone(), 0) {
                return Ok(commits.len());
            }
            self.shared.queue.wait_for_space().map_err(|error| self.failed("write to", error))?;
            let queued = self.shared.queue.take_all();
            if !queued.is_empty() {
                commits.extend(queued);
                all = self.estimate.with_net(commits);
            }
        }
    }

    /// Blocks until there is disk space for the next flush. Other programs may have taken the space since it was
    /// claimed.
    pub(super) fn wait_for_flush_space(&mut self) -> Result<(), StorageError> {
        let bytes = self.needed_bytes(&self.estimate);
        let mut pause = None;
        while !self.claim.try_resize(bytes) {
            pause.get_or_insert_with(|| self.shared.volume.pause(bytes));
            self.shared.queue.wait_for_space().map_err(|error| self.failed("flush", error))?;
        }
        Ok(())
    }

    /// Does a step of the work that frees the space of removed pairs. Returns whether it makes sense to try again.
    pub(super) fn merge(&mut self) -> Result<bool, StorageError> {
        Ok(self.merge_segments()? | self.rewrite_values()?)
    }

    fn urgency(&self) -> Urgency {
        let volume = &self.shared.volume;
        match volume.available_bytes().checked_sub(volume.reserve_bytes()) {
            None => Urgency::Full,
            Some(..SHORT_BYTES) => Urgency::Short,
            Some(_) => Urgency::Normal,
        }
    }

    /// Does a step of the rewrite that is due, if it fits. Returns whether it makes sense to try again.
    pub(super) fn rewrite_values(&mut self) -> Result<bool, StorageError> {
        let urgency = self.urgency();
        let flush_bytes = self.needed_bytes(&self.estimate);
        let moved =
            self.values.rewrite_step(urgency, |bytes| self.claim.try_resize(flush_bytes + bytes));
        let moved = moved.map_err(|error| self.failed("write to", error))?;
        self.claim.shrink_to(self.needed_bytes(&self.estimate));
        if let Some(written) = moved {
            self.unflushed.add(0, written);
        }
        // Flush, because an empty file is deleted only after a flush.
        if urgency != Urgency::Normal && self.values.has_empty_files() {
            self.flush()?;
            return Ok(true);
        }
        Ok(moved.is_some())
    }

    /// Runs the cheapest merge that is due, if it fits. Returns whether it makes sense to try again.
    pub(super) fn merge_segments(&mut self) -> Result<bool, StorageError> {
        let urgency = self.urgency();
        let Some(merge) = self.segments.next_merge(urgency) else { return Ok(false) };
        let flush_bytes = self.needed_bytes(&self.estimate);
        let merged =
            self.segments.merge(&merge, |bytes| self.claim.try_resize(flush_bytes + bytes));
        let merged = merged.map_err(|error| self.failed("write to", error))?;
        self.claim.shrink_to(flush_bytes);
        if let Some(written) = merged {
            self.unflushed.add(0, written);
        }
        // Flush, because the files of merged segments are deleted only after a flush.
        if (merged.is_none() || urgency == Urgency::Full) && self.segments.has_replaced() {
            self.flush()?;
            return Ok(true);
        }
        Ok(merged.is_some())
    }
}
