// The AWS SDK for JavaScript: tables, waiters, documents, transactions and pages.
const assert = require('node:assert')
const { DynamoDB, waitUntilTableExists, waitUntilTableNotExists } = require('@aws-sdk/client-dynamodb')
const { DynamoDBDocument, paginateScan } = require('@aws-sdk/lib-dynamodb')

async function main() {
  const client = new DynamoDB({ endpoint: process.env.DYNAMODB_URL })
  const documents = DynamoDBDocument.from(client)
  const TableName = 'javascript'
  await client.createTable({
    TableName,
    BillingMode: 'PAY_PER_REQUEST',
    AttributeDefinitions: [{ AttributeName: 'id', AttributeType: 'S' }],
    KeySchema: [{ AttributeName: 'id', KeyType: 'HASH' }],
  })
  const began = Date.now()
  await waitUntilTableExists({ client, maxWaitTime: 60 }, { TableName })
  assert(Date.now() - began < 10_000, 'the first poll finds the table')

  await documents.put({ TableName, Item: { id: 'a', tags: new Set(['x', 'y']), nested: { list: [1, 'two', null] } } })
  const { Item } = await documents.get({ TableName, Key: { id: 'a' }, ConsistentRead: true })
  assert.deepStrictEqual(Item, { id: 'a', tags: new Set(['x', 'y']), nested: { list: [1, 'two', null] } })

  const again = { TableName, Item: { id: 'a' }, ConditionExpression: 'attribute_not_exists(id)' }
  await assert.rejects(documents.put(again), { name: 'ConditionalCheckFailedException' })
  const Update = { TableName, Key: { id: 'n' }, UpdateExpression: 'ADD n :one', ExpressionAttributeValues: { ':one': 1 } }
  await documents.transactWrite({ TransactItems: [{ Update }, { Put: { TableName, Item: { id: 'b' } } }] })
  await assert.rejects(documents.transactWrite({ TransactItems: [{ Update }, { Put: again }] }), (error) => {
    assert.deepStrictEqual(error.CancellationReasons.map((reason) => reason.Code), ['None', 'ConditionalCheckFailed'])
    return true
  })
  const ids = []
  for await (const page of paginateScan({ client: documents, pageSize: 1 }, { TableName, ConsistentRead: true })) {
    ids.push(...page.Items.map((item) => item.id))
  }
  assert.deepStrictEqual(ids.sort(), ['a', 'b', 'n'])
  await client.deleteTable({ TableName })
  await waitUntilTableNotExists({ client, maxWaitTime: 60 }, { TableName })
  console.log('interop dynamodb: JavaScript passed')
}

main().catch((error) => {
  console.error(error)
  process.exit(1)
})
