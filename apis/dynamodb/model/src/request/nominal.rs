//! Reads and reports the settings that have no effect: warm and on-demand throughput, encryption, and point-in-time
//! recovery. The last two promise safety, so they count only if the operator provides them by other means.

use super::fields::Fields;
use crate::error::{Error, ErrorKind};
use crate::json::Object;
use crate::tables::command::{Body, TableUpdate};
use crate::tables::settings::{Settings, Throughput, UNLIMITED, WHOLE_TABLE};
use crate::tape::Json;

/// The warm throughput of a new on-demand table at AWS.
const WARM_DEFAULT: Throughput = Throughput { read: 12_000, write: 4000 };
/// The key that AWS uses if `SSESpecification` names none.
const KMS_KEY_DEFAULT: &str = "alias/aws/dynamodb";
/// The maximum length of a key id, the same as in KMS.
const KMS_KEY_LEN_MAX: usize = 2048;
/// The longest period of point-in-time recovery, which is also the default.
const RECOVERY_DAYS_MAX: u64 = 35;

/// The throughputs that a request specifies for a table or for one global index.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct NominalUnits {
    warm: Option<Throughput>,
    on_demand: Option<Throughput>,
}

impl NominalUnits {
    pub(super) fn parse(fields: &mut Fields<'_>) -> Result<NominalUnits, Error> {
        let warm = fields.structure("WarmThroughput", |fields| {
            let read = fields.number("ReadUnitsPerSecond", 0)?.unwrap_or(0);
            let write = fields.number("WriteUnitsPerSecond", 0)?.unwrap_or(0);
            Ok(Throughput { read, write })
        })?;
        let on_demand = fields.structure("OnDemandThroughput", |fields| {
            let mut units = |name| match fields.get(name) {
                Some(Json::Number("-1")) => Ok(UNLIMITED),
                _ => fields.number(name, 0).map(|units| units.unwrap_or(0)),
            };
            Ok(Throughput {
                read: units("MaxReadRequestUnits")?,
                write: units("MaxWriteRequestUnits")?,
            })
        })?;
        Ok(NominalUnits { warm, on_demand })
    }
}

/// Reads the settings of CreateTable or UpdateTable. `indexes` holds the throughputs of the global indexes by name.
pub(super) fn parse<'a>(
    fields: &mut Fields<'_>,
    indexes: impl Iterator<Item = (&'a str, NominalUnits)>,
) -> Result<Settings, Error> {
    let kms_key = fields.structure("SSESpecification", kms_key)?;
    let mut settings = Settings { kms_key, ..Settings::default() };
    for (name, units) in indexes.chain([(WHOLE_TABLE, NominalUnits::parse(fields)?)]) {
        settings.warm.extend(units.warm.map(|units| (name.to_owned(), units)));
        settings.on_demand.extend(units.on_demand.map(|units| (name.to_owned(), units)));
    }
    Ok(settings)
}

/// Reads the members of `SSESpecification`. Returns an empty key if encryption is disabled.
fn kms_key(fields: &mut Fields<'_>) -> Result<String, Error> {
    fields.choice("SSEType", "AES256, KMS")?;
    let key = fields.text("KMSMasterKeyId")?.filter(|key| !key.is_empty());
    if key.is_some_and(|key| key.len() > KMS_KEY_LEN_MAX) {
        return Err(Error::invalid("KMSMasterKeyId is longer than 2048 characters"));
    }
    let is_enabled = fields.flag("Enabled")?.unwrap_or(key.is_some());
    Ok(if is_enabled { key.unwrap_or(KMS_KEY_DEFAULT) } else { "" }.to_owned())
}

