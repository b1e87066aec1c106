//! `--quorate-skip-entry`: the commands of a log entry that crash the members.

use std::fmt;

use super::error::ConfigError;

/// Commands of one log entry, written as `INDEX` or `INDEX:COMMAND,COMMAND`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SkipEntry {
    /// The index of the entry.
    pub index: u64,
    /// The numbers of the commands, from 1, in ascending order. Empty means all.
    pub commands: Vec<u32>,
}

impl SkipEntry {
    /// Parses the flag's value; `None` if it is empty.
    pub(super) fn parse(text: &str) -> Result<Option<SkipEntry>, ConfigError> {
        if text.is_empty() {
            return Ok(None);
        }
        let invalid = || ConfigError::SkipEntry(text.to_owned());
        let (index, numbers) = text.split_once(':').map_or((text, None), |(a, b)| (a, Some(b)));
        let numbers = numbers.into_iter().flat_map(|numbers| numbers.split(','));
        let parse = |number: &str| number.parse().ok().filter(|number| *number > 0);
        let mut commands: Vec<u32> =
            numbers.map(parse).collect::<Option<_>>().ok_or_else(invalid)?;
        commands.sort_unstable();
        commands.dedup();
        Ok(Some(SkipEntry { index: index.parse().map_err(|_| invalid())?, commands }))
    }

    /// Whether the command with this number is skipped.
    pub fn contains(&self, command: u32) -> bool {
        self.commands.is_empty() || self.commands.contains(&command)
    }
}

impl fmt::Display for SkipEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.index)?;
        for (at, command) in self.commands.iter().enumerate() {
            write!(f, "{}{command}", if at == 0 { ':' } else { ',' })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_an_index_with_optional_commands() {
        let normal = |text| SkipEntry::parse(text).map(|skip| skip.map(|skip| skip.to_string()));
        assert_eq!(normal(""), Ok(None));
        assert_eq!(normal("17"), Ok(Some("17".to_owned())));
        assert_eq!(normal("17:3,1,3"), Ok(Some("17:1,3".to_owned())));
        for invalid in ["x", "17:", "17:0", ":1", "17:1,", "-1"] {
            assert!(normal(invalid).is_err(), "{invalid}");
        }
    }
}
