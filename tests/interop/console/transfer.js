// Tests the export and import of etcd's keys against those of quoratectl, and names of any length.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { base64, call, endpoints, put, redis, zookeeper } from "./clients.js";
import { HOSTILE, SCRIPT } from "./data.js";
import { button, checkLooks, close, goTo, link, logIn, open, search } from "./support.js";

const RANGE = { key: base64("/files/"), range_end: base64("/files0") };
const ALL_BYTES = Buffer.from([...Array(256).keys()]);

function quoratectl(words, input = "") {
  const all = [`--endpoints=${endpoints[0]}`, "--command-timeout=60s", ...words];
  return execFileSync(process.env.QUORATECTL, all, { input, encoding: "utf8", stdio: "pipe" });
}

const stored = async () => ((await call("kv/range", RANGE)).kvs ?? []).map(({ key, value }) => [key, value]);

async function download(page, style) {
  const [file] = await Promise.all([page.waitForEvent("download"), button(page, `Export as ${style}`).click()]);
  return readFileSync(await file.path(), "utf8");
}

async function choose(page, content) {
  await page.getByText("Import a file").click();
  const file = { name: `${HOSTILE}.yaml`, mimeType: "text/plain", buffer: Buffer.from(content) };
  await page.getByLabel("YAML or JSON").setInputFiles(file);
}

async function importFile(page, content, count) {
  await choose(page, content);
  await button(page, `Import ${count} keys`).click();
  await page.getByText(`Imported ${count} keys.`).waitFor();
  await button(page, "Close").click();
}

/** The console writes the same files as quoratectl, and restores the keys from them. */
async function roundTrips(page) {
  const values = ["", "3", "No", "blue", "a\nb\n", "a\n\n  b", "a\r\nb", " é😀", "\x7f", "\x01", SCRIPT, ALL_BYTES];
  await Promise.all(values.map((value, at) => put(`/files/${at}`, value)));
  await Promise.all([HOSTILE, "a: #b\n", "é".repeat(600)].map((name) => put(`/files/${name}`, "x\ny")));
  const before = await stored();
  const { ID } = await call("lease/grant", { TTL: 600 });
  await put("/files/leased", "x", { lease: ID });
  await search(page, "Search keys", "files/");
  await button(page, "History and export of /files/…").click();
  const [yaml, json] = [await download(page, "YAML"), await download(page, "JSON")];
  await page.getByText(/^Exported 15 keys at revision [\d,]+\. Left out 1 key with a lease\.$/).waitFor();
  assert.equal(yaml, quoratectl(["export", "/files/"]));
  assert.equal(json, quoratectl(["export", "/files/", "-w", "json"]));
  await call("lease/revoke", { ID });

  assert.equal(await page.getByText("Import a file").count(), 0, "read-only at first");
  await page.getByLabel("Editing").check();
  for (const file of [json, Buffer.from(`\ufeff${yaml.replaceAll("\n", "\r\n")}`, "utf16le")]) {
    await call("kv/deleterange", RANGE);
    await importFile(page, file, 15);
    assert.deepEqual(await stored(), before);
  }

  await put(Buffer.concat([Buffer.from("/files/"), ALL_BYTES]), ALL_BYTES);
  const [withBinaryKey, file] = [await stored(), await download(page, "YAML")];
  await page.getByText("Only the console can import this file").waitFor();
  assert.throws(() => quoratectl(["import", "--yes", "-"], file), /a key must be text/);
  await call("kv/deleterange", RANGE);
  await importFile(page, file, 16);
  assert.deepEqual(await stored(), withBinaryKey);
}

