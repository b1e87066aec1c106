"""The coordination requests of well-known programs, as in their sources, sent through boto3 to alternating members."""
import itertools
import os
import time
import uuid

import boto3
from botocore.exceptions import ClientError

clients = itertools.cycle([boto3.client("dynamodb", endpoint_url=url) for url in os.environ["DYNAMODB_URLS"].split()])


def call(operation, **parameters):
    """Sends a request to the next member."""
    return getattr(next(clients), operation)(**parameters)


def refused(operation, name="ConditionalCheckFailedException", **parameters):
    try:
        call(operation, **parameters)
    except ClientError as error:
        assert error.response["Error"]["Code"] == name, error
        return error.response
    raise AssertionError(f"{operation} was not refused")


def create(table, *keys):
    """Creates a table and waits for it as programs do. The first poll has to find it: the next one comes 20 s later."""
    call(
        "create_table",
        TableName=table,
        AttributeDefinitions=[{"AttributeName": key, "AttributeType": kind} for key, kind in keys],
        KeySchema=[{"AttributeName": key, "KeyType": role} for (key, _), role in zip(keys, ("HASH", "RANGE"))],
        ProvisionedThroughput={"ReadCapacityUnits": 5, "WriteCapacityUnits": 5},
    )
    began = time.monotonic()
    next(clients).get_waiter("table_exists").wait(TableName=table)
    assert time.monotonic() - began < 15, "the table was not there at once"


def terraform_backend():
    create("terraform", ("LockID", "S"))
    lock = {"LockID": {"S": "bucket/state"}, "Info": {"S": "{}"}}
    put = dict(TableName="terraform", Item=lock, ConditionExpression="attribute_not_exists(LockID)")
    call("put_item", **put)
    refused("put_item", **put)
    key = dict(TableName="terraform", Key={"LockID": lock["LockID"]})
    found = call("get_item", ProjectionExpression="LockID, Info", ConsistentRead=True, **key)
    assert found["Item"] == lock
    call("delete_item", **key)
    call("put_item", **put)


def lock_client():
    """The requests of Amazon's lock client for Java, dynamolock and python-dynamodb-lock."""
    create("locks", ("key", "S"), ("sort", "S"))
    key = {"key": {"S": "job"}, "sort": {"S": "-"}}
    names = {"#pk": "key", "#sk": "sort"}
    version = str(uuid.uuid4())
    item = key | {"ownerName": {"S": "a"}, "leaseDuration": {"S": "20000"}, "recordVersionNumber": {"S": version}}
    absent = "NOT(attribute_exists(#pk) AND attribute_exists(#sk))"
    acquire = dict(TableName="locks", Item=item, ConditionExpression=absent, ExpressionAttributeNames=names)
    call("put_item", **acquire)
    refused("put_item", **acquire)
    beat = dict(
        TableName="locks",
        Key=key,
        UpdateExpression="SET #ld = :ld, #rvn = :newRvn REMOVE #d",
        ConditionExpression="attribute_exists(#pk) AND attribute_exists(#sk) AND #rvn = :rvn AND #on = :on",
        ExpressionAttributeNames=names
        | {"#ld": "leaseDuration", "#rvn": "recordVersionNumber", "#on": "ownerName", "#d": "data"},
        ExpressionAttributeValues={
            ":ld": {"S": "20000"}, ":rvn": {"S": version}, ":newRvn": {"S": "next"}, ":on": {"S": "a"},
        },
    )
    call("update_item", **beat)
    refused("update_item", **beat)
    call(
        "update_item",
        TableName="locks",
        Key=key,
        UpdateExpression="SET #ir = :ir",
        ConditionExpression="attribute_exists(#pk) AND #rvn = :rvn",
        ExpressionAttributeNames={"#pk": "key", "#rvn": "recordVersionNumber", "#ir": "isReleased"},
        ExpressionAttributeValues={":ir": {"S": "1"}, ":rvn": {"S": "next"}},
    )
    released = "attribute_not_exists(#pk) OR (attribute_exists(#pk) AND isReleased = :released)"
    acquire |= dict(
        ConditionExpression=released,
        ExpressionAttributeNames={"#pk": "key"},
        ExpressionAttributeValues={":released": {"S": "1"}},
    )
    call("put_item", **acquire)
    refused("put_item", **acquire)


