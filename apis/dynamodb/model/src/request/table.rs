//! CreateTable and UpdateTable.

use std::collections::BTreeSet;

use super::fields::Fields;
use super::nominal::{self, NominalUnits};
use super::schema::{
    Definitions, ELEMENTS_MAX, Elements, GLOBAL_ELEMENTS_MAX, check_distinct, definitions,
    elements, key_of, key_schema,
};
use super::settings::tags;
use crate::error::{Error, ErrorKind};
use crate::tables::change::{GLOBAL_INDEXES_MAX, INCLUDED_ATTRIBUTES_MAX};
use crate::tables::command::{Body, TableUpdate};
use crate::tables::definition::{Billing, Definition, Projected, SecondaryIndex};
use crate::tables::key::KeySchema;
use crate::tables::settings::Throughput;
use crate::tables::stream::View;
use crate::tape::Json;

const LOCAL_INDEXES_MAX: usize = 5;
const UNITS_MAX: u64 = 1_000_000_000_000;
/// Parameters of UpdateTable that are accepted but have no effect, on a table or on an index.
const WITHOUT_EFFECT: [&str; 3] = ["SSESpecification", "OnDemandThroughput", "WarmThroughput"];

fn throughput(fields: &mut Fields<'_>) -> Result<Option<Throughput>, Error> {
    let Some(json) = fields.get("ProvisionedThroughput") else { return Ok(None) };
    let mut inner = fields.inner("ProvisionedThroughput", json)?;
    let mut units = |name: &str| {
        inner.required(name);
        Ok::<_, Error>(inner.number(name, 1)?.unwrap_or(0))
    };
    let write = units("WriteCapacityUnits")?;
    let read = units("ReadCapacityUnits")?;
    fields.absorb(inner);
    Ok(Some(Throughput { read, write }))
}

fn check_units(throughput: Option<Throughput>) -> Result<(), Error> {
    let Some(Throughput { read, write }) = throughput else { return Ok(()) };
    for (name, units) in [("ReadCapacityUnits", read), ("WriteCapacityUnits", write)] {
        if units > UNITS_MAX {
            let message = format!("Given value {units} for {name} is out of bounds");
            return Err(Error::validation(message));
        }
    }
    Ok(())
}

/// A secondary index in a request.
struct IndexFields {
    name: String,
    elements: Elements,
    /// `ProjectionType` and `NonKeyAttributes`.
    projection: (Option<String>, Option<Vec<String>>),
    throughput: Option<Throughput>,
    units: NominalUnits,
}

impl IndexFields {
    fn units(&self) -> (&str, NominalUnits) {
        (&self.name, self.units)
    }

    fn local(fields: &mut Fields<'_>) -> Result<IndexFields, Error> {
        IndexFields::parse(fields, ELEMENTS_MAX)
    }

    fn global(fields: &mut Fields<'_>) -> Result<IndexFields, Error> {
        IndexFields::parse(fields, GLOBAL_ELEMENTS_MAX)
    }

    fn parse(fields: &mut Fields<'_>, elements_max: usize) -> Result<IndexFields, Error> {
        let name = fields.required("IndexName").and_then(|name| name.as_str()).map(str::to_owned);
        if let Some(name) = &name {
            fields.check_name("IndexName", name, 3);
        }
        let elements = elements(fields, elements_max)?;
        let mut projection = (None, None);
        if let Some(json) = fields.required("Projection") {
            let mut inner = fields.inner("Projection", json)?;
            let kind = inner.choice("ProjectionType", "ALL, INCLUDE, KEYS_ONLY")?;
            let names = inner.texts("NonKeyAttributes")?;
            if names.as_ref().is_some_and(Vec::is_empty) {
                let constraint = "have length greater than or equal to 1";
                inner.note("NonKeyAttributes", Some("[]"), constraint);
            }
            for name in names.iter().flatten() {
                inner.check_len("NonKeyAttributes", name, 1);
            }
            projection = (kind.map(str::to_owned), names);
            fields.absorb(inner);
        }
        let throughput = throughput(fields)?;
        let units = NominalUnits::parse(fields)?;
        Ok(IndexFields { name: name.unwrap_or_default(), elements, projection, throughput, units })
    }