/** A key changes after the review. The import is one revision, so nothing is written. */
async function conflict(page) {
  const lines = Array.from({ length: 250 }, (_, at) => `/files/n${1000 + at}: x\n`);
  await choose(page, `/files/3: blue\n"/files/${HOSTILE}": other\n${lines.join("")}`);
  const dialog = page.getByRole("dialog");
  await dialog.getByText("250 new, 1 changed, 1 unchanged.").waitFor();
  await dialog.getByText(`/files/${HOSTILE}`).waitFor();
  await checkLooks(page, "1440-import");
  await page.setViewportSize({ width: 390, height: 900 });
  await checkLooks(page, "390-import");
  await page.getByLabel("Editing").uncheck();
  assert.ok(await button(dialog, "Import 251 keys").isDisabled());
  await page.getByLabel("Editing").check();
  await put("/files/n1150", "theirs");
  await button(dialog, "Import 251 keys").click();
  await dialog.getByText("Another client has changed a key").waitFor();
  await goTo(page, "Overview");
  await goTo(page, "etcd");
  await dialog.getByText("Nothing was written.").waitFor();
  assert.equal((await stored()).length, 16 + 1);
  await checkLooks(page, "390-import-failed");
  await button(dialog, "Review again").click();
  await dialog.getByText("249 new, 2 changed, 1 unchanged.").waitFor();
  await button(dialog, "Import 251 keys").click();
  await dialog.getByText("Imported 251 keys.").waitFor();
  await button(dialog, "Close").click();
  await choose(page, Buffer.alloc((32 << 20) + 1));
  await dialog.getByText("larger than 32 MiB. Use quoratectl import").waitFor();
}

export async function transfer(browser) {
  const page = await open(browser, endpoints[0], { address: "keys", bypassCSP: true });
  await roundTrips(page);
  await conflict(page);
  await close(page);
  // The content security policy allows the download.
  const strict = await open(browser, endpoints[0], { address: "prefix//files/n100" });
  assert.equal(Object.keys(JSON.parse(await download(strict, "JSON"))).length, 10);
  await close(strict);
  await call("kv/deleterange", RANGE);
}

/** The user `app` may only read, and only some keys. The next user does not see that user's file. */
export async function transferPermissions(browser) {
  const page = await open(browser, endpoints[0], { address: "prefix//" });
  await logIn(page, "app");
  await button(page, "Export as YAML").click();
  await page.getByText("Nothing was exported. Permission denied.").waitFor();
  await button(page, "Log out app").waitFor();
  await page.evaluate(() => location.assign("#/prefix//app/"));
  await page.getByRole("heading", { name: "/app/…" }).waitFor();
  const file = await download(page, "YAML");
  await page.getByLabel("Editing").check();
  await choose(page, `${file}/app/more: x\n`);
  await page.getByText("you may not write 1 key of this file, such as /app/more. Nothing was written.").waitFor();
  await button(page, "Log out app").click();
  await logIn(page, "root");
  await button(page, "Log out root").waitFor();
  assert.equal(await page.getByRole("dialog").count(), 0);
  await close(page);
}

/** Regression: a search failed if it paused at a long key. The second key does not fit into an address, either. */
export async function longNames(browser) {
  const name = (letter, length) => `${letter}${" ".repeat(length)}end`;
  await put(`/long/${name("a", 1_100_000)}`, "first");
  await put(`/long/${name("b", 1_100_000)}`, "second");
  await redis([["SET", name("long", 100_000), "third"]]);
  await (await zookeeper())([{ path: "/app/long" }, { path: `/app/long/${name("c", 100_000)}`, data: "fourth" }]);
  const page = await open(browser, endpoints[0], { address: "keys" });
  const check = async (shown, value) => {
    await link(page, shown).click();
    await page.getByRole("region", { name: "Value", exact: true }).getByText(value).waitFor();
  };
  await search(page, "Search keys", "/long/");
  await check(/^\/long\/b␣+…\w{8}…␣+end$/, "second");
  await check(/^\/long\/a␣+…\w{8}…␣+end$/, "first");
  await goTo(page, "Redis");
  await page.getByLabel("Database").waitFor();
  await search(page, "Search keys", "long");
  await check(/^long␣+…\w{8}…␣+end$/, "third");
  await page.evaluate(() => location.assign("#/zookeeper/app/long"));
  await check(/^c␣+…\w{8}…␣+end$/, "fourth");
  await close(page);
  await call("kv/deleterange", { key: base64("/long/"), range_end: base64("/long0") });
  await redis([["DEL", name("long", 100_000)]]);
}
