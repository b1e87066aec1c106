//! The keys and values of pods and node leases. Objects are numbered: first the pods, then the leases.

use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;

use super::args::{KubernetesArgs, Values};

/// Digits of the number in a key.
pub(super) const KEY_DIGITS: usize = 9;

const POD_BYTES: RangeInclusive<usize> = 2 * 1024..=10 * 1024;
const LEASE_BYTES: usize = 870;

/// The number of different templates of text objects, as if the pods belonged to as many deployments.
const TEMPLATES: usize = 16;

/// Each line of a text object takes this many bytes from the template. The rest is random, like ids and timestamps.
/// Text objects then compress by a factor of about four, as real pods do.
const LINE_SHARED_BYTES: usize = 40;
const LINE_OWN_BYTES: usize = 16;

/// A kind of object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resource {
    Pod,
    Lease,
}

/// Generates keys and values.
pub(super) struct Objects<'a> {
    args: &'a KubernetesArgs,
    templates: Vec<Vec<u8>>,
}

impl<'a> Objects<'a> {
    pub(super) fn new(args: &'a KubernetesArgs, rng: &mut Rng) -> Self {
        let template = |_| (0..*POD_BYTES.end()).map(|_| rng.lowercase() as u8).collect();
        Objects { args, templates: (0..TEMPLATES).map(template).collect() }
    }

    /// The numbers of the objects of `resource`.
    pub(super) fn numbers(&self, resource: Resource) -> Range<usize> {
        match resource {
            Resource::Pod => 0..self.args.pods,
            Resource::Lease => self.args.pods..self.args.pods + self.args.nodes,
        }
    }

    pub(super) fn key(&self, number: usize) -> Bytes {
        self.args.keys.key(number, KEY_DIGITS)
    }

    /// The keys of the objects of `resource`.
    pub(super) fn keys(&self, resource: Resource) -> Range<Bytes> {
        let numbers = self.numbers(resource);
        self.key(numbers.start)..self.key(numbers.end)
    }

    /// A new value for an object. It begins with `written`, from which watchers compute their delay.
    pub(super) fn value(&self, number: usize, written: Duration, rng: &mut Rng) -> Bytes {
        let size = if number < self.args.pods { rng.usize(POD_BYTES) } else { LEASE_BYTES };
        let mut value = self.templates[number % TEMPLATES][..size].to_vec();
        match self.args.values {
            Values::Random => rng.fill(&mut value),
            Values::Text => {
                for line in value.as_chunks_mut::<{ LINE_SHARED_BYTES + LINE_OWN_BYTES }>().0 {
                    let own = &mut line[LINE_SHARED_BYTES..];
                    rng.fill(own);
                    own.iter_mut().for_each(|byte| *byte = b'a' + *byte % 16);
                }
            }
        }
        let micros = u64::try_from(written.as_micros()).unwrap_or(u64::MAX).to_be_bytes();
        value[..micros.len()].copy_from_slice(&micros);
        value.into()
    }
}

/// The time that was passed to [`Objects::value`].
pub(super) fn written_at(value: &[u8]) -> Option<Duration> {
    value.first_chunk().map(|micros| Duration::from_micros(u64::from_be_bytes(*micros)))
}
