"""Follows a stream as consumers do, through boto3's client for streams and different members."""
import itertools
import os
import time

import boto3

urls = os.environ["DYNAMODB_URLS"].split()
tables = itertools.cycle([boto3.client("dynamodb", endpoint_url=url) for url in urls])
streams = itertools.cycle([boto3.client("dynamodbstreams", endpoint_url=url) for url in urls])

created = next(tables).create_table(
    TableName="followed",
    BillingMode="PAY_PER_REQUEST",
    AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
    KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
    StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"},
)
arn = created["TableDescription"]["LatestStreamArn"]
assert [stream["StreamArn"] for stream in next(streams).list_streams(TableName="followed")["Streams"]] == [arn]
description = next(streams).describe_stream(StreamArn=arn)["StreamDescription"]
assert description["StreamStatus"] == "ENABLED"
(shard,) = description["Shards"]


def iterator(kind, **where):
    shard_id = shard["ShardId"]
    found = next(streams).get_shard_iterator(StreamArn=arn, ShardId=shard_id, ShardIteratorType=kind, **where)
    return found["ShardIterator"]


def follow(at, count):
    """Reads until there are `count` records. A member may be a few milliseconds behind."""
    records, deadline = [], time.monotonic() + 30
    while len(records) < count:
        assert time.monotonic() < deadline, records
        page = next(streams).get_records(ShardIterator=at, Limit=7)
        records += page["Records"]
        at = page["NextShardIterator"]
    return records


oldest = iterator("TRIM_HORIZON")
for number in range(20):
    next(tables).put_item(TableName="followed", Item={"id": {"S": "a"}, "number": {"N": str(number)}})
next(tables).update_time_to_live(
    TableName="followed", TimeToLiveSpecification={"Enabled": True, "AttributeName": "ttl"}
)
next(tables).put_item(TableName="followed", Item={"id": {"S": "b"}, "ttl": {"N": str(int(time.time()) - 5)}})
records = follow(oldest, 22)
images = [record["dynamodb"].get("NewImage", {}).get("number", {}).get("N") for record in records[:20]]
assert images == [str(number) for number in range(20)], images
assert [record["eventName"] for record in records[-2:]] == ["INSERT", "REMOVE"]
assert records[-1]["userIdentity"] == {"Type": "Service", "PrincipalId": "dynamodb.amazonaws.com"}
number = records[9]["dynamodb"]["SequenceNumber"]
assert follow(iterator("AFTER_SEQUENCE_NUMBER", SequenceNumber=number), 12) == records[10:]
next(tables).update_table(TableName="followed", StreamSpecification={"StreamEnabled": False})
end = next(streams).get_records(ShardIterator=iterator("AT_SEQUENCE_NUMBER", SequenceNumber=number))
while end["Records"][-1] != records[-1]:
    end = next(streams).get_records(ShardIterator=end["NextShardIterator"])
print("interop dynamodb: streams passed")
