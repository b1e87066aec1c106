//! Checks the key conditions of a Query against the key of a table or an index.

use super::key::no_match;
use crate::error::Error;
use crate::expression::key_condition::{KeyConditions, KeyTest};
use crate::expression::tree::Comparator;
use crate::tables::index::too_long;
use crate::tables::key::{HASH_BYTES_MAX, KeyAttribute, KeySchema, RANGE_BYTES_MAX, joined_test};
use crate::value::Value;

/// The items that a Query selects.
pub(super) struct Partition {
    /// The value of the partition key.
    pub(super) hash: Vec<u8>,
    /// The condition on the sort key.
    pub(super) test: Option<KeyTest>,
}

impl Partition {
    /// `tests` must compare each attribute of the partition key for equality. The attributes of the sort key may be
    /// tested from left to right, and only the last of these tests may be something other than an equality.
    pub(super) fn new(keys: &KeySchema, tests: &KeyConditions) -> Result<Partition, Error> {
        let given = tests.len();
        let count = keys.attributes().count();
        if given > count {
            return Err(Error::validation(format!(
                "The number of query conditions ({given}) exceeds the number of key attributes defined in the schema ({count})"
            )));
        }
        let hashes = keys.hashes().map(|key| equal_value(find(tests, key)?));
        let hashes: Vec<&Value> = hashes.collect::<Result<_, _>>()?;
        let ranges = keys.ranges().take(given - hashes.len()).map(|key| find(tests, key));
        let ranges: Vec<&KeyTest> = ranges.collect::<Result<_, _>>()?;
        check_not_empty(tests)?;
        if hashes.iter().map(|value| value.encoded_len()).sum::<usize>() > HASH_BYTES_MAX {
            return Err(too_long(HASH_BYTES_MAX));
        }
        if ranges.iter().flat_map(|test| test.values()).any(|it| it.encoded_len() > RANGE_BYTES_MAX)
        {
            return Err(too_long(RANGE_BYTES_MAX));
        }
        let test = match ranges.split_last() {
            None => None,
            Some((last, _)) if keys.more_ranges.is_empty() => Some((*last).clone()),
            Some((last, equal)) => {
                let equal: Vec<&Value> =
                    equal.iter().copied().map(equal_value).collect::<Result<_, _>>()?;
                Some(joined_test(&equal, last))
            }
        };
        let value =
            |name: &str| Some(hashes[keys.hashes().position(|key| key.name == name)?].view());
        Ok(Partition { hash: keys.hash_value(value).ok_or_else(no_match)?.into_owned(), test })
    }
}

/// The condition on the attribute `key`.
fn find<'a>(tests: &'a KeyConditions, key: &KeyAttribute) -> Result<&'a KeyTest, Error> {
    let name = &key.name;
    let Some((_, test)) = tests.iter().find(|(other, _)| other == name) else {
        return Err(Error::validation(format!(
            "Query condition missed key schema element: {name}"
        )));
    };
    if *test == KeyTest::Other {
        return Err(Error::validation(
            "Attempted conditional constraint is not an indexable operation",
        ));
    }
    if test.values().any(|value| value.view().kind != key.kind) {
        return Err(Error::invalid("Condition parameter type does not match schema type"));
    }
    Ok(test)
}

/// The value of a condition that has to be an equality.
fn equal_value(test: &KeyTest) -> Result<&Value, Error> {
    match test {
        KeyTest::Compare(Comparator::Equal, value) => Ok(value),
        _ => Err(Error::validation("Query key condition not supported")),
    }
}

fn check_not_empty(tests: &KeyConditions) -> Result<(), Error> {
    let is_empty =
        |test: &KeyTest| matches!(test, KeyTest::Compare(_, value) if value.encoded_len() == 0);
    match tests.iter().find(|(_, test)| is_empty(test)) {
        Some((name, _)) => Err(Error::validation(format!(
            "One or more parameter values are not valid. The AttributeValue for a key attribute cannot contain an empty string value. Key: {name}"
        ))),
        None => Ok(()),
    }
}
