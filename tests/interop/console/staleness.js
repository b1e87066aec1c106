// Tests that the page shows current data or says that it does not, and that it recovers by itself.
import assert from "node:assert/strict";
import { base64, call, endpoints, put, redis, remove } from "./clients.js";
import { block } from "./network.js";
import { button, checkLayouts, close, goTo, link, open, openEditing, outcome, row, search } from "./support.js";

const [SERVING] = process.env.MEMBER_PIDS.split(" ").map(Number);
const { UNUSED_URL } = process.env;

/** The time within which the page has to report a member that hangs. */
const REPORTED_MS = 5000;

const numbered = (prefix, count) => Array.from({ length: count }, (_, at) => prefix + String(at).padStart(4, "0"));
const putAll = (keys) => call("bulk/import", { keys: keys.map((key) => ({ key: base64(key) })) });

const setHidden = (page, isHidden) =>
  page.evaluate((value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  }, isHidden);

/** Scrolls to the end of the tree, until the row `name` is there. */
async function scrollTo(page, name) {
  const isShown = (wanted) => {
    const tree = document.querySelector("[role=tree]");
    tree.scrollTop = tree.scrollHeight;
    return tree.textContent.includes(wanted);
  };
  await page.waitForFunction(isShown, name);
}

/** The tree misses changes while its tab is hidden, and the history that would have them is compacted. */
async function missedChanges(browser) {
  await putAll(numbered("~/z", 100));
  const page = await open(browser, endpoints[0], { address: "key/~/z0099" });
  await row(page, "z0099").waitFor();
  await page.getByText("live", { exact: true }).waitFor();
  await setHidden(page, true);
  await page.getByText("not live at the moment").waitFor();
  await putAll(numbered("~/a", 4900));
  await remove("~/z0098");
  const { revision } = (await put("~/z0100", "")).header;
  await call("kv/compaction", { revision });
  await setHidden(page, false);
  await page.getByText("live", { exact: true }).waitFor();
  await scrollTo(page, "z0100");
  assert.equal(await row(page, "z0098").count(), 0);
  const rows = await page.getByRole("tree").evaluate((tree) => tree.scrollHeight / tree.querySelector(".row").offsetHeight);
  assert.ok(rows > 5000, `${rows} rows`);
  await close(page);
}

async function repeatedSearch(browser) {
  const page = await open(browser, endpoints[0], { address: "keys" });
  await search(page, "Search keys", "needle");
  await page.getByText("No keys match.").waitFor();
  await put("needle", "x");
  await button(page, "Find").click();
  await link(page, "needle").waitFor();
  await close(page);
}

/** Each view says that its load has failed, and shows its data without a click once the member is back. */
async function failedLoads(browser) {
  await redis([["SET", "cached", "in Redis"]]);
  await call("auth/user/add", { name: "ann", options: { no_password: true } });
  const page = await open(browser, endpoints[0]);
  await page.getByRole("heading", { name: "All is well" }).waitFor();
  for (const [address, pattern, content] of [
    ["key/needle", "**/v3/kv/range", "Last change"],
    ["prefix/names/", "**/v3/history/*", "created"],
    ["redis/0/cached", "**/api/redis/*", "in Redis"],
    ["users", "**/v3/auth/**", "ann"],
    ["rollouts", "**/v3/kv/range", "web1"],
  ]) {
    const unblock = await block(page, pattern);
    await page.evaluate((to) => location.assign(`#/${to}`), address);
    await page.getByRole("alert").getByText("The connection to the member failed.").first().waitFor();
    await unblock();
    await page.getByText(content, { exact: true }).first().waitFor();
    await page.waitForFunction(() => !document.body.textContent.includes("connection to the member"));
  }
  await close(page);
}

async function staleList(browser) {
  const page = await open(browser, endpoints[0], { address: "redis", bypassCSP: true });
  await link(page, "cached").waitFor();
  const unblock = await block(page, "**/api/redis/*");
  await redis([["SET", "later", "x"]]);
  await button(page, "Refresh").click();
  await page.getByText(/^Stale: this is from \d\d:\d\d:\d\d/).waitFor();
  await link(page, "cached").waitFor();
  await checkLayouts(page, "stale-list");
  await unblock();
  await link(page, "later").waitFor();
  await page.getByText("Stale:").waitFor({ state: "detached" });
  await close(page);
}

async function hungMember(browser) {
  const page = await openEditing(browser, endpoints[0], "");
  await page.getByRole("heading", { name: "All is well" }).waitFor();
  process.kill(SERVING, "SIGSTOP");
  try {
    await page.getByText("m0, which serves this page, does not respond.").waitFor({ timeout: REPORTED_MS });
    assert.equal(await page.getByText(/All is well|^leader$|Make leader/).count(), 0);
    await page.getByText("m1 (no console)").waitFor();
    await checkLayouts(page, "hung");
  } finally {
    process.kill(SERVING, "SIGCONT");
  }
  await page.getByRole("heading", { name: "All is well" }).waitFor();
  await close(page);
}

/** Regression: the page of a member that the others did not reach said that the majority was lost. */
async function cutOffMember(browser) {
  const { header, members } = await call("cluster/member/list", {});
  const own = members.find((member) => member.ID === header.member_id);
  if ((await call("maintenance/status", {})).leader === own.ID) {
    await call("maintenance/transfer-leadership", { targetID: members.find((it) => it !== own).ID });
  }
  const throughOther = async (path, request) => {
    const response = await fetch(`${endpoints[2]}/v3/${path}`, { method: "POST", body: JSON.stringify(request) });
    assert.ok(response.ok, await response.text());
  };
  const page = await open(browser, endpoints[0]);
  await page.getByRole("heading", { name: "All is well" }).waitFor();
  // The others now call m0 where nothing listens.
  await throughOther("cluster/member/update", { ID: own.ID, peerURLs: [UNUSED_URL] });
  await page.getByRole("heading", { name: "m0: this member has no leader" }).waitFor();
  await page.getByText("m1, m2: cannot reach m0: ").waitFor();
  await throughOther("kv/put", { key: btoa("still writable") });
  assert.equal(await page.getByText(/majority is lost|lost majority|All is well/).count(), 0);
  await page.getByRole("region", { name: "Health" }).getByRole("link", { name: "m2" }).waitFor();
  await checkLayouts(page, "cut-off");
  await page.evaluate(() => location.assign("#/prefix/names/"));
  await page.getByText("What you see may be stale").waitFor();
  await page.getByText("m1, m2: cannot reach m0: ").waitFor();
  await button(page, "Export as YAML").click();
  await outcome(page, "done", "newer changes may be missing from the file");
  await goTo(page, "Overview");
  await throughOther("cluster/member/update", { ID: own.ID, peerURLs: own.peerURLs });
  await page.getByRole("heading", { name: "All is well" }).waitFor();
  await close(page);
}

/** The page passes over m1, which has no console, to a member with another host name. */
async function deadMember(browser) {
  const otherName = endpoints[0].replace("127.0.0.1", "localhost");
  const page = await open(browser, otherName);
  await goTo(page, "etcd");
  await row(page, "needle").waitFor();
  process.kill(SERVING, "SIGKILL");
  await page.waitForURL((url) => url.origin !== otherName);
  assert.equal(page.url(), `${endpoints[2]}/console/#/keys`);
  await row(page, "needle").waitFor();
  await close(page);
}

export const staleness = [missedChanges, repeatedSearch, failedLoads, staleList, hungMember, cutOffMember, deadMember];
