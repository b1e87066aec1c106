// Tests that the console says who holds a lock, finds what it shows, and ends sessions across host names. test.sh
// describes three new members in environment variables. One of them is paused for a while, and two at the end.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { chromium } from "playwright-core";
import { base64, call, dynamodb, endpoints, put, redis, zookeeper } from "./clients.js";
import { block } from "./network.js";
import { BROWSER, button, checkLooks, close, goTo, link, logIn, open, row, search } from "./support.js";

const processes = process.env.MEMBER_PIDS.split(" ").map(Number);

/** The first member under another host name than the one that it advertises. */
const OTHER_HOST = endpoints[0].replace("127.0.0.1", "localhost");

const lockRow = (page, name) => page.locator(".locks > li").filter({ has: page.getByRole("heading", { name }) });

const question = (page) => page.getByRole("alertdialog");

const isAlive = async (ID) => Number((await call("lease/timetolive", { ID })).TTL) > 0;

/** Joins the queue `name` with the lease `ID`. */
async function join(name, ID, value) {
  await call("lease/grant", { ID, TTL: 600 });
  await put(`${name}/${ID.toString(16)}`, value, { lease: ID });
}

async function release(browser) {
  await join("job", 0xb, "b");
  await join("job", 0xc, "c");
  const page = await open(browser, endpoints[0], { address: "leases", bypassCSP: true });
  const lock = lockRow(page, "job");
  await page.getByLabel("Editing").check();
  await button(lock, "Release").click();
  await call("kv/deleterange", { key: base64("job/b") });
  await lock.getByText("held by c").waitFor();
  await question(page).getByText("Release job, which is held by b (lease b)?").waitFor();
  await button(question(page), "Release").click();
  await lock.getByText("Lease b no longer holds this lock. Nothing was changed.").waitFor();
  assert.ok((await isAlive(0xb)) && (await isAlive(0xc)));

  const lease = page.locator(".leases > li").filter({ hasText: "lease b" });
  await lease.getByText("no keys").waitFor();
  await button(lease, "Revoke").click();
  await put("added", "", { lease: 0xb });
  await button(question(page), "Revoke").click();
  await lease.getByText("The keys of lease b have changed").waitFor();
  await checkLooks(page, "refused-release");

  await button(lock, "Release").click();
  await put("service", "", { lease: 0xc });
  await button(question(page), "Release").click();
  await lock.getByText("The keys of lease c have changed").waitFor();
  await link(page, "service").waitFor();
  await button(lock, "Release").click();
  await question(page).getByText("job/c, service").waitFor();
  await button(question(page), "Release").dblclick();
  await page.getByText("Revoked lease c, which held job.").waitFor();
  assert.ok((await isAlive(0xb)) && !(await isAlive(0xc)));
  await close(page);
}

async function standing(browser) {
  await put("early/color", "blue");
  await join("early", 0xd, "d");
  const page = await open(browser, endpoints[0], { address: "leases" });
  await page.getByLabel("Editing").check();
  await lockRow(page, "early").getByText("blocked by the key early/color").waitFor();
  assert.equal(await button(lockRow(page, "early"), "Release").count(), 0);

  const elect = (name) =>
    spawn(process.env.QUORATECTL, ["--endpoints", endpoints[0], "elect", "cron", name, "--", "sleep", "120"]);
  const lock = lockRow(page, "cron");
  const candidates = [elect("x")];
  try {
    await lock.getByText("held by x").waitFor();
    candidates.push(elect("y"));
    await lock.getByText("1 waiting").waitFor();
    candidates[0].kill("SIGKILL");
    await button(lock, "Release").click();
    await button(question(page), "Release").click();
    await lock.getByText(/handover: y .* waits for the previous holder to stop/).waitFor();
  } finally {
    for (const candidate of candidates) {
      candidate.kill();
    }
  }

  await Promise.all(Array.from({ length: 230 }, () => call("lease/grant", { TTL: 600 })));
  await page.getByText(/^23\d leases, of which the first 200 by ID are listed/).waitFor();
  await close(page);
}

