//! The parameters of a request: their types and constraints.
//!
//! Constraint violations are collected and reported together, as AWS does. A wrong JSON type is refused immediately,
//! and the violations collected so far are not reported.

use crate::error::Error;
use crate::tape::{Elements, Json, Members};
use crate::value::read;

/// The maximum number of violations in a response.
const FAULTS_MAX: usize = 10;
const NAME_PATTERN: &str = "[a-zA-Z0-9_.-]+";

/// The parameters of a request, or the members of a structure in it.
pub(crate) struct Fields<'a> {
    object: Members<'a>,
    /// The path of the structure in the request, such as `keySchema.1.member.`.
    place: String,
    /// The violated constraints, up to `FAULTS_MAX`.
    faults: Vec<String>,
}

impl<'a> Fields<'a> {
    pub(crate) fn new(json: Json<'a>) -> Result<Fields<'a>, Error> {
        Ok(Fields { object: read::object(json)?, place: String::new(), faults: Vec::new() })
    }

    /// The members of a nested structure. The caller has to merge the violations found in them back into `self` with
    /// [`Fields::absorb`].
    pub(crate) fn inner(&self, name: &str, json: Json<'a>) -> Result<Fields<'a>, Error> {
        let place = format!("{}{}.", self.place, first_lower(name));
        Ok(Fields { object: read::object(json)?, place, faults: Vec::new() })
    }

    pub(crate) fn absorb(&mut self, inner: Fields<'_>) {
        let room = FAULTS_MAX - self.faults.len();
        self.faults.extend(inner.faults.into_iter().take(room));
    }

    /// Reads the structure `name` with `read`.
    pub(crate) fn structure<T>(
        &mut self,
        name: &str,
        read: impl FnOnce(&mut Fields<'a>) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        let Some(json) = self.get(name) else { return Ok(None) };
        let mut inner = self.inner(name, json)?;
        let structure = read(&mut inner)?;
        self.absorb(inner);
        Ok(Some(structure))
    }

    /// Reads a list of structures, each with `read_member`.
    pub(crate) fn structures<T>(
        &mut self,
        name: &str,
        mut read_member: impl FnMut(&mut Fields<'a>) -> Result<T, Error>,
    ) -> Result<Option<Vec<T>>, Error> {
        let Some(list) = self.list(name)? else { return Ok(None) };
        let mut members = Vec::new();
        for (at, json) in list.iter().enumerate() {
            if self.faults.len() == FAULTS_MAX {
                // Skip the rest: the request is refused in any case.
                break;
            }
            let mut inner = self.inner(&format!("{name}.{}.member", at + 1), json)?;
            members.push(read_member(&mut inner)?);
            self.absorb(inner);
        }
        Ok(Some(members))
    }

    /// Records that a value violates a constraint.
    pub(crate) fn note(&mut self, name: &str, value: Option<&str>, constraint: &str) {
        if self.faults.len() == FAULTS_MAX {
            return;
        }
        let value = value.map_or("null".to_owned(), |value| format!("'{value}'"));
        let place = format!("{}{}", self.place, first_lower(name));
        self.faults.push(format!(
            "Value {value} at '{place}' failed to satisfy constraint: Member must {constraint}"
        ));
    }

    /// Refuses the request if a constraint was violated.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let count = self.faults.len();
        if count == 0 {
            return Ok(());
        }
        let errors = if count == 1 { "error" } else { "errors" };
        let faults = self.faults.join("; ");
        Err(Error::validation(format!("{count} validation {errors} detected: {faults}")))
    }

    pub(crate) fn get(&self, name: &str) -> Option<Json<'a>> {
        self.object.get(name).filter(|json| !json.is_null())
    }

    /// A required parameter.
    pub(crate) fn required(&mut self, name: &str) -> Option<Json<'a>> {
        let found = self.get(name);
        if found.is_none() {
            self.note(name, None, "not be null");
        }
        found
    }

    pub(crate) fn text(&self, name: &str) -> Result<Option<&'a str>, Error> {
        self.get(name).map(read::text).transpose()
    }

