//! Small operations on tables: ListTables, TTL, tags, and the settings that Terraform reads.

use std::collections::{BTreeMap, BTreeSet};

use super::describe::{arn, put_table};
use super::fields::{Fields, table_of_arn};
use super::nominal::{put_backups, table_not_found};
use super::reply::Reply;
use crate::error::{Error, ErrorKind};
use crate::json::{Object, put_string};
use crate::tables::Tables;
use crate::tables::change::{TAGS_MAX, too_many_tags};
use crate::tables::command::Body;
use crate::tables::outcome::Summary;
use crate::value::write::put_array;

/// A request for information about one table or all tables.
#[derive(Debug)]
pub(crate) enum Question {
    ListTables {
        after: String,
        limit: usize,
    },
    DescribeTable {
        table: String,
        region: String,
        is_encrypted: bool,
    },
    DescribeTimeToLive {
        table: String,
    },
    DescribeContinuousBackups {
        table: String,
        is_backed_up: bool,
    },
    ListTags {
        arn: String,
    },
    DescribeLimits,
    /// Returns a host, to which clients then send their further requests.
    DescribeEndpoints {
        host: String,
    },
}

impl Question {
    pub(crate) fn list_tables(mut fields: Fields<'_>) -> Result<Question, Error> {
        const LIMIT_MAX: u64 = 100;
        let after = fields.text("ExclusiveStartTableName")?;
        if let Some(after) = after {
            fields.check_name("ExclusiveStartTableName", after, 3);
        }
        let limit = fields.number_in("Limit", 1, LIMIT_MAX)?.unwrap_or(LIMIT_MAX);
        fields.check()?;
        let after = after.unwrap_or_default().to_owned();
        Ok(Question::ListTables { after, limit: limit as usize })
    }

    /// The table that the question is about.
    pub(crate) fn table(&self) -> Option<&str> {
        match self {
            Question::DescribeTable { table, .. }
            | Question::DescribeTimeToLive { table }
            | Question::DescribeContinuousBackups { table, .. } => Some(table),
            Question::ListTags { arn } => Some(table_of_arn(arn)),
            Question::ListTables { .. }
            | Question::DescribeLimits
            | Question::DescribeEndpoints { .. } => None,
        }
    }

    pub(crate) fn answer(&self, tables: &Tables) -> Result<Vec<u8>, Error> {
        let find = |name: &String| tables.table(name).ok_or_else(|| Error::no_table_named(name));
        let mut out = Vec::new();
        let mut body = Object::new(&mut out);
        match self {
            Question::ListTables { after, limit } => {
                let names: Vec<&str> = tables.names_after(after).take(limit + 1).collect();
                let shown = &names[..names.len().min(*limit)];
                put_array(body.member("TableNames"), shown.iter(), |out, it| put_string(out, it));
                if let Some(last) = shown.last().filter(|_| names.len() > *limit) {
                    body.text("LastEvaluatedTableName", last);
                }
            }
            Question::DescribeTable { table, region, is_encrypted } => {
                let summary = Summary::new(find(table)?);
                put_table(body.member("Table"), &summary, region, "ACTIVE", *is_encrypted);
            }
            Question::DescribeTimeToLive { table } => {
                let expiry = find(table)?.expiry().map(|(_, attribute)| attribute);
                let mut inner = body.object("TimeToLiveDescription");
                let status = if expiry.is_some() { "ENABLED" } else { "DISABLED" };
                inner.text("TimeToLiveStatus", status);
                expiry.into_iter().for_each(|attribute| inner.text("AttributeName", attribute));
                inner.end();
            }
            Question::DescribeContinuousBackups { table, is_backed_up } => {
                let found = tables.table(table).ok_or_else(|| table_not_found(table))?;
                let days = found.definition.settings.enabled_recovery_days();
                put_backups(&mut body, days.filter(|_| *is_backed_up));
            }
            Question::ListTags { arn } => put_tags(&mut body, arn, tables)?,
            Question::DescribeLimits => {
                // Report AWS's defaults. Quorate does not limit throughput.
                for (scope, units) in [("Account", 80_000), ("Table", 40_000)] {
                    body.plain(&format!("{scope}MaxReadCapacityUnits"), units);
                    body.plain(&format!("{scope}MaxWriteCapacityUnits"), units);
                }
            }
            Question::DescribeEndpoints { host } => {
                put_array(body.member("Endpoints"), std::iter::once(host), |out, host| {
                    let mut endpoint = Object::new(out);
                    endpoint.text("Address", host);
                    endpoint.plain("CachePeriodInMinutes", 1440);
                    endpoint.end();
                });
            }
        }
        body.end();
        Ok(out)
    }
}