    fn finish(self, definitions: &Definitions, is_local: bool) -> Result<SecondaryIndex, Error> {
        let keys = key_of(&self.elements, definitions, !is_local)?;
        let (kind, names) = self.projection;
        let kind = kind.unwrap_or_else(|| "null".to_owned());
        let projected = match (kind.as_str(), names) {
            ("ALL", None) => Projected::All,
            ("KEYS_ONLY", None) => Projected::KeysOnly,
            ("INCLUDE", Some(names)) => {
                let mut distinct = BTreeSet::new();
                if let Some(name) = names.iter().find(|name| !distinct.insert(*name)) {
                    return Err(Error::invalid(format_args!(
                        "Duplicate element in NonKeyAttributes: {name}"
                    )));
                }
                Projected::Include(names)
            }
            ("INCLUDE", None) => {
                return Err(Error::invalid(
                    "ProjectionType is INCLUDE, but NonKeyAttributes is not specified",
                ));
            }
            ("null", _) => return Err(Error::invalid("Unknown ProjectionType: null")),
            (kind, _) => {
                return Err(Error::invalid(format_args!(
                    "ProjectionType is {kind}, but NonKeyAttributes is specified"
                )));
            }
        };
        // A local index has no throughput of its own, and AWS ignores the parameter.
        let throughput = self.throughput.filter(|_| !is_local);
        check_units(throughput)?;
        Ok(SecondaryIndex { name: self.name, is_local, keys, projected, throughput })
    }
}

/// Reads `StreamSpecification`: whether there is a stream, and its view.
fn stream(fields: &mut Fields<'_>) -> Result<Option<(bool, Option<View>)>, Error> {
    const VIEWS: &str = "NEW_IMAGE, NEW_AND_OLD_IMAGES, OLD_IMAGE, KEYS_ONLY";
    let Some(json) = fields.get("StreamSpecification") else { return Ok(None) };
    let mut inner = fields.inner("StreamSpecification", json)?;
    inner.required("StreamEnabled");
    let is_enabled = inner.flag("StreamEnabled")?.unwrap_or(false);
    let view = inner.choice("StreamViewType", VIEWS)?.and_then(View::from_name);
    fields.absorb(inner);
    Ok(Some((is_enabled, view)))
}

/// Refuses parameters for unsupported features. If they were ignored, clients would rely on replicas, indexes or
/// protection that do not exist.
fn check_supported(fields: &Fields<'_>) -> Result<(), Error> {
    for (parameter, feature) in [
        ("ReplicaUpdates", "Global tables"),
        ("GlobalTableSourceArn", "Global tables"),
        ("VectorIndexes", "Vector indexes"),
        ("VectorIndexUpdates", "Vector indexes"),
        ("ResourcePolicy", "Resource policies"),
    ] {
        let is_given = match fields.get(parameter) {
            Some(Json::Array(list)) => !list.is_empty(),
            given => given.is_some(),
        };
        if is_given {
            return Err(Error::validation(format!("{feature} are not supported")));
        }
    }
    Ok(())
}

/// Reads the billing parameters. Returns whether `BillingMode` is on-demand, and the throughput. `None` stands for a
/// missing field.
fn billing(fields: &mut Fields<'_>) -> Result<(Option<bool>, Option<Throughput>), Error> {
    let mode = fields.choice("BillingMode", "PROVISIONED, PAY_PER_REQUEST")?;
    Ok((mode.map(|mode| mode == "PAY_PER_REQUEST"), throughput(fields)?))
}

fn check_billing(is_on_demand: bool, throughput: Option<Throughput>) -> Result<(), Error> {
    match throughput {
        Some(_) if is_on_demand => Err(Error::invalid(
            "Neither ReadCapacityUnits nor WriteCapacityUnits can be specified when BillingMode is PAY_PER_REQUEST",
        )),
        None if !is_on_demand => Err(Error::invalid(
            "ReadCapacityUnits and WriteCapacityUnits must both be specified when BillingMode is PROVISIONED",
        )),
        throughput => check_units(throughput),
    }
}

