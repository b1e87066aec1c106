//! The settings of a table that are stored and reported, but have no effect.
//!
//! Tools such as Terraform compare these settings with their configuration. Release 0.3.0 does not know them, so a
//! command carries them in its envelope, and a table's record has them at its end.

use std::collections::BTreeMap;

use crate::codec::{Reader, put_bytes, put_number, put_option, read_option};

/// The capacity of a table or an index. It is only reported: Quorate does not limit throughput.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Throughput {
    pub(crate) read: u64,
    pub(crate) write: u64,
}

impl Throughput {
    /// Returns `self` with each value that is 0 replaced by the corresponding value of `other`.
    pub(crate) fn or(self, other: Throughput) -> Throughput {
        let or = |units, other| if units == 0 { other } else { units };
        Throughput { read: or(self.read, other.read), write: or(self.write, other.write) }
    }
}

pub(super) fn put_throughput(out: &mut Vec<u8>, throughput: &Throughput) {
    put_number(out, throughput.read);
    put_number(out, throughput.write);
}

pub(super) fn read_throughput(reader: &mut Reader<'_>) -> Option<Throughput> {
    Some(Throughput { read: reader.number()?, write: reader.number()? })
}

/// Throughputs by the name of a global index, or by [`WHOLE_TABLE`]. Units that were not specified are 0.
pub(crate) type Throughputs = BTreeMap<String, Throughput>;

/// The key of the table itself in [`Throughputs`].
pub(crate) const WHOLE_TABLE: &str = "";

/// The units of an on-demand throughput whose limit was removed.
pub(crate) const UNLIMITED: u64 = u64::MAX;

/// The settings that clients have specified for a table, or the settings that one request changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    /// `WarmThroughput`.
    pub(crate) warm: Throughputs,
    /// `OnDemandThroughput`.
    pub(crate) on_demand: Throughputs,
    /// The KMS key of `SSESpecification`. The key is empty if encryption was disabled.
    pub(crate) kms_key: Option<String>,
    /// The period of point-in-time recovery. The period is 0 if recovery was disabled.
    pub(crate) recovery_days: Option<u64>,
}

impl Settings {
    /// The KMS key, if encryption is reported as enabled.
    pub(crate) fn enabled_kms_key(&self) -> Option<&str> {
        self.kms_key.as_deref().filter(|key| !key.is_empty())
    }

    /// The period of point-in-time recovery, if recovery is reported as enabled.
    pub(crate) fn enabled_recovery_days(&self) -> Option<u64> {
        self.recovery_days.filter(|days| *days > 0)
    }

    /// Applies the settings that `update` specifies, and discards the throughputs of indexes that do not exist.
    pub(super) fn merge(&mut self, update: &Settings, has_index: impl Fn(&str) -> bool) {
        for (all, changed) in
            [(&mut self.warm, &update.warm), (&mut self.on_demand, &update.on_demand)]
        {
            for (name, units) in changed {
                all.entry(name.clone()).and_modify(|old| *old = units.or(*old)).or_insert(*units);
            }
            all.retain(|name, _| name == WHOLE_TABLE || has_index(name));
        }
        self.kms_key = update.kms_key.clone().or(self.kms_key.take());
        self.recovery_days = update.recovery_days.or(self.recovery_days);
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        for throughputs in [&self.warm, &self.on_demand] {
            put_number(out, throughputs.len() as u64);
            for (name, throughput) in throughputs {
                put_bytes(out, name.as_bytes());
                put_throughput(out, throughput);
            }
        }
        put_option(out, self.kms_key.as_ref(), |out, key| put_bytes(out, key.as_bytes()));
        put_option(out, self.recovery_days.as_ref(), |out, days| put_number(out, *days));
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Option<Settings> {
        Some(Settings {
            warm: read_throughputs(reader)?,
            on_demand: read_throughputs(reader)?,
            kms_key: read_option(reader, Reader::text)?.map(str::to_owned),
            recovery_days: read_option(reader, Reader::number)?,
        })
    }
}

fn read_throughputs(reader: &mut Reader<'_>) -> Option<Throughputs> {
    let all = reader.list(|reader| Some((reader.text()?.to_owned(), read_throughput(reader)?)))?;
    Some(all.into_iter().collect())
}
