"""The features of the DynamoDB API. Amazon's service cannot run here, so they have no peer."""

from collections.abc import Callable
from itertools import batched
from typing import Any

from ..protocols import DynamoDb
from .trial import REQUESTS, Interface, Site, Trial, expect, value, wait_until
from .wire import Http

TABLE = "data"
# The API's limits for one request.
BATCH_WRITES_MAX, BATCH_READS_MAX, TRANSACTION_ITEMS_MAX = 25, 100, 100
PARTITION = {"S": "partition"}
IN_PARTITION = {"KeyConditionExpression": "pk = :pk", "ExpressionAttributeValues": {":pk": PARTITION}}

type Json = dict[str, Any]


def _key(number: int) -> Json:
    return {"pk": PARTITION, "sk": {"S": f"{number:08}"}}


def item(number: int) -> Json:
    """An item. All items are in one partition, in the order of their numbers."""
    return {**_key(number), "place": {"N": str(number)}, "text": {"S": value(number).decode()}}


def _items(size: int) -> list[Json]:
    return list(map(item, range(size)))


def _schema(sort_key: str) -> list[Json]:
    return [{"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": sort_key, "KeyType": "RANGE"}]


def _attributes(**types: str) -> list[Json]:
    return [{"AttributeName": name, "AttributeType": kind} for name, kind in types.items()]


class Tables(Http):
    """A connection to the DynamoDB API of a site, for unsigned requests."""

    def __init__(self, site: Site) -> None:
        super().__init__(f"127.0.0.1:{site.ports[DynamoDb.NAME]}")

    def run(self, operation: str, service: str = "DynamoDB", /, **request: object) -> Json:
        """Calls an operation."""
        headers = {"Content-Type": "application/x-amz-json-1.0", "X-Amz-Target": f"{service}_20120810.{operation}"}
        return self.call("/", request, headers)

    def create(self, table: str, **settings: object) -> Json:
        """Creates a table, and returns its description."""
        return self.run("CreateTable", TableName=table, BillingMode="PAY_PER_REQUEST", KeySchema=_schema("sk"),
                        AttributeDefinitions=_attributes(pk="S", sk="S"), **settings)["TableDescription"]

    def write(self, table: str, items: list[Json]) -> None:
        """Puts items in batches."""
        for batch in batched(items, BATCH_WRITES_MAX):
            response = self.run("BatchWriteItem", RequestItems={table: [{"PutRequest": {"Item": it}} for it in batch]})
            expect(response["UnprocessedItems"], {})

    def read(self, operation: str, table: str, **request: object) -> list[Json]:
        """The items of all pages of a Query or a Scan."""
        items = []
        while True:
            page = self.run(operation, TableName=table, **request)
            items += page["Items"]
            if "LastEvaluatedKey" not in page:
                return items
            request["ExclusiveStartKey"] = page["LastEvaluatedKey"]


def fill(site: Site) -> None:
    """Creates TABLE with N items."""
    with Tables(site) as tables:
        tables.create(TABLE)
        tables.write(TABLE, _items(site.size))


DYNAMODB = Interface("DynamoDB", fill, (DynamoDb.NAME,))


def _add_read(label: str, operation: str, request: Json, wanted: Callable[[int], list[Json]]) -> None:
    @DYNAMODB.feature(label)
    def run(trial: Trial) -> None:
        with Tables(trial.site) as tables, trial.timed():
            found = tables.read(operation, TABLE, **request)
        expect(found, wanted(trial.size))


@DYNAMODB.feature(f"{REQUESTS} GetItems among N items")
def _get(trial: Trial) -> None:
    with Tables(trial.site) as tables, trial.timed():
        found = [tables.run("GetItem", TableName=TABLE, Key=_key(number), ConsistentRead=True) for number in trial.sample()]
    expect(found, [{"Item": item(number)} for number in trial.sample()])


@DYNAMODB.feature("BatchGetItem of N items")
def _get_all(trial: Trial) -> None:
    with Tables(trial.site) as tables, trial.timed():
        pages = [tables.run("BatchGetItem", RequestItems={TABLE: {"Keys": list(map(_key, numbers))}})
                 for numbers in batched(range(trial.size), BATCH_READS_MAX)]
    found = [it for page in pages for it in page["Responses"][TABLE]]
    expect(sorted(found, key=lambda it: it["sk"]["S"]), _items(trial.size))