async function searches(browser) {
  await put("odd\nkey ", "");
  await (await zookeeper())(["/app", "/app/config", "/app/config/db", "/other", "/other/a"].map((path) => ({ path })));
  await dynamodb("CreateTable", {
    TableName: "people",
    BillingMode: "PAY_PER_REQUEST",
    AttributeDefinitions: [{ AttributeName: "id", AttributeType: "S" }],
    KeySchema: [{ AttributeName: "id", KeyType: "HASH" }],
  });
  for (const Item of [
    { id: { S: "ann" }, home: { M: { cities: { L: [{ S: "Zürich" }] } } } },
    { id: { S: "bob " }, ports: { NS: ["80", "443"] } },
  ]) {
    await dynamodb("PutItem", { TableName: "people", Item });
  }
  const page = await open(browser, endpoints[0], { address: "keys" });
  await search(page, "Search keys", String.raw`odd\x0akey␣`);
  await link(page.getByRole("region", { name: "Matching keys" }), String.raw`odd\x0akey␣`).waitFor();
  await page.goto(`${endpoints[0]}/console/#/zookeeper/other`);
  await search(page, "Search this subtree", "/app/config/db");
  await link(page, "/app/config/db").click();
  await page.getByRole("heading", { name: "/app/config/db" }).waitFor();
  await page.getByText("Read at", { exact: true }).waitFor();
  await goTo(page, "DynamoDB");
  for (const [text, found, other] of [["zürich", "ann", "bob␣"], ["443", "bob␣", "ann"]]) {
    await search(page, "Search items", text);
    await button(page, other).waitFor({ state: "detached" });
    await button(page, found).waitFor();
  }
  for (const name of ["bob", "bob "]) {
    await call("auth/user/add", { name, options: { no_password: true } });
  }
  await goTo(page, "Users and roles");
  await search(page, "Search users", "bob␣");
  await page.getByText("1–1 of 1").waitFor();
  await page.getByRole("region", { name: "List of users" }).getByText("bob␣").waitFor();
  await close(page);
}

/** Adds root, and `app`, who may read `/app/` and one key of Redis. */
async function enableAuth() {
  await put("/app/color", "blue");
  await redis([["SET", "motd", "hello"]]);
  for (const name of ["root", "app"]) {
    await call("auth/user/add", { name, password: "secret" });
    await call("auth/role/add", { name });
    await call("auth/user/grant", { user: name, role: name });
  }
  for (const [key, end] of [["/app/", "/app0"], ["redis/0/motd", ""]]) {
    await call("auth/role/grant", { name: "app", perm: { key: base64(key), range_end: base64(end) } });
  }
  await call("auth/enable", {});
}

/** Logs in as root under `OTHER_HOST`. Returns the page, and the cookie of its session. */
async function rootAtOtherHost(browser) {
  const page = await open(browser, OTHER_HOST);
  const adopted = page.waitForResponse((response) => response.url().endsWith("/api/session") && response.ok());
  await logIn(page, "root");
  await (await adopted).finished();
  await button(page, "Log out root").waitFor();
  const [cookie] = await page.context().cookies(`${OTHER_HOST}/console/`);
  page.on("request", (request) => request.url().includes(cookie.value) && page.problems.push("a token in a URL"));
  return { page, cookie };
}

/** Waits until no member accepts `cookie`. A member that was paused has to catch up first. */
async function untilWorthless({ name, value }) {
  const signal = AbortSignal.timeout(60_000);
  for (const endpoint of endpoints) {
    const send = () => fetch(`${endpoint}/console/api/session`, { headers: { cookie: `${name}=${value}` }, signal });
    while ((await send()).status !== 401);
  }
}