    pub(crate) fn flag(&self, name: &str) -> Result<Option<bool>, Error> {
        self.get(name).map(read::flag).transpose()
    }

    pub(crate) fn list(&self, name: &str) -> Result<Option<Elements<'a>>, Error> {
        self.get(name).map(read::list).transpose()
    }

    /// A required list with 1 to `len_max` elements.
    pub(crate) fn required_list(
        &mut self,
        name: &str,
        len_max: usize,
    ) -> Result<Elements<'a>, Error> {
        let Some(json) = self.required(name) else { return Ok(Elements::default()) };
        let list = read::list(json)?;
        if list.is_empty() {
            self.note(name, Some("[]"), "have length greater than or equal to 1");
        } else if list.len() > len_max {
            self.note(
                name,
                Some(&json.shown()),
                &format!("have length less than or equal to {len_max}"),
            );
        }
        Ok(list)
    }

    pub(crate) fn texts(&self, name: &str) -> Result<Option<Vec<String>>, Error> {
        let Some(list) = self.list(name)? else { return Ok(None) };
        list.iter()
            .map(|json| read::text(json).map(str::to_owned))
            .collect::<Result<_, _>>()
            .map(Some)
    }

    /// A whole number of at least `min`. Fractions are truncated.
    pub(crate) fn number(&mut self, name: &str, min: i64) -> Result<Option<u64>, Error> {
        let Some(json) = self.get(name) else { return Ok(None) };
        let Json::Number(number) = json else { return Err(read::not_convertible(json, "Long")) };
        let whole = number.split('.').next().unwrap_or_default();
        let number: i64 = whole.parse().map_err(|_| read::not_convertible(json, "Long"))?;
        if number < min {
            let constraint = format!("have value greater than or equal to {min}");
            self.note(name, Some(&number.to_string()), &constraint);
        }
        Ok(u64::try_from(number).ok())
    }

    /// A whole number from `min` to `max`.
    pub(crate) fn number_in(
        &mut self,
        name: &str,
        min: i64,
        max: u64,
    ) -> Result<Option<u64>, Error> {
        let number = self.number(name, min)?;
        if let Some(number) = number.filter(|number| *number > max) {
            let constraint = format!("have value less than or equal to {max}");
            self.note(name, Some(&number.to_string()), &constraint);
        }
        Ok(number)
    }

    /// One of `choices`, which are separated by `, ` as in AWS's error messages.
    pub(crate) fn choice(&mut self, name: &str, choices: &str) -> Result<Option<&'a str>, Error> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        if !choices.split(", ").any(|choice| choice == text) {
            self.note(name, Some(text), &format!("satisfy enum value set: [{choices}]"));
        }
        Ok(Some(text))
    }

    /// Checks the length of `text`, which is the value of the parameter `name`.
    pub(crate) fn check_len(&mut self, name: &str, text: &str, len_min: usize) {
        const LEN_MAX: usize = 255;
        let len = text.encode_utf16().count();
        if len < len_min {
            let constraint = format!("have length greater than or equal to {len_min}");
            self.note(name, Some(text), &constraint);
        } else if len > LEN_MAX {
            let constraint = format!("have length less than or equal to {LEN_MAX}");
            self.note(name, Some(text), &constraint);
        }
    }

    /// Checks the length of `text` and its characters.
    pub(crate) fn check_name(&mut self, name: &str, text: &str, len_min: usize) {
        self.check_len(name, text, len_min);
        let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
        if !text.chars().all(is_part) {
            let constraint = format!("satisfy regular expression pattern: {NAME_PATTERN}");
            self.note(name, Some(text), &constraint);
        }
    }

    /// The name of a table, which may be given as an ARN.
    pub(crate) fn table(&mut self, len_min: usize) -> Result<String, Error> {
        Ok(self.table_name(len_min)?.name().to_owned())
    }

    /// Reads the table name of an operation on items. The result keeps the name or ARN as the client sent it, because
    /// the response repeats it.
    pub(crate) fn table_name(&mut self, len_min: usize) -> Result<TableName, Error> {
        let given = self.required("TableName").map(read::text).transpose()?;
        let table = TableName::new(given.unwrap_or_default());
        if given.is_some() {
            self.check_name("TableName", table.name(), len_min);
        }
        Ok(table)
    }

    /// Whether the response reports consumed capacity.
    pub(crate) fn report(&mut self) -> Result<Report, Error> {
        Ok(match self.choice("ReturnConsumedCapacity", "INDEXES, TOTAL, NONE")? {
            Some("INDEXES") => Report::Indexes,
            Some("TOTAL") => Report::Total,
            _ => Report::Nothing,
        })
    }

    /// Whether the response has `ItemCollectionMetrics`.
    pub(crate) fn reports_collection(&mut self) -> Result<bool, Error> {
        Ok(self.choice("ReturnItemCollectionMetrics", "SIZE, NONE")? == Some("SIZE"))
    }

    /// Refuses a request that mixes legacy parameters with expressions, or that has placeholders but no expression.
    pub(crate) fn check_mixture(&self, expressions: &[&str], legacy: &[&str]) -> Result<(), Error> {
        let given = |names: &[&str]| {
            let given: Vec<&str> =
                names.iter().copied().filter(|name| self.get(name).is_some()).collect();
            given.join(", ")
        };
        let new = given(expressions);
        let old = given(legacy);
        if !new.is_empty() && !old.is_empty() {
            return Err(Error::validation(format!(
                "Can not use both expression and non-expression parameters in the same request: Non-expression parameters: {{{old}}} Expression parameters: {{{new}}}"
            )));
        }
        if new.is_empty() && self.get("ExpressionAttributeNames").is_some() {
            return Err(Error::validation(
                "ExpressionAttributeNames can only be specified when using expressions",
            ));
        }
        let with_values: Vec<&str> =
            expressions.iter().copied().filter(|name| *name != "ProjectionExpression").collect();
        if self.get("ExpressionAttributeValues").is_some() && given(&with_values).is_empty() {
            let verb = if with_values.len() > 1 { "are" } else { "is" };
            let names = with_values.join(" and ");
            return Err(Error::validation(format!(
                "ExpressionAttributeValues can only be specified when using expressions: {names} {verb} null"
            )));
        }
        Ok(())
    }
}

