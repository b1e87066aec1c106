//! Finds the keys among the arguments of a command.

use bytes::Bytes;

use super::lists::timeout_seconds;
use super::xread::block_seconds;
use crate::reply::Error;
use crate::rules::Rules;
use crate::spec::{Args, Keys, Movable, Spec, Wait};

impl Spec {
    /// The keys among `args`.
    pub fn keys_of<'a>(&self, args: Args<'a>) -> Vec<&'a Bytes> {
        self.keys_at(Rules::default(), args)
    }

    /// The keys among `args`, as determined at the feature level of `rules`.
    pub fn keys_at<'a>(&self, rules: Rules, args: Args<'a>) -> Vec<&'a Bytes> {
        match self.movable {
            None => self.fixed_keys(args),
            Some(Movable::Parsed(keys)) => keys(rules, args),
            Some(Movable::Counted(at)) => {
                let count = args.get(at).and_then(|count| str::from_utf8(count).ok()?.parse().ok());
                let mut keys = self.fixed_keys(args);
                keys.extend(args.iter().skip(at + 1).take(count.unwrap_or(0)));
                keys
            }
        }
    }

    /// The keys for which a call waits, and its timeout in seconds, where 0 means no timeout. Returns `None` if the
    /// call does not block. The number of arguments must already have been checked.
    ///
    /// # Errors
    /// If the timeout is invalid.
    pub fn awaited_keys<'a>(&self, args: Args<'a>) -> Result<Option<(Vec<&'a Bytes>, f64)>, Error> {
        let seconds = match self.wait {
            Wait::Never => None,
            Wait::ForAny | Wait::ForSource => Some(timeout_seconds(&args[args.len() - 1])?),
            Wait::ForCounted => Some(timeout_seconds(&args[1])?),
            Wait::ForEntries => block_seconds(args)?,
        };
        let keys = match self.wait {
            Wait::ForSource => vec![&args[1]],
            _ => self.keys_of(args),
        };
        Ok(seconds.map(|seconds| (keys, seconds)))
    }

    fn fixed_keys<'a>(&self, args: Args<'a>) -> Vec<&'a Bytes> {
        let Keys { first, last, step } = self.keys;
        let count = i32::try_from(args.len()).unwrap_or(i32::MAX);
        let last = if last < 0 { count + last } else { last.min(count - 1) };
        if first == 0 {
            return Vec::new();
        }
        let positions = (first..=last).step_by(usize::try_from(step).unwrap_or(1).max(1));
        positions.filter_map(|at| args.get(usize::try_from(at).ok()?)).collect()
    }
}