def kinesis_leases():
    """The Kinesis Client Library uses the legacy parameters from before 2014, such as `Expected`."""
    create("leases", ("leaseKey", "S"))
    lease = {"leaseKey": {"S": "shard-1"}, "leaseCounter": {"N": "0"}, "checkpoint": {"S": "TRIM_HORIZON"}}
    put = dict(TableName="leases", Item=lease, Expected={"leaseKey": {"Exists": False}})
    call("put_item", **put)
    refused("put_item", **put)
    take = dict(
        TableName="leases",
        Key={"leaseKey": lease["leaseKey"]},
        Expected={"leaseCounter": {"Value": {"N": "0"}}, "leaseOwner": {"Exists": False}},
        AttributeUpdates={
            "leaseOwner": {"Value": {"S": "worker"}, "Action": "PUT"},
            "leaseCounter": {"Value": {"N": "1"}, "Action": "ADD"},
        },
        ReturnValues="ALL_NEW",
        ReturnValuesOnConditionCheckFailure="ALL_OLD",
    )
    assert call("update_item", **take)["Attributes"]["leaseCounter"] == {"N": "1"}
    assert refused("update_item", **take)["Item"]["leaseOwner"] == {"S": "worker"}
    call(
        "update_table",
        TableName="leases",
        AttributeDefinitions=[{"AttributeName": "leaseOwner", "AttributeType": "S"}],
        GlobalSecondaryIndexUpdates=[{"Create": {
            "IndexName": "owners",
            "KeySchema": [{"AttributeName": "leaseOwner", "KeyType": "HASH"}],
            "Projection": {"ProjectionType": "ALL"},
            "ProvisionedThroughput": {"ReadCapacityUnits": 5, "WriteCapacityUnits": 5},
        }}],
    )
    owned = call(
        "query",
        TableName="leases",
        IndexName="owners",
        KeyConditionExpression="leaseOwner = :owner",
        ExpressionAttributeValues={":owner": {"S": "worker"}},
    )
    assert owned["Count"] == 1
    segments = [call("scan", TableName="leases", Segment=segment, TotalSegments=4) for segment in range(4)]
    assert sum(segment["Count"] for segment in segments) == 1


def spring_locks():
    create("spring", ("lockKey", "S"))
    call("update_time_to_live", TableName="spring",
         TimeToLiveSpecification={"Enabled": True, "AttributeName": "expireAt"})
    now = int(time.time())
    for owner, at, is_free in (("a", now, True), ("b", now, False), ("b", now + 61, True)):
        put = dict(
            TableName="spring",
            Item={"lockKey": {"S": "k"}, "lockOwner": {"S": owner}, "expireAt": {"N": str(at + 60)}},
            ConditionExpression="attribute_not_exists(lockKey) OR expireAt < :ttl"
            " OR (attribute_exists(lockKey) AND lockOwner = :owner)",
            ExpressionAttributeValues={":ttl": {"N": str(at)}, ":owner": {"S": owner}},
        )
        (call if is_free else refused)("put_item", **put)


def delta_and_iceberg():
    create("delta", ("tablePath", "S"), ("fileName", "S"))
    for number in range(3):
        put = dict(
            TableName="delta",
            Item={"tablePath": {"S": "t"}, "fileName": {"S": f"{number:020}.json"}, "complete": {"S": "true"}},
            Expected={"fileName": {"Exists": False}},
        )
        call("put_item", **put)
        refused("put_item", **put)
    newest = call(
        "query",
        TableName="delta",
        ConsistentRead=True,
        ScanIndexForward=False,
        Limit=1,
        KeyConditions={"tablePath": {"ComparisonOperator": "EQ", "AttributeValueList": [{"S": "t"}]}},
    )
    assert newest["Items"][0]["fileName"]["S"] == f"{2:020}.json"


