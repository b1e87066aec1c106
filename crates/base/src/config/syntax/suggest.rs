//! Suggests the correct name for a misspelled flag or environment variable.

use crate::config::table;

/// The prefix of Quorate's own flags.
const OWN_PREFIX: &str = "quorate-";

/// Returns a line that suggests the flag most similar to `name`, or an empty string if no flag is similar.
pub(crate) fn flag(name: &str) -> String {
    match nearest(name, name.len() / 4 + 1) {
        Some((typos, known)) if typos < known.len() / 2 => format!("\nDid you mean --{known}?"),
        _ => String::new(),
    }
}

/// The flag that the unknown environment variable `key` was probably meant to set. The match is stricter than for
/// flags, because other programs have variables with the same prefixes.
pub(crate) fn flag_of_variable(key: &str) -> Option<&'static str> {
    let name = key.to_ascii_lowercase().replace('_', "-");
    let name = name.strip_prefix("etcd-").or_else(|| name.strip_prefix(OWN_PREFIX))?;
    let (_, known) = nearest(name, (name.len() / 8).min(2))?;
    (known != "version").then_some(known)
}

/// The flag most similar to `name`, and its edit distance, if that is at most `typos_max`. A missing [`OWN_PREFIX`]
/// adds nothing to the distance.
fn nearest(name: &str, typos_max: usize) -> Option<(usize, &'static str)> {
    let typos = |known: &str| {
        let spellings = [known].into_iter().chain(known.strip_prefix(OWN_PREFIX));
        // This runs for variables at each start, and the lengths rule out most flags.
        let candidates = spellings.filter(|it| it.len().abs_diff(name.len()) <= typos_max);
        candidates
            .map(|it| strsim::osa_distance(name, it))
            .min()
            .filter(|&typos| typos <= typos_max)
    };
    let listed = table::all().filter(|flag| !flag.help.is_empty());
    listed.filter_map(|flag| Some((typos(flag.name)?, flag.name))).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_leads_to_the_flag() {
        assert_eq!(flag("data-dri"), "\nDid you mean --data-dir?");
        assert_eq!(flag("listen-client-url"), "\nDid you mean --listen-client-urls?");
        assert_eq!(flag("redis-urls"), "\nDid you mean --quorate-redis-urls?");
        assert_eq!(flag("nosuch"), "");
        assert_eq!(flag("x"), "");
    }
}
