//! Tests the settings of tables that are only stored and reported.

use serde_json::{Value as Json, json};

use super::{Cluster, table};
use crate::ErrorKind;

fn describe(cluster: &mut Cluster) -> Json {
    cluster.check();
    cluster.call("DescribeTable", json!({"TableName": "table"})).unwrap()["Table"].clone()
}

fn create() -> Json {
    let mut create = table("table", "pk S");
    create["SSESpecification"] = json!({"Enabled": true});
    create["OnDemandThroughput"] = json!({"MaxReadRequestUnits": 5, "MaxWriteRequestUnits": 6});
    create["GlobalSecondaryIndexes"] = json!([{"IndexName": "index", "KeySchema": create["KeySchema"],
        "Projection": {"ProjectionType": "ALL"}, "OnDemandThroughput": {"MaxReadRequestUnits": 7}}]);
    create
}

#[test]
fn encryption_and_on_demand_limits_are_reported_as_specified() {
    let mut cluster = Cluster::new();
    cluster.call("CreateTable", create()).unwrap();
    let table = describe(&mut cluster);
    let key = "arn:aws:kms:us-east-1:000000000000:alias/aws/dynamodb";
    assert_eq!(
        table["SSEDescription"],
        json!({"Status": "ENABLED", "SSEType": "KMS", "KMSMasterKeyArn": key})
    );
    assert_eq!(table["OnDemandThroughput"], create()["OnDemandThroughput"]);
    assert_eq!(
        table["GlobalSecondaryIndexes"][0]["OnDemandThroughput"],
        json!({"MaxReadRequestUnits": 7})
    );

    let mut update = |parameter: &str, value: Json| {
        cluster.call("UpdateTable", json!({"TableName": "table", parameter: value})).unwrap();
        describe(&mut cluster)
    };
    let key = "arn:aws:kms:eu-west-1:1:key/k";
    update("SSESpecification", json!({"Enabled": true, "KMSMasterKeyId": key}));
    let table = update("OnDemandThroughput", json!({"MaxReadRequestUnits": -1}));
    assert_eq!(table["SSEDescription"]["KMSMasterKeyArn"], key);
    assert_eq!(table["OnDemandThroughput"], json!({"MaxWriteRequestUnits": 6}));
    assert_eq!(update("SSESpecification", json!({"Enabled": false}))["SSEDescription"], Json::Null);
}

#[test]
fn point_in_time_recovery_is_reported() {
    let request = |table: &str, is_enabled: bool, days: Json| {
        json!({"TableName": table, "PointInTimeRecoverySpecification":
            {"PointInTimeRecoveryEnabled": is_enabled, "RecoveryPeriodInDays": days}})
    };
    let operation = "UpdateContinuousBackups";
    let mut cluster = Cluster { envelope: None, ..Cluster::new() };
    // Release 0.3.0 accepts and ignores the other settings.
    cluster.call("CreateTable", create()).unwrap();
    assert_eq!(describe(&mut cluster)["SSEDescription"], Json::Null);

    cluster.envelope = Some(super::UNLIMITED);
    for (is_enabled, days, reported) in
        [(true, Json::Null, json!(35)), (true, json!(7), json!(7)), (false, Json::Null, Json::Null)]
    {
        let updated = cluster.call(operation, request("table", is_enabled, days)).unwrap();
        let recovery = &updated["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"];
        assert_eq!(recovery["PointInTimeRecoveryStatus"] == "ENABLED", is_enabled);
        assert_eq!(recovery["RecoveryPeriodInDays"], reported);
        assert_eq!(
            cluster.call("DescribeContinuousBackups", json!({"TableName": "table"})),
            Ok(updated)
        );
        cluster.check();
    }
    cluster.refuse_invalid(
        operation,
        request("table", true, json!(36)),
        "less than or equal to 35",
    );
    assert_eq!(
        cluster.refuse(operation, request("other", true, Json::Null)).0,
        ErrorKind::TableNotFound
    );
}