/// The level of detail at which a response reports consumed capacity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Report {
    Nothing,
    Total,
    /// For the table and each index.
    Indexes,
}

/// A table as a request names it: by its name or by an ARN.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TableName(String);

impl TableName {
    pub(crate) fn new(given: &str) -> TableName {
        TableName(given.to_owned())
    }

    pub(crate) fn name(&self) -> &str {
        table_of_arn(&self.0)
    }

    /// The name or ARN that the client used, which the response repeats.
    pub(crate) fn given(&self) -> &str {
        &self.0
    }
}

/// Returns the entry of `table` in `list`. If the table has no entry yet, appends one, so that `list` keeps the tables
/// in the order of the request.
pub(crate) fn entry_of<'a, 'b, T>(
    list: &'b mut Vec<(&'a TableName, T)>,
    table: &'a TableName,
    new: impl FnOnce() -> T,
) -> &'b mut T {
    let at = list.iter().position(|(other, _)| *other == table).unwrap_or_else(|| {
        list.push((table, new()));
        list.len() - 1
    });
    &mut list[at].1
}

/// Extracts the table name from an ARN such as `arn:aws:dynamodb:us-east-1:000000000000:table/name/index/name`. A plain
/// name is returned unchanged.
pub(crate) fn table_of_arn(name: &str) -> &str {
    let resource = name.strip_prefix("arn:").and_then(|arn| arn.splitn(5, ':').nth(4));
    match resource.and_then(|resource| resource.strip_prefix("table/")) {
        Some(table) => table.split('/').next().unwrap_or_default(),
        None => name,
    }
}

fn first_lower(name: &str) -> String {
    let mut chars = name.chars();
    let first = chars.next().map(|c| c.to_ascii_lowercase());
    first.into_iter().chain(chars).collect()
}
