// Delays, drops and refuses the requests of a page.

/** Holds back the responses to the requests that match `pattern`, until `release` is called. Counts the requests. */
export async function hold(page, pattern) {
  const [released, received] = [Promise.withResolvers(), Promise.withResolvers()];
  const held = { count: 0, received: received.promise, release: released.resolve };
  await page.route(pattern, async (route) => {
    held.count += 1;
    const response = await route.fetch();
    received.resolve();
    await released.promise;
    await route.fulfill({ response });
  });
  return held;
}

/** The member executes the next request that matches `pattern`, but its response is lost. */
export function loseResponse(page, pattern) {
  const lose = async (route) => {
    await route.fetch();
    await route.abort("connectionreset");
  };
  return page.route(pattern, lose, { times: 1 });
}

/** The member gets the next request that matches `pattern` twice, as from a browser whose connection has broken. */
export function sendTwice(page, pattern) {
  const repeat = async (route) => {
    await route.fetch();
    await route.fulfill({ response: await route.fetch() });
  };
  return page.route(pattern, repeat, { times: 1 });
}

/** Requests that match `pattern` do not reach the member. Returns a function that ends this. */
export async function block(page, pattern) {
  await page.route(pattern, (route) => route.abort("connectionrefused"));
  return () => page.unroute(pattern);
}

/** The next request that matches `pattern` gets an error of the gateway. */
export const refuse = (page, pattern, status, message) =>
  page.route(pattern, (route) => route.fulfill({ status, json: { message } }), { times: 1 });