/// Parses CreateTable. `unix_ms` is the creation time.
pub(crate) fn create(mut fields: Fields<'_>, unix_ms: u64) -> Result<Body, Error> {
    if fields.get("TableName").is_none() {
        return Err(Error::validation(
            "The parameter 'TableName' is required but was not present in the request",
        ));
    }
    let (is_on_demand, throughput) = billing(&mut fields)?;
    fields.required("AttributeDefinitions");
    let definitions = definitions(&mut fields)?;
    let name = fields.table(3)?;
    let elements = elements(&mut fields, ELEMENTS_MAX)?;
    let locals = fields.structures("LocalSecondaryIndexes", IndexFields::local)?;
    let globals = fields.structures("GlobalSecondaryIndexes", IndexFields::global)?;
    let settings = nominal::parse(&mut fields, globals.iter().flatten().map(IndexFields::units))?;
    let class = fields.choice("TableClass", "STANDARD, STANDARD_INFREQUENT_ACCESS")?;
    let stream = stream(&mut fields)?;
    fields.check()?;
    let stream = match stream {
        Some((true, None)) => {
            return Err(Error::invalid(
                "Table is being created with a stream enabled, UpdateViewType is required",
            ));
        }
        Some((false, Some(_))) => {
            return Err(Error::invalid(
                "Table is being created with a stream disabled, UpdateViewType should not be specified",
            ));
        }
        other => other.and_then(|(_, view)| view),
    };
    let is_on_demand = is_on_demand.unwrap_or(false);
    check_billing(is_on_demand, throughput)?;
    check_supported(&fields)?;
    check_distinct(&definitions)?;
    let keys = key_schema(&elements, &definitions)?;
    let indexes = indexes(locals, globals, &keys, &definitions, is_on_demand)?;
    check_all_used(&definitions, &keys, &indexes)?;
    let definition = Definition {
        name,
        keys,
        throughput,
        created_ms: unix_ms,
        is_protected: fields.flag("DeletionProtectionEnabled")?.unwrap_or(false),
        class: class.map(str::to_owned),
        tags: tags(&mut fields)?.unwrap_or_default(),
        settings,
    };
    Ok(Body::CreateTable { definition, indexes, stream })
}

/// Refuses definitions of attributes that are not part of any key.
fn check_all_used(
    definitions: &Definitions,
    keys: &KeySchema,
    indexes: &[SecondaryIndex],
) -> Result<(), Error> {
    let is_used = |name: &&str| keys.has(name) || indexes.iter().any(|index| index.keys.has(name));
    let defined: Vec<&str> = definitions.iter().map(|(name, _)| name.as_str()).collect();
    let used: Vec<&str> = defined.iter().copied().filter(is_used).collect();
    if used.len() == defined.len() {
        return Ok(());
    }
    if indexes.is_empty() {
        return Err(Error::invalid(
            "Number of attributes in KeySchema does not exactly match number of attributes defined in AttributeDefinitions",
        ));
    }
    Err(Error::invalid(format_args!(
        "Some AttributeDefinitions are not used. AttributeDefinitions: [{}], keys used: [{}]",
        defined.join(", "),
        used.join(", ")
    )))
}

