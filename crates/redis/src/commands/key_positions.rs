//! Finds the keys among the arguments of a command.

use bytes::Bytes;

use super::{geo, sort, xread};
use crate::rules::Rules;
use crate::spec::{Args, Keys, Spec, flag};

impl Spec {
    /// The keys among `args`.
    pub fn keys_of<'a>(&self, args: Args<'a>) -> Vec<&'a Bytes> {
        self.keys_at(Rules::default(), args)
    }

    /// The keys among `args`, as determined at the feature level of `rules`.
    pub fn keys_at<'a>(&self, rules: Rules, args: Args<'a>) -> Vec<&'a Bytes> {
        if self.is(flag::MOVABLEKEYS) {
            return movable_keys(rules, self.name, args);
        }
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

/// The keys of a command whose keys are not at fixed positions (`movablekeys` in Redis). Either an argument gives the
/// number of keys, or the keys follow an option.
fn movable_keys<'a>(rules: Rules, name: &str, args: Args<'a>) -> Vec<&'a Bytes> {
    // The position of the argument with the number of keys, and the positions of further keys.
    let (count_at, fixed): (usize, &[usize]) = match name {
        "eval" | "evalsha" | "eval_ro" | "evalsha_ro" | "blmpop" | "bzmpop" => (2, &[]),
        "zunionstore" | "zinterstore" | "zdiffstore" => (2, &[1]),
        "sort" => return sort::keys_of(args),
        "xread" | "xreadgroup" => return xread::keys_of(args),
        "georadius" | "georadiusbymember" if rules < Rules::Level2 => {
            return geo::keys_at_level_1(args);
        }
        "georadius" | "georadiusbymember" => return geo::keys_of(args),
        _ => (1, &[]),
    };
    let count = args.get(count_at).and_then(|count| std::str::from_utf8(count).ok()?.parse().ok());
    let counted = args.iter().skip(count_at + 1).take(count.unwrap_or(0));
    fixed.iter().filter_map(|at| args.get(*at)).chain(counted).collect()
}