def vault():
    create("vault", ("Path", "S"), ("Key", "S"))
    items = [{"PutRequest": {"Item": {"Path": {"S": "p"}, "Key": {"S": str(n)}, "Value": {"B": b"v"}}}} for n in range(25)]
    assert call("batch_write_item", RequestItems={"vault": items})["UnprocessedItems"] == {}
    now = time.time_ns()
    lock = dict(
        TableName="vault",
        Key={"Path": {"S": "lock"}, "Key": {"S": "core"}},
        UpdateExpression="SET #value = :value, #identity = :identity, #expires = :expires",
        ConditionExpression="attribute_not_exists(#path) or attribute_not_exists(#key)"
        " or #identity = :identity or #expires <= :now",
        ExpressionAttributeNames={
            "#path": "Path", "#key": "Key", "#identity": "Identity", "#expires": "Expires", "#value": "Value",
        },
        ExpressionAttributeValues={
            ":identity": {"B": b"one"}, ":value": {"B": b"v"}, ":now": {"N": str(now)},
            ":expires": {"N": str(now + 15 * 10**9)},
        },
    )
    call("update_item", **lock)
    call("update_item", **lock)
    lock["ExpressionAttributeValues"] |= {":identity": {"B": b"two"}}
    refused("update_item", **lock)


def sessions_and_caches():
    """The session handler of the AWS SDK for PHP, and Laravel's cache."""
    create("sessions", ("id", "S"))
    lock = dict(
        TableName="sessions",
        Key={"id": {"S": "s"}},
        Expected={"lock": {"Exists": False}},
        AttributeUpdates={"lock": {"Value": {"N": "1"}}},
        ReturnValues="ALL_NEW",
    )
    call("update_item", **lock)
    refused("update_item", **lock)
    expired = {"expires": {"AttributeValueList": [{"N": "5"}], "ComparisonOperator": "LT"},
               "lock": {"ComparisonOperator": "NULL"}}
    assert call("scan", TableName="sessions", ScanFilter=expired)["Count"] == 0
    count = dict(
        TableName="sessions",
        Key={"id": {"S": "s"}},
        ConditionExpression="attribute_exists(#key)",
        UpdateExpression="SET #value = #value + :amount",
        ExpressionAttributeNames={"#key": "id", "#value": "lock"},
        ExpressionAttributeValues={":amount": {"N": "5"}},
        ReturnValues="UPDATED_NEW",
    )
    assert call("update_item", **count)["Attributes"] == {"lock": {"N": "6"}}


def celery_results():
    refused("describe_table", "ResourceNotFoundException", TableName="celery")
    create("celery", ("id", "S"))
    status = call("describe_time_to_live", TableName="celery")["TimeToLiveDescription"]["TimeToLiveStatus"]
    assert status == "DISABLED"
    chord = dict(
        TableName="celery",
        Key={"id": {"S": "chord"}},
        UpdateExpression="set chord_count = chord_count + :num",
        ExpressionAttributeValues={":num": {"N": "1"}},
        ReturnValues="UPDATED_NEW",
    )
    refused("update_item", "ValidationException", **chord)
    call("put_item", TableName="celery", Item={"id": {"S": "chord"}, "chord_count": {"N": "0"}})
    assert call("update_item", **chord)["Attributes"]["chord_count"] == {"N": "1"}


def terraform_resource():
    """The requests that Terraform's AWS provider sends for each table."""
    arn = call("describe_table", TableName="terraform")["Table"]["TableArn"]
    call("tag_resource", ResourceArn=arn, Tags=[{"Key": "team", "Value": "a"}])
    assert call("list_tags_of_resource", ResourceArn=arn)["Tags"] == [{"Key": "team", "Value": "a"}]
    backups = call("describe_continuous_backups", TableName="terraform")["ContinuousBackupsDescription"]
    assert backups["ContinuousBackupsStatus"] == "DISABLED"
    call("delete_table", TableName="terraform")
    next(clients).get_waiter("table_not_exists").wait(TableName="terraform")


PATTERNS = [
    terraform_backend, lock_client, kinesis_leases, spring_locks, delta_and_iceberg, vault, sessions_and_caches,
    celery_results, terraform_resource,
]
for pattern in PATTERNS:
    pattern()
    print(f"interop dynamodb: {pattern.__name__} passed")