fn indexes(
    locals: Option<Vec<IndexFields>>,
    globals: Option<Vec<IndexFields>>,
    keys: &KeySchema,
    definitions: &Definitions,
    is_on_demand: bool,
) -> Result<Vec<SecondaryIndex>, Error> {
    for (list, name) in [(&locals, "Local"), (&globals, "Global")] {
        if list.as_ref().is_some_and(Vec::is_empty) {
            return Err(Error::invalid(format_args!("List of {name}SecondaryIndexes is empty")));
        }
    }
    let locals = locals.unwrap_or_default();
    let globals = globals.unwrap_or_default();
    if !locals.is_empty() && keys.range.is_none() {
        return Err(Error::invalid(
            "Table KeySchema does not have a range key, which is required when specifying a LocalSecondaryIndex",
        ));
    }
    let counts = (locals.len(), globals.len());
    let mut indexes: Vec<SecondaryIndex> = Vec::new();
    // Read at most one index beyond the limit, which is enough to refuse the request. Each index is compared with all
    // earlier indexes, so an unbounded list would take quadratic time.
    let locals = locals.into_iter().take(LOCAL_INDEXES_MAX + 1).map(|it| (it, true));
    let globals = globals.into_iter().take(GLOBAL_INDEXES_MAX + 1).map(|it| (it, false));
    for (fields, is_local) in locals.chain(globals) {
        let index = fields.finish(definitions, is_local)?;
        let name = &index.name;
        if is_local {
            check_local(keys, &index)?;
        } else if is_on_demand && index.throughput.is_some() {
            return Err(Error::invalid(format_args!(
                "ProvisionedThroughput should not be specified for index: {name} when BillingMode is PAY_PER_REQUEST"
            )));
        } else if !is_on_demand && index.throughput.is_none() {
            return Err(Error::invalid(format_args!(
                "ProvisionedThroughput is not specified for index: {name}"
            )));
        }
        if indexes.iter().any(|other| other.name == *name) {
            return Err(Error::invalid(format_args!("Duplicate index name: {name}")));
        }
        indexes.push(index);
    }
    let included = indexes.iter().map(|index| index.projected.included().len());
    Err(Error::invalid(if counts.0 > LOCAL_INDEXES_MAX {
        "Number of LocalSecondaryIndexes exceeds per-table limit of 5"
    } else if counts.1 > GLOBAL_INDEXES_MAX {
        "GlobalSecondaryIndex count exceeds the per-table limit of 20"
    } else if included.sum::<usize>() > INCLUDED_ATTRIBUTES_MAX {
        "Number of NonKeyAttributes exceeds the per-table limit of 100"
    } else {
        return Ok(indexes);
    }))
}

fn check_local(keys: &KeySchema, index: &SecondaryIndex) -> Result<(), Error> {
    let name = &index.name;
    if index.keys.range.is_none() {
        return Err(Error::invalid(format_args!(
            "Index KeySchema does not have a range key for index: {name}"
        )));
    }
    if index.keys.hash != keys.hash {
        return Err(Error::invalid(format_args!(
            "Index KeySchema does not have the same leading hash key as table KeySchema for index: {name}. index hash key: {}, table hash key: {}",
            index.keys.hash.name, keys.hash.name
        )));
    }
    Ok(())
}

/// Parses UpdateTable. Also returns the names of the global indexes that the request mentions only with ignored
/// parameters. These indexes are not changed, but they must exist.
pub(crate) fn update(mut fields: Fields<'_>) -> Result<(Body, Vec<String>), Error> {
    let table = fields.table(1)?;
    let (is_on_demand, throughput) = billing(&mut fields)?;
    let definitions = definitions(&mut fields)?;
    let indexes = fields.structures("GlobalSecondaryIndexUpdates", IndexUpdate::parse)?;
    let settings =
        nominal::parse(&mut fields, indexes.iter().flatten().filter_map(IndexUpdate::units))?;
    let class = fields.choice("TableClass", "STANDARD, STANDARD_INFREQUENT_ACCESS")?;
    let stream = stream(&mut fields)?;
    fields.check()?;
    check_supported(&fields)?;
    let stream = match stream {
        Some((true, None)) => {
            return Err(Error::invalid(
                "If stream is being enabled then UpdateViewType is required",
            ));
        }
        Some((false, Some(_))) => {
            return Err(Error::invalid(
                "If stream is being disabled, then UpdateViewType must not be specified",
            ));
        }
        other => other.map(|(_, view)| view),
    };
    if is_on_demand.is_some() || throughput.is_some() {
        check_billing(is_on_demand.unwrap_or(false), throughput)?;
    }
    let mut update = TableUpdate {
        billing: match (is_on_demand, throughput) {
            (None, throughput) => throughput.map(Billing::Throughput),
            (Some(_), Some(throughput)) => Some(Billing::Provisioned(throughput)),
            (Some(_), None) => Some(Billing::OnDemand),
        },
        class: class.map(str::to_owned),
        is_protected: fields.flag("DeletionProtectionEnabled")?,
        stream,
        settings,
        ..TableUpdate::default()
    };
    check_distinct(&definitions)?;
    let indexes = indexes.unwrap_or_default();
    let has_indexes = !indexes.is_empty();
    let unchanged = add_index_updates(&mut update, indexes, &definitions)?;
    let is_given = |name: &&str| fields.get(name).is_some();
    if update == TableUpdate::default() && !has_indexes && !WITHOUT_EFFECT.iter().any(is_given) {
        return Err(Error::validation(
            "At least one of ProvisionedThroughput, BillingMode, UpdateStreamEnabled, GlobalSecondaryIndexUpdates or SSESpecification or ReplicaUpdates is required",
        ));
    }
    Ok((Body::UpdateTable { table, update }, unchanged))
}