fn put_tags(body: &mut Object<'_>, arn: &str, tables: &Tables) -> Result<(), Error> {
    let Some(table) = tables.table(table_of_arn(arn)) else {
        let message = format!(
            "User: arn:aws:iam::000000000000:root is not authorized to perform: dynamodb:ListTagsOfResource on resource: {arn}"
        );
        return Err(Error::new(ErrorKind::AccessDenied, message));
    };
    put_array(body.member("Tags"), table.definition.tags.iter(), |out, (key, value)| {
        let mut tag = Object::new(out);
        tag.text("Key", key);
        tag.text("Value", value);
        tag.end();
    });
    Ok(())
}

/// Reads `ResourceArn`, which must be the ARN of a table.
pub(crate) fn resource(fields: &mut Fields<'_>) -> Result<String, Error> {
    let given = fields.text("ResourceArn")?.unwrap_or_default();
    let region = given.split(':').nth(3).unwrap_or_default();
    let table = table_of_arn(given);
    let mut parts = given.splitn(6, ':').skip(5);
    if region.is_empty() || parts.next() != Some(&format!("table/{table}")) || table.len() < 3 {
        return Err(Error::validation(format!(
            "Invalid TableArn: Invalid ResourceArn provided as input {given}"
        )));
    }
    Ok(arn(region, table))
}

/// Reads `Tags`.
pub(crate) fn tags(fields: &mut Fields<'_>) -> Result<Option<BTreeMap<String, String>>, Error> {
    let tags = fields.structures("Tags", |fields| {
        fields.required("Key");
        fields.required("Value");
        let text = |name| Ok::<_, Error>(fields.text(name)?.unwrap_or_default().to_owned());
        Ok((text("Key")?, text("Value")?))
    })?;
    fields.check()?;
    let Some(tags) = tags else { return Ok(None) };
    let mut keys = BTreeSet::new();
    if let Some((key, _)) = tags.iter().find(|(key, _)| !keys.insert(key)) {
        return Err(Error::validation(format!(
            "Duplicate Tag Keys provided as input: Duplicate Tag Key found {key}"
        )));
    }
    if tags.len() > TAGS_MAX {
        return Err(too_many_tags());
    }
    for (key, value) in &tags {
        if !(1..=128).contains(&key.chars().count()) {
            return Err(Error::invalid("Tag key must be between 1 and 128 characters"));
        }
        if value.chars().count() > 256 {
            return Err(Error::invalid("Tag value must be between 0 and 256 characters"));
        }
    }
    Ok(Some(tags.into_iter().collect()))
}

/// TagResource and UntagResource.
pub(crate) fn tag(mut fields: Fields<'_>, adds: bool) -> Result<Body, Error> {
    let table = table_of_arn(&resource(&mut fields)?).to_owned();
    let name = if adds { "Tags" } else { "TagKeys" };
    fields.required(name);
    let added = if adds { tags(&mut fields)?.unwrap_or_default() } else { Default::default() };
    let removed = if adds { Vec::new() } else { fields.texts("TagKeys")?.unwrap_or_default() };
    fields.check()?;
    if added.is_empty() && removed.is_empty() {
        let what = if adds { "Tag" } else { "Tag Key" };
        let message = format!("Atleast one {what} needs to be provided as Input.");
        return Err(Error::validation(message));
    }
    Ok(Body::Tag { table, added, removed })
}

/// UpdateTimeToLive.
pub(crate) fn time_to_live(mut fields: Fields<'_>) -> Result<(Body, Reply), Error> {
    let table = fields.table(1)?;
    let mut attribute = String::new();
    let mut is_enabled = false;
    if let Some(json) = fields.required("TimeToLiveSpecification") {
        let mut inner = fields.inner("TimeToLiveSpecification", json)?;
        inner.required("Enabled");
        is_enabled = inner.flag("Enabled")?.unwrap_or(false);
        if inner.required("AttributeName").is_some() {
            attribute = inner.text("AttributeName")?.unwrap_or_default().to_owned();
            inner.check_len("AttributeName", &attribute, 1);
        }
        fields.absorb(inner);
    }
    fields.check()?;
    let reply = Reply::Expiry { attribute: attribute.clone(), is_enabled };
    Ok((Body::SetExpiry { table, attribute, is_enabled }, reply))
}
