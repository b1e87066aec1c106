// Sessions and rate limits of a web page, stored in Redis by express-session and express-rate-limit, while members are
// killed: no session is lost, and no rate limit is exceeded.
import assert from 'node:assert';
import express from 'express';
import session from 'express-session';
import { RedisStore as Sessions } from 'connect-redis';
import { rateLimit } from 'express-rate-limit';
import { RedisStore as Limits } from 'rate-limit-redis';
import { RateLimiterRedis } from 'rate-limiter-flexible';
import Redis from 'ioredis';
import { createClient } from 'redis';

const LIMIT = 100, CLIENTS = 30, ROUNDS = 20;
const pause = (ms) => new Promise((done) => setTimeout(done, ms));

const one = new Redis(process.env.REDIS_URL);
const other = createClient({ url: process.env.REDIS_URL });
await other.connect();
const flexible = new RateLimiterRedis({ storeClient: one, points: LIMIT, duration: 600, keyPrefix: 'flexible' });
const app = express();
app.get('/limited', rateLimit({
  windowMs: 600_000, limit: LIMIT, validate: false,
  store: new Limits({ sendCommand: (...words) => one.call(...words) }),
}), (_, answer) => answer.send('served'));
app.get('/flexible', (_, answer) => flexible.consume('all').then(() => answer.send('served'),
  () => answer.status(429).end()));
app.use(session({
  store: new Sessions({ client: other }), secret: 'a secret', resave: false, saveUninitialized: true,
}));
app.get('/visit', (request, answer) => {
  request.session.visits = (request.session.visits ?? 0) + 1;
  // Responds only after the session has been saved.
  request.session.save((error) => error ? answer.status(500).end() : answer.json(request.session.visits));
});
app.use((error, _request, answer, _next) => answer.status(500).end());
const server = app.listen(0);
const url = `http://127.0.0.1:${server.address().port}`;

const served = { limited: 0, flexible: 0 };
let visited = 0;
const client = async () => {
  let cookie, visits = 0;
  for (let round = 0; round < ROUNDS; round++) {
    for (const path of Object.keys(served)) {
      const answer = await fetch(`${url}/${path}`);
      await answer.text();
      if (answer.status === 200) served[path] += 1;
    }
    const answer = await fetch(`${url}/visit`, { headers: cookie ? { cookie } : {} });
    if (answer.status === 200) {
      cookie ??= answer.headers.get('set-cookie').split(';')[0];
      const now = await answer.json();
      // A visit whose request failed may have been counted.
      assert(now > visits, `visit ${now} after ${visits}`);
      visits = now;
      visited += 1;
    }
    await pause(250);
  }
};
await Promise.all(Array.from({ length: CLIENTS }, client));
assert(served.limited <= LIMIT && served.flexible <= LIMIT, JSON.stringify(served));
assert(served.limited > LIMIT / 2 && visited > CLIENTS * ROUNDS / 2, `${JSON.stringify(served)}, ${visited} visits`);
console.log(`limits of ${LIMIT}: ${served.limited} and ${served.flexible} served; ${visited} visits in ${CLIENTS} sessions`);
process.exit(0);