/// A member of `GlobalSecondaryIndexUpdates`. Exactly one of its actions has to be given.
struct IndexUpdate {
    create: Option<IndexFields>,
    /// The name of the index.
    delete: Option<String>,
    /// The name of the index to update, and its new throughput. The throughput is `None` if the request gives only
    /// parameters that have no effect.
    update: Option<(String, Option<Throughput>)>,
    /// The warm and on-demand throughput for the index in `update`.
    updated_units: NominalUnits,
}

impl IndexUpdate {
    fn parse(fields: &mut Fields<'_>) -> Result<IndexUpdate, Error> {
        let create = fields.structure("Create", IndexFields::global)?;
        let delete = fields.structure("Delete", index_name)?;
        let mut updated_units = NominalUnits::default();
        let update = fields.structure("Update", |fields| {
            updated_units = NominalUnits::parse(fields)?;
            let name = index_name(fields)?;
            if !WITHOUT_EFFECT.iter().any(|name| fields.get(name).is_some()) {
                fields.required("ProvisionedThroughput");
            }
            Ok((name, throughput(fields)?))
        })?;
        Ok(IndexUpdate { create, delete, update, updated_units })
    }

    /// The index that is created or updated, and the throughputs that are specified for it.
    fn units(&self) -> Option<(&str, NominalUnits)> {
        let updated = self.update.as_ref().map(|(name, _)| (name.as_str(), self.updated_units));
        self.create.as_ref().map(IndexFields::units).or(updated)
    }

    /// The names of the indexes that the actions change.
    fn names(&self) -> impl Iterator<Item = &String> {
        let created = self.create.as_ref().map(|index| &index.name);
        created.into_iter().chain(&self.delete).chain(self.update.as_ref().map(|(name, _)| name))
    }
}

fn index_name(fields: &mut Fields<'_>) -> Result<String, Error> {
    fields.required("IndexName");
    Ok(fields.text("IndexName")?.unwrap_or_default().to_owned())
}

/// Adds the changes of indexes to `update`. Returns the names of the indexes that are named but stay as they are.
fn add_index_updates(
    update: &mut TableUpdate,
    indexes: Vec<IndexUpdate>,
    definitions: &Definitions,
) -> Result<Vec<String>, Error> {
    let mut names = BTreeSet::new();
    if let Some(name) = indexes.iter().flat_map(IndexUpdate::names).find(|it| !names.insert(*it)) {
        return Err(Error::invalid(format_args!(
            "Only one global secondary index update per index is allowed simultaneously. Index: {name}"
        )));
    }
    let mut added = Vec::new();
    let mut removed = Vec::new();
    let mut unchanged = Vec::new();
    for index in indexes {
        match (index.create, index.delete, index.update) {
            (Some(index), None, None) => added.push(index),
            (None, Some(name), None) => removed.push(name),
            (None, None, Some((name, throughput))) => {
                check_units(throughput)?;
                match throughput {
                    Some(throughput) => update.index_throughputs.push((name, throughput)),
                    None => unchanged.push(name),
                }
            }
            (None, None, None) => {
                return Err(Error::invalid(
                    "One of GlobalSecondaryIndexUpdate.Update, GlobalSecondaryIndexUpdate.Create, GlobalSecondaryIndexUpdate.Delete must not be null",
                ));
            }
            _ => {
                return Err(Error::invalid(
                    "Only one global secondary index action is allowed per GlobalSecondaryIndexUpdate object",
                ));
            }
        }
    }
    if added.len() + removed.len() > 1 {
        return Err(Error::new(
            ErrorKind::LimitExceeded,
            "Subscriber limit exceeded: Only 1 online index can be created or deleted simultaneously per table",
        ));
    }
    update.added = added.pop().map(|index| index.finish(definitions, false)).transpose()?;
    update.removed = removed.pop();
    Ok(unchanged)
}