async function logoutAfterFailover(browser) {
  const bystander = await open(browser, endpoints[1]);
  await logIn(bystander, "root");
  await button(bystander, "Log out root").waitFor();
  const { page, cookie } = await rootAtOtherHost(browser);
  process.kill(processes[0], "SIGSTOP");
  try {
    await page.waitForURL((url) => url.hostname === "127.0.0.1" && url.search === "");
    await logIn(page, "app");
    await page.getByLabel("Editing").check();
    await button(page, "Log out app").click();
    await page.getByText("You are logged out.").waitFor();
  } finally {
    process.kill(processes[0], "SIGCONT");
  }
  await untilWorthless(cookie);
  await logIn(page, "app");
  assert.equal(await page.getByLabel("Editing").isChecked(), false);
  await page.goBack();
  assert.ok(page.url().startsWith(OTHER_HOST));
  await button(page, "Log in").waitFor();
  await bystander.reload();
  await button(bystander, "Log out root").waitFor();
  await close(bystander);
  await close(page);
}

/** Tabs share their cookie, so a login in one changes the user of the others. */
async function loginInOtherTab(browser) {
  const page = await open(browser, endpoints[0], { address: "key//app/color" });
  await logIn(page, "root");
  await page.getByLabel("Editing").check();
  await button(page, "Delete").click();
  await question(page).waitFor();
  await page.evaluate(() => fetch("api/login", { method: "POST", body: '{"name":"app","password":"secret"}' }));
  await question(page).waitFor({ state: "detached" });
  await button(page, "Log out app").waitFor();
  await close(page);
}

async function loginWithoutMember(browser) {
  const page = await open(browser, endpoints[0]);
  await page.getByText("member m0").waitFor();
  const unblock = await block(page, "**/console/**");
  await page.getByRole("alert").getByText("This member does not respond.").waitFor();
  await unblock();
  await logIn(page, "app");
  await button(page, "Log out app").waitFor();
  await close(page);
}

async function failedLogout(browser) {
  const { page, cookie } = await rootAtOtherHost(browser);
  await page.route("**/api/logout", (route) => route.abort());
  await button(page, "Log out root").click();
  await page.getByText("The logout is incomplete").waitFor();
  assert.ok(await button(page, "Log out root").isEnabled());
  // Now the member fails altogether, and the next one finishes the logout.
  await page.route(`${OTHER_HOST}/**`, (route) => route.abort());
  await page.getByText("You are logged out.").waitFor();
  await untilWorthless(cookie);
  await close(page);
}

async function withoutMajority(browser) {
  const page = await open(browser, endpoints[0]);
  await logIn(page, "app");
  await button(page, "Log out app").waitFor();
  const [cookie] = await page.context().cookies();
  for (const pid of processes.slice(1)) {
    process.kill(pid, "SIGSTOP");
  }
  try {
    await goTo(page, "etcd");
    await row(page, "/app/…").click();
    await row(page, "color").waitFor();
    await goTo(page, "Redis");
    await search(page, "Search keys", "mot");
    await link(page.getByRole("region", { name: "Keys" }), "motd").waitFor();
    await button(page, "Log out app").click();
    await page.getByText("The logout is incomplete").waitFor();
  } finally {
    for (const pid of processes.slice(1)) {
      process.kill(pid, "SIGCONT");
    }
  }
  await page.getByRole("button", { name: "Log in", disabled: false }).waitFor();
  await button(page, "Finish the logout").click();
  await page.getByText("You are logged out.").waitFor();
  await untilWorthless(cookie);
  await close(page);
}

const browser = await chromium.launch(BROWSER);
try {
  const sessions = [logoutAfterFailover, loginInOtherTab, loginWithoutMember, failedLogout, withoutMajority];
  for (const part of [release, standing, searches, enableAuth, ...sessions]) {
    const begun = Date.now();
    await part(browser);
    console.log(`console: ${part.name}: ok, ${Math.round((Date.now() - begun) / 1000)} s`);
  }
} finally {
  await browser.close();
}
