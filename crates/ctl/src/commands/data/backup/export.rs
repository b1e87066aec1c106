//! Writes a rebuilt state as a snapshot file, so that a member imports it like any other snapshot.
//!
//! The file has the buckets that an import reads. It lacks the list of members, which a new cluster replaces anyway.

use std::collections::VecDeque;
use std::io::{BufWriter, Write};
use std::path::Path;

use prost::encoding::int64;
use quorate_etcd_files::Pair;
use quorate_etcd_files::write::{File, Tree, write_leaf};
use quorate_state::auth::AUTH_BUCKETS;
use quorate_state::{Export, ModelExport, RETENTION_BUCKET, State};
use quorate_storage::StorageError;
use sha2::{Digest, Sha256};

use super::replay::STEP_RECORDS;
use crate::error::Error;
use crate::local::create_private;
use crate::terminal::progress::byte_bar;

/// Approximate number of bytes of the other data models that are read at a time.
const MODELS_STEP_BYTES: usize = 2 << 20;

/// The pairs of a bucket that may not fit into memory.
enum Large {
    Models(ModelExport),
    History(Export),
}

impl Large {
    /// The large buckets with their names, in file order.
    fn all(state: &State) -> impl Iterator<Item = (&'static str, Large)> {
        let models = state.export_models().map(|models| ("quorate", Large::Models(models)));
        models.into_iter().chain([("key", Large::History(Export::new(state)))])
    }

    /// Visits the next pairs. Returns whether there are more.
    fn step(
        &mut self,
        state: &State,
        visit: &mut dyn FnMut(Vec<u8>, &[u8]),
    ) -> Result<bool, StorageError> {
        match self {
            Large::Models(models) => models.step(&**state.backend(), MODELS_STEP_BYTES, visit),
            Large::History(history) => {
                history.read_ahead(&**state.backend())?;
                history.step(state, STEP_RECORDS, visit)
            }
        }
    }
}

/// Writes `state` to the new file `path`, followed by the file's checksum.
pub(super) fn write(state: &State, path: &Path) -> Result<(), Error> {
    // Read the large buckets twice: the pages can be laid out only once the lengths of all pairs are known.
    let mut layouts = Vec::new();
    for (name, mut bucket) in Large::all(state) {
        let mut tree = Tree::default();
        while bucket.step(state, &mut |key, value| tree.add(&key, value.len()))? {}
        layouts.push((name, tree));
    }
    let mut file = File::new(&small_buckets(state), layouts);
    let progress = byte_bar();
    progress.set_length(file.bytes());
    let mut out = BufWriter::new(progress.wrap_write(create_private(path)?));
    let mut sum = Sha256::new();
    let mut append = |bytes: Vec<u8>| {
        sum.update(&bytes);
        out.write_all(&bytes)
    };
    append(file.take_begin())?;
    for (number, (_, mut bucket)) in Large::all(state).enumerate() {
        let mut waiting = VecDeque::new();
        for &leaf in file.leaves(number) {
            while waiting.len() < leaf.pairs
                && bucket.step(state, &mut |key, value| waiting.push_back((key, value.to_vec())))?
            {
            }
            let pairs: Vec<Pair> = waiting.drain(..leaf.pairs).collect();
            append(write_leaf(leaf, &pairs, 0))?;
        }
        append(file.take_branches(number))?;
    }
    append(file.take_end())?;
    out.write_all(&sum.finalize())?;
    out.flush()?;
    progress.finish_and_clear();
    Ok(())
}

fn small_buckets(state: &State) -> Vec<(&'static str, Vec<Pair>)> {
    let applied = state.applied().unwrap_or_default();
    let mut meta: Vec<Pair> = vec![
        ("consistent_index".into(), applied.index.to_be_bytes().into()),
        ("term".into(), applied.term.to_be_bytes().into()),
    ];
    if state.compact_revision() > 0 {
        let at = [&state.compact_revision().to_be_bytes()[..], b"_", &[0; 8]].concat();
        meta.extend([
            ("finishedCompactRev".into(), at.clone()),
            ("scheduledCompactRev".into(), at),
        ]);
    }
    let leases = state.leases().map(|lease| {
        // The message `leasepb.Lease`.
        let mut value = Vec::new();
        int64::encode(1, &lease.id, &mut value);
        int64::encode(2, &lease.ttl_seconds, &mut value);
        (lease.id.to_be_bytes().into(), value)
    });
    let stamps = state.export_stamps().into_iter();
    let stamps = stamps.map(|(number, block)| (number.to_be_bytes().into(), block.into()));
    let mut buckets =
        vec![("lease", leases.collect()), ("meta", meta), ("quorate_stamps", stamps.collect())];
    buckets.extend(state.export_retention().map(|pair| (RETENTION_BUCKET, vec![pair])));
    for bucket in AUTH_BUCKETS {
        let pairs = state.auth().pairs().filter(|(of, ..)| *of == bucket);
        buckets
            .push((bucket, pairs.map(|(_, key, value)| (key.to_vec(), value.to_vec())).collect()));
    }
    buckets.iter_mut().for_each(|(_, pairs)| pairs.sort_unstable());
    buckets
}
