// A standby and an observer in the election "scheduler", for go/compaction: node standby.js http://HOST:PORT,...
// Prints "waiting", and "took over" once both have noticed that the leader has left.

const assert = require('node:assert/strict');
const { once } = require('node:events');
const { connect } = require('./connect');

async function main() {
  const client = connect(process.argv[2]);
  // Longer than the run, so that the lease does not expire by accident.
  const election = client.election('scheduler', 900);
  const observer = await election.observe();
  if (observer.leader() === undefined) await once(observer, 'change');
  assert.equal(observer.leader(), 'leader');
  const noticed = Promise.all([once(election.campaign('standby'), 'elected'), once(observer, 'change')]);
  console.log('waiting');
  await noticed;
  assert.equal(observer.leader(), 'standby');
  console.log('took over');
  process.exit(0);
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