/// Parses UpdateContinuousBackups.
pub(super) fn update_backups(mut fields: Fields<'_>) -> Result<Body, Error> {
    let table = fields.table(1)?;
    fields.required("PointInTimeRecoverySpecification");
    let recovery_days = fields.structure("PointInTimeRecoverySpecification", |fields| {
        fields.required("PointInTimeRecoveryEnabled");
        let days = fields.number_in("RecoveryPeriodInDays", 1, RECOVERY_DAYS_MAX)?;
        let is_enabled = fields.flag("PointInTimeRecoveryEnabled")? == Some(true);
        Ok(if is_enabled { days.unwrap_or(RECOVERY_DAYS_MAX) } else { 0 })
    })?;
    fields.check()?;
    let settings = Settings { recovery_days, ..Settings::default() };
    Ok(Body::UpdateTable { table, update: TableUpdate { settings, ..TableUpdate::default() } })
}

/// Refuses a command that enables encryption or point-in-time recovery.
pub(super) fn refuse_protection(body: &Body) -> Result<(), Error> {
    let (feature, remedy) = match body.settings() {
        Some(settings) if settings.enabled_kms_key().is_some() => {
            ("Encryption", "Encrypt the members' disks")
        }
        Some(settings) if settings.enabled_recovery_days().is_some() => {
            ("Point-in-time recovery", "Run a continuous backup of the cluster")
        }
        _ => return Ok(()),
    };
    Err(Error::validation(format!(
        "{feature} is not available for single tables. {remedy}. Once there are both encrypted disks and a continuous \
         backup, start all members with --quorate-dynamodb-encrypted-and-backed-up to accept this setting"
    )))
}

/// The error of the operations on backups for an unknown table.
pub(super) fn table_not_found(table: &str) -> Error {
    Error::new(ErrorKind::TableNotFound, format!("Table not found: {table}"))
}

/// Appends `ContinuousBackupsDescription`. It has no restorable times, because no table can be restored alone.
pub(super) fn put_backups(body: &mut Object<'_>, days: Option<u64>) {
    let status = if days.is_some() { "ENABLED" } else { "DISABLED" };
    let mut backups = body.object("ContinuousBackupsDescription");
    backups.text("ContinuousBackupsStatus", status);
    let mut recovery = backups.object("PointInTimeRecoveryDescription");
    recovery.text("PointInTimeRecoveryStatus", status);
    if let Some(days) = days {
        recovery.plain("RecoveryPeriodInDays", days);
    }
    recovery.end();
    backups.end();
}

/// Appends `SSEDescription`, if a client has enabled encryption.
pub(super) fn put_encryption(table: &mut Object<'_>, settings: &Settings, region: &str) {
    let Some(key) = settings.enabled_kms_key() else { return };
    let arn = if key.starts_with("arn:") {
        key.to_owned()
    } else {
        let resource = if key.starts_with("alias/") { "" } else { "key/" };
        format!("arn:aws:kms:{region}:000000000000:{resource}{key}")
    };
    let mut description = table.object("SSEDescription");
    description.text("Status", "ENABLED");
    description.text("SSEType", "KMS");
    description.text("KMSMasterKeyArn", &arn);
    description.end();
}

/// Appends the warm and on-demand throughput of the global index `name`, or of [`WHOLE_TABLE`].
pub(super) fn put_units(object: &mut Object<'_>, settings: &Settings, name: &str) {
    let warm = settings.warm.get(name).map_or(WARM_DEFAULT, |warm| warm.or(WARM_DEFAULT));
    let mut inner = object.object("WarmThroughput");
    inner.plain("ReadUnitsPerSecond", warm.read);
    inner.plain("WriteUnitsPerSecond", warm.write);
    // After creating a table or an index, Terraform waits for this status.
    inner.text("Status", "ACTIVE");
    inner.end();

    let Some(units) = settings.on_demand.get(name) else { return };
    let mut limits =
        vec![("MaxReadRequestUnits", units.read), ("MaxWriteRequestUnits", units.write)];
    limits.retain(|(_, units)| (1..UNLIMITED).contains(units));
    if !limits.is_empty() {
        let mut inner = object.object("OnDemandThroughput");
        limits.into_iter().for_each(|(member, units)| inner.plain(member, units));
        inner.end();
    }
}
