"""Increments a counter from several threads while a member dies. boto3 retries requests; no retry may count twice.

Creates the file that its argument names once it is counting.
"""
import os
import sys
import threading
import time
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

URLS = os.environ["DYNAMODB_URLS"].split()
SECONDS = 6


def client(url):
    config = Config(retries={"mode": "standard", "total_max_attempts": 10}, connect_timeout=2)
    return boto3.client("dynamodb", endpoint_url=url, config=config)


client(URLS[0]).create_table(
    TableName="count",
    BillingMode="PAY_PER_REQUEST",
    AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
    KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
)
counted, doubtful = [], []
end = time.monotonic() + SECONDS


def count(url):
    own = client(url)
    while time.monotonic() < end:
        try:
            answer = own.update_item(
                TableName="count",
                Key={"id": {"S": "n"}},
                UpdateExpression="SET n = if_not_exists(n, :zero) + :one",
                ExpressionAttributeValues={":zero": {"N": "0"}, ":one": {"N": "1"}},
                ReturnValues="UPDATED_NEW",
            )
            counted.append(int(answer["Attributes"]["n"]["N"]))
            if len(counted) >= len(threads):
                Path(sys.argv[1]).touch()
        except (BotoCoreError, ClientError) as error:
            # All attempts have failed, because this client knows only the member that has died.
            doubtful.append(error)
            return


threads = [threading.Thread(target=count, args=(url,)) for url in URLS * 3]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()

for url in URLS:
    try:
        item = client(url).get_item(TableName="count", Key={"id": {"S": "n"}}, ConsistentRead=True)["Item"]
        break
    except BotoCoreError:
        pass
value = int(item["n"]["N"])
assert len(set(counted)) == len(counted), "a number was returned twice"
assert len(counted) <= value <= len(counted) + len(doubtful), (len(counted), value, len(doubtful))
print(f"interop dynamodb: {len(counted)} increments, {len(doubtful)} in doubt, counter at {value}")
