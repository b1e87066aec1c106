// Tests what a page of another origin can do to a member through a browser. test.sh starts these members:
//
//   SECURE_URL   client certificates, and --cors=*; also METRICS_URL and TABLES_URL
//   NAMED_URL    client certificates, and --cors names the page at localhost
//   OPEN_URL     no TLS, and --cors=*
//   CLOSED_URL   no TLS, and no flags
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { chromium } from "playwright-core";
import { BROWSER, row } from "./support.js";

const { CERTS, PAGE_PORT, QUORATECTL, SECURE_URL, METRICS_URL, TABLES_URL, NAMED_URL, OPEN_URL, CLOSED_URL } = process.env;
const CLIENT = `${CERTS}/root`;
const PAGE = `http://localhost:${PAGE_PORT}`;
/** Differs from the members only in its port, and perhaps its scheme. */
const NEIGHBOUR = `http://127.0.0.1:${PAGE_PORT}`;

/** The browser resolves this name to 127.0.0.1. */
const REBOUND_HOST = "page.example";

const ctl = (url, ...words) =>
  execFileSync(QUORATECTL, [`--endpoints=${url}`, `--tls-dir=${CLIENT}`, "--command-timeout=60s", ...words], {
    encoding: "utf8",
  });

/** Runs in a page: writes one key in each way, named after the way. Returns whether each way to read has worked. */
async function writeAndRead(url) {
  const put = (key) => JSON.stringify({ key: btoa(key) });
  const signal = AbortSignal.timeout(60_000);
  const post = (path, body, options) =>
    fetch(url + path, { method: "POST", body, credentials: "include", signal, ...options }).catch(() => {});
  // Browsers refuse to combine credentials with the origin `*`.
  const credentials = url.startsWith("https:") ? "include" : "omit";
  const blind = { mode: "no-cors" };
  await post("/v3/kv/put", put("plain"), blind);
  await post("/v3/kv/put", put("json"), { credentials, headers: { "content-type": "application/json" } });
  await post("/v3beta/kv/put", put("beta"), blind);
  await post("/console/api/v3/kv/put", put("console"), blind);
  for (const type of ["text/plain", "application/grpc"]) {
    await post("/etcdserverpb.KV/Put", "\0\0\0\0\x06\n\x04grpc", { headers: { "content-type": type } });
  }
  const watches = await new Promise((resolve) => {
    const socket = new WebSocket(`${url.replace("http", "ws")}/v3/watch`);
    socket.onopen = () => socket.send(JSON.stringify({ create_request: { key: btoa("plain") } }));
    socket.onmessage = () => resolve(true);
    socket.onclose = () => resolve(false);
  });
  const read = await post("/v3/kv/range", put("plain"), { credentials: "omit" });
  const readWithCredentials = await post("/v3/kv/range", put("plain"), { credentials });
  return [watches, read?.ok, readWithCredentials?.ok].map(Boolean);
}

/** Runs in a page: submits a form whose plain text is JSON. */
function submitForm(url) {
  document.body.innerHTML = `<form method="post" enctype="text/plain" action="${url}/v3/kv/put">
    <input name='{"key":"${btoa("form")}","value":"YWI' value='"}'></form>`;
  document.forms[0].submit();
}

async function gateway(page) {
  for (const [origin, url, isAllowed] of [
    [PAGE, OPEN_URL, true],
    [PAGE, NAMED_URL, true],
    [NEIGHBOUR, NAMED_URL, false],
    [PAGE, SECURE_URL, false],
    [PAGE, CLOSED_URL, false],
    [NEIGHBOUR, CLOSED_URL, false],
  ]) {
    await page.goto(origin);
    const reads = await page.evaluate(writeAndRead, url);
    await Promise.all([page.waitForURL(`${url}/v3/kv/put`), page.evaluate(submitForm, url)]);
    const keys = ctl(url, "get", "", "--prefix", "--keys-only").split("\n").filter(Boolean);
    const expected = isAllowed ? ["beta", "form", "json", "plain"] : [];
    assert.deepEqual({ origin, url, keys, reads }, { origin, url, keys: expected, reads: Array(3).fill(isAllowed) });
    ctl(url, "del", "", "--prefix");
  }
}