_add_read("Query of N items", "Query", IN_PARTITION, _items)
_add_read("Query of N items in pages of 100", "Query", {**IN_PARTITION, "Limit": 100}, _items)
_add_read("Scan of N items", "Scan", {}, _items)
_add_read("Scan for one of N items", "Scan",
          {"FilterExpression": "place = :place", "ExpressionAttributeValues": {":place": {"N": "0"}}}, lambda _: [item(0)])


@DYNAMODB.feature(f"{REQUESTS} conditional UpdateItems among N items")
def _update(trial: Trial) -> None:
    with Tables(trial.site) as tables, trial.timed():
        found = [tables.run("UpdateItem", TableName=TABLE, Key=_key(number), UpdateExpression="SET trial = :name",
                            ConditionExpression="attribute_exists(place)", ReturnValues="UPDATED_NEW",
                            ExpressionAttributeValues={":name": {"S": trial.name}}) for number in trial.sample()]
    expect(found, [{"Attributes": {"trial": {"S": trial.name}}}] * REQUESTS)


@DYNAMODB.feature("PutItem and GetItem of 16 N bytes")
def _large_item(trial: Trial) -> None:
    large = {**_key(0), "text": {"S": trial.large_value().decode()}}
    with Tables(trial.site) as tables:
        tables.create(trial.name)
        with trial.timed():
            tables.run("PutItem", TableName=trial.name, Item=large)
            found = tables.run("GetItem", TableName=trial.name, Key=_key(0))
    expect(found, {"Item": large})


@DYNAMODB.feature("BatchWriteItem of N items")
def _write(trial: Trial) -> None:
    items = _items(trial.size)
    with Tables(trial.site) as tables:
        tables.create(trial.name)
        with trial.timed():
            tables.write(trial.name, items)
        expect(tables.read("Scan", trial.name), items)


@DYNAMODB.feature("TransactWriteItems of N items")
def _transact(trial: Trial) -> None:
    items = _items(trial.size)
    puts = [{"Put": {"TableName": trial.name, "Item": it, "ConditionExpression": "attribute_not_exists(pk)"}} for it in items]
    with Tables(trial.site) as tables:
        tables.create(trial.name)
        with trial.timed():
            for batch in batched(puts, TRANSACTION_ITEMS_MAX):
                tables.run("TransactWriteItems", TransactItems=batch)
        expect(tables.read("Scan", trial.name), items)


@DYNAMODB.feature("new index of N items")
def _index(trial: Trial) -> None:
    index = {"IndexName": "places", "KeySchema": _schema("place"), "Projection": {"ProjectionType": "ALL"}}
    with Tables(trial.site) as tables:
        def is_active() -> bool:
            [found] = tables.run("DescribeTable", TableName=trial.name)["Table"]["GlobalSecondaryIndexes"]
            return found["IndexStatus"] == "ACTIVE"

        tables.create(trial.name)
        tables.write(trial.name, _items(trial.size))
        with trial.timed():
            tables.run("UpdateTable", TableName=trial.name, AttributeDefinitions=_attributes(pk="S", place="N"),
                       GlobalSecondaryIndexUpdates=[{"Create": index}])
            wait_until(is_active)
        expect(tables.read("Query", trial.name, IndexName="places", **IN_PARTITION), _items(trial.size))


@DYNAMODB.feature("GetRecords of N changes")
def _stream(trial: Trial) -> None:
    with Tables(trial.site) as tables:
        settings = {"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"}
        stream = tables.create(trial.name, StreamSpecification=settings)["LatestStreamArn"]
        tables.write(trial.name, _items(trial.size))
        records = []
        with trial.timed():
            for shard in tables.run("DescribeStream", "DynamoDBStreams", StreamArn=stream)["StreamDescription"]["Shards"]:
                cursor = tables.run("GetShardIterator", "DynamoDBStreams", StreamArn=stream, ShardId=shard["ShardId"],
                                    ShardIteratorType="TRIM_HORIZON")["ShardIterator"]
                while (page := tables.run("GetRecords", "DynamoDBStreams", ShardIterator=cursor))["Records"]:
                    records += page["Records"]
                    cursor = page["NextShardIterator"]
    expect([record["dynamodb"]["NewImage"] for record in records], _items(trial.size))
