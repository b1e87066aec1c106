// Caches a page for 10 seconds, shared by all web servers. Generating it takes 3 seconds.
//
//   quorate --quorate-redis-urls=redis://127.0.0.1:6379 &
//   npm install && node cache.js & curl http://127.0.0.1:3001/withcache/index.html
const { setTimeout: sleep } = require('node:timers/promises');
const express = require('express');
const redis = require('redis').createClient({ url: process.env.REDIS_URL });

const database = {
  get: name => sleep(3000, `<h1>${name}</h1>`),
};

const app = express();
app.get('/withcache/index.html', async (_request, response) => {
  let page = await redis.get('index.html');
  if (page === null) {
    page = await database.get('index.html');
    await redis.set('index.html', page, { expiration: { type: 'EX', value: 10 } });
  }
  response.send(page);
});
// The client reconnects by itself, but an error without a listener would end the process.
redis.on('error', error => console.error(error.message));
redis.connect().then(() => app.listen(process.env.PORT || 3001));