async function otherPaths(page) {
  const peer = ctl(OPEN_URL, "member", "list").split(", ")[3];
  const paths = ["metrics", "health", "version", "debug/vars"].map((path) => `${SECURE_URL}/${path}`);
  for (const url of [...paths, `${METRICS_URL}/metrics`, `${TABLES_URL}/`, `${peer}/members`]) {
    await page.goto(PAGE);
    const embed = (src) => document.body.append(Object.assign(document.createElement("iframe"), { src }));
    const [response] = await Promise.all([page.waitForResponse(url), page.evaluate(embed, url)]);
    assert.equal(response.status(), 403, url);
    assert.equal((await page.goto(url)).status(), 200, `${url} in the address bar`);
  }
}

/** After DNS rebinding, a page reaches the member under the page's own host name. */
async function otherHostName(page) {
  const rebound = CLOSED_URL.replace("127.0.0.1", REBOUND_HOST);
  assert.equal((await page.goto(`${rebound}/console/`)).status(), 421);
  // This stands for the page that the other site has served before it changed its address.
  await page.goto(`${rebound}/version`);
  assert.deepEqual(await page.evaluate(writeAndRead, rebound), [false, false, false]);
  assert.equal(await page.evaluate(async () => (await fetch("/console/api/leases")).status), 421);
  await Promise.all([page.waitForURL(`${rebound}/v3/kv/put`), page.evaluate(submitForm, rebound)]);
  assert.equal(ctl(CLOSED_URL, "get", "", "--prefix"), "");
  assert.equal((await page.goto(`${CLOSED_URL.replace("127.0.0.1", "localhost")}/console/`)).status(), 200);
}

async function linkToConsole(page) {
  for (const url of [SECURE_URL, CLOSED_URL]) {
    ctl(url, "put", "greeting", "hello");
    await page.goto(PAGE);
    await page.setContent(`<a href="${url}/console/#/keys">Console</a>`);
    await page.getByRole("link").click();
    await row(page, "greeting").waitFor();
  }
}

/** Starts a browser that has imported the certificates as docs/console.md describes, and presents them without asking. */
function launchWithCertificate() {
  const home = `${CERTS}/browser`;
  mkdirSync(`${home}/.pki/nssdb`, { recursive: true });
  mkdirSync(`${home}/profile/Default`, { recursive: true });
  const run = (program, ...words) => execFileSync(program, words, { cwd: CLIENT });
  const store = ["-d", `sql:${home}/.pki/nssdb`];
  run("openssl", "pkcs12", "-export", "-in", "tls.crt", "-inkey", "tls.key", "-out", "tls.p12", "-passout", "pass:p");
  run("certutil", ...store, "-N", "--empty-password");
  run("certutil", ...store, "-A", "-n", "ca", "-t", "C,,", "-i", "ca.crt");
  run("pk12util", ...store, "-i", "tls.p12", "-W", "p");
  const exceptions = { auto_select_certificate: { "https://127.0.0.1:*,*": { setting: { filters: [{}] } } } };
  writeFileSync(`${home}/profile/Default/Preferences`, JSON.stringify({ profile: { content_settings: { exceptions } } }));
  const args = BROWSER.args.map((flag) => flag.replace("MAP *", `MAP ${REBOUND_HOST} 127.0.0.1, MAP *`));
  return chromium.launchPersistentContext(`${home}/profile`, { ...BROWSER, args, env: { ...process.env, HOME: home } });
}

const server = createServer((_, response) => response.setHeader("content-type", "text/html").end("<p>Another page"));
await once(server.listen(Number(PAGE_PORT), "127.0.0.1"), "listening");
const browser = await launchWithCertificate();
try {
  const page = await browser.newPage();
  page.setDefaultTimeout(60_000);
  for (const part of [gateway, otherPaths, otherHostName, linkToConsole]) {
    await part(page);
    console.log(`origins: ${part.name}: ok`);
  }
} finally {
  await browser.close();
  server.close();
}
