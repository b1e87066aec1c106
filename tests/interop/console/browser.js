// Tests the console in a headless Chromium, with clicks and keystrokes like those of a user. This file has the tests of
// etcd's keys and of failures, and runs those of pages.js and transfer.js. test.sh describes the members in
// environment variables.
//
// The members must be new and without users. Two of them are killed at the end.
import assert from "node:assert/strict";
import { chromium } from "playwright-core";
import { base64, call, endpoints, put } from "./clients.js";
import { addUsers, fill, HOSTILE, SCRIPT } from "./data.js";
import { allPages, overview, pageLooks } from "./pages.js";
import { rollouts } from "./rollouts.js";
import { BROWSER, button, checkLooks, close, goTo, link, logIn, open, row, search } from "./support.js";
import { longNames, transfer, transferPermissions } from "./transfer.js";

const processes = process.env.MEMBER_PIDS.split(" ").map(Number);

const KEYS = { address: "keys" };

/** The entry of a revision in the history that is shown. */
const revisionRow = (page, revision) =>
  page.getByRole("listitem", { name: `Revision ${Number(revision).toLocaleString("en-US")}`, exact: true });

/** A key, and a folder with the review of a rollback: on a phone in one colour scheme, on a wide screen in the other. */
async function looks(browser) {
  for (const [width, colorScheme] of [[390, "dark"], [1440, "light"]]) {
    const options = { ...KEYS, viewport: { width, height: 900 }, colorScheme, bypassCSP: true };
    const page = await open(browser, endpoints[0], options);
    await row(page, "/").click();
    await row(page, "app/").click();
    await row(page, "web.json").click();
    await page.getByText("Last change", { exact: true }).waitFor();
    await page.getByLabel("Editing").check();
    await checkLooks(page, `${width}-${colorScheme}`);
    await row(page, "app/").click();
    await page.getByRole("heading", { name: "/app/…" }).waitFor();
    await button(page, "Roll back to here").last().click();
    await button(page, "Roll back 2 keys").waitFor();
    await checkLooks(page, `${width}-${colorScheme}-rollback`);
    await close(page);
  }
}

/** Keyboard only: from the top of the page to one of 100,000 keys, and to its history. */
async function keyboard(browser) {
  const page = await open(browser, endpoints[0]);
  await page.getByText("All is well: 3 of 3 members respond, and one may fail.").waitFor();
  await link(page.getByRole("navigation"), "etcd").press("Enter");
  await row(page, "/").waitFor();
  const press = async (...keys) => {
    for (const key of keys) {
      await page.keyboard.press(key);
    }
  };
  const focused = () => page.evaluate(() => document.activeElement?.getAttribute("role"));
  for (let tabs = 0; (await focused()) !== "tree"; tabs += 1) {
    assert.ok(tabs < 50, "Tab leads to the tree");
    await press("Tab");
  }
  await press("Home", "ArrowRight");
  await row(page, "many/").waitFor();
  await press("ArrowDown", "ArrowDown", "ArrowRight");
  await row(page, "000000").waitFor();
  await page.getByText("100,000", { exact: true }).waitFor();
  // Each End loads another page of keys, which makes the tree taller.
  const tree = await page.getByRole("tree").elementHandle();
  const hasGrown = ([box, height]) => box.scrollHeight > height || box.textContent.includes("099999");
  while ((await row(page, "099999").count()) === 0) {
    const height = await tree.evaluate((box) => box.scrollHeight);
    await press("End");
    await page.waitForFunction(hasGrown, [tree, height]);
    assert.ok((await page.getByRole("treeitem").count()) < 100, "only rows in sight are in the page");
  }
  await press("Home", "ArrowDown", "ArrowRight");
  await row(page, "web.json").waitFor();
  await press("ArrowDown", "ArrowDown", "Enter");
  await page.getByRole("heading", { name: "/app/web.json" }).waitFor();
  await page.getByText('−   "workers": 4').waitFor();
  await page.getByLabel("Editing").press("Space");
  const oldest = button(page, "Roll back to here").last();
  await oldest.press("Enter");
  await button(page, "Roll back 1 key").waitFor();
  assert.equal(await focused(), "dialog");
  await press("Escape");
  await page.getByRole("dialog").waitFor({ state: "detached" });
  assert.ok(await oldest.evaluate((it) => it === document.activeElement), "the focus returns");
  await close(page);
}

/** Keys and values are never interpreted as HTML. Concurrent edits appear at once and are not silently overwritten. */
async function keys(browser) {
  const page = await open(browser, endpoints[1], KEYS);
  await row(page, "/").click();
  assert.equal(await page.getByText("Create a key").count(), 0, "read-only at first");
  await row(page, "app/").click();
  await row(page, HOSTILE).click();
  await page.getByLabel("Value", { exact: true }).getByText(SCRIPT).waitFor();
  await search(page, "Search keys", "/app/w");
  await row(page, HOSTILE).waitFor({ state: "detached" });
  await link(page, "/app/web.json").waitFor();
  await search(page, "Search keys", "");
  await row(page, HOSTILE).waitFor();
  await put("/app/new", "1");
  await row(page, "new").click();
  await page.getByLabel("Editing").check();
  await page.getByRole("button", { name: "Edit", exact: true }).click();
  await page.getByLabel("New value").fill("mine");
  await put("/app/new", "theirs");
  await button(page, "Save").click();
  await page.getByText("Nothing was saved").waitFor();
  await page.getByRole("button", { name: "Save mine instead" }).click();
  await page.getByText("Saved.", { exact: true }).waitFor();
  const { kvs } = await call("kv/range", { key: base64("/app/new") });
  assert.equal(kvs[0].value, base64("mine"));
  await page.getByRole("button", { name: "Delete", exact: true }).click();
  await page.getByRole("alertdialog").getByRole("button", { name: "Delete", exact: true }).click();
  await page.getByText("The key was deleted.").waitFor();
  await row(page, "new").waitFor({ state: "detached" });
  await page.getByText("Create a key").click();
  await page.getByLabel("New key").fill("/lines");
  await page.getByRole("textbox", { name: "Value" }).fill("one\ntwo");
  await button(page, "Create").click();
  await row(page, "lines").waitFor();
  assert.equal((await call("kv/range", { key: base64("/lines") })).kvs[0].value, base64("one\ntwo"));
  await close(page);
}

/** A key's history has its deletions and earlier lives, in pages, with times in the browser's zone. */
async function keyHistory(browser) {
  const first = (await put("/life", "first life")).header.revision;
  const deleted = (await call("kv/deleterange", { key: base64("/life") })).header.revision;
  for (let number = 0; number < 10; number += 1) {
    await put("/life", `second life ${number}`);
  }
  const page = await open(browser, endpoints[1], { timezoneId: "Asia/Kolkata" });
  await page.goto(`${endpoints[1]}/console/#/key//life`);
  await button(page, "Older").click();
  await revisionRow(page, deleted).getByText("− first life").waitFor();
  const { changes } = await call("history/list", { key: base64("/life") });
  const local = (change) => new Date(Number(change.time_unix_ms) + 5.5 * 3_600_000).toISOString().slice(0, 19);
  const stamp = `${local(changes.at(-1)).replace("T", " ")} GMT+5:30 · anonymous`;
  await revisionRow(page, first).getByText(stamp).waitFor();
  assert.equal(await button(page, "Roll back to here").count(), 0, "read-only at first");
  await page.getByLabel("Editing").check();
  await button(revisionRow(page, first), "Roll back to here").click();
  await button(page, "Roll back 1 key").click();
  await page.getByText("Rolled back 1 key as revision").waitFor();
  await page.getByLabel("Value", { exact: true }).getByText("first life").waitFor();

  const { ID } = await call("lease/grant", { TTL: 2 });
  await put("/life", "short", { lease: ID });
  await button(page, "Newer").click();
  await page.getByRole("listitem").getByText("lease expired").waitFor();
  // The field drops seconds that are zero, and `fill` insists on reading back what it has written.
  await page.getByLabel("Local time").fill(local(changes[0]).replace(/:00$/, ""));
  await button(page, "Roll back to this time").click();
  await page.getByText("1 key will be created.").waitFor();
  await close(page);
}

/** A folder's history follows changes. A rollback skips leased keys, and applies only what was reviewed. */
async function rollback(browser) {
  const good = (await put("/conf/a", "good")).header.revision;
  const page = await open(browser, endpoints[2]);
  await page.goto(`${endpoints[2]}/console/#/prefix//conf/`);
  await page.getByLabel("Editing").check();
  const review = () => button(revisionRow(page, good), "Roll back to here").click();
  await review();
  await page.getByText("Nothing to roll back").waitFor();
  const success = ["a", HOSTILE].map((name) => ({
    request_put: { key: base64(`/conf/${name}`), value: base64(HOSTILE) },
  }));
  const bad = (await call("kv/txn", { success })).header.revision;
  const { ID } = await call("lease/grant", { TTL: 600 });
  const leased = (await put("/conf/leased", "x", { lease: ID })).header.revision;
  await revisionRow(page, leased).waitFor();
  await revisionRow(page, bad).getByText("2 keys").waitFor();
  await review();
  const dialog = page.getByRole("dialog");
  await dialog.getByText("1 key will be changed, 1 key will be deleted.").waitFor();
  await dialog.getByText("/conf/leased").waitFor();
  await dialog.getByText(`/conf/${HOSTILE}`).waitFor();
  await put("/conf/b", "theirs");
  await button(dialog, "Roll back 2 keys").click();
  await dialog.getByText("Another client has changed a key").waitFor();
  await button(dialog, "Review again").click();
  await button(dialog, "Roll back 3 keys").click();
  await dialog.getByText("Rolled back 3 keys").waitFor();
  const { kvs } = await call("kv/range", { key: base64("/conf/"), range_end: base64("/conf0") });
  assert.deepEqual(kvs.map(({ value }) => value), [base64("good"), base64("x")]);
  await call("lease/revoke", { ID });
  await close(page);
}

/** Only some of 10,000 changed keys are in the page. Rollbacks that are too large or compacted are explained. */
async function rollbackLimits(browser) {
  const tenth = { key: base64("/many/00"), range_end: base64("/many/01") };
  const deleted = (await call("kv/deleterange", tenth)).header.revision;
  const page = await open(browser, endpoints[0]);
  await page.goto(`${endpoints[0]}/console/#/prefix//many/`);
  await page.getByLabel("Editing").check();
  await revisionRow(page, deleted).getByText("at least 100 keys").waitFor();
  await button(revisionRow(page, deleted), "More keys").click();
  await revisionRow(page, deleted).getByText("/many/009900").waitFor();
  await button(revisionRow(page, deleted), "More keys").click();
  await revisionRow(page, deleted).getByText("at least 200 keys").waitFor();
  await button(page, "Roll back to here").nth(1).click();
  await page.getByText("The first 100 of 10,000 keys are listed.").waitFor();
  assert.equal(await page.getByRole("dialog").getByRole("listitem").count(), 100);
  await button(page, "Roll back 10,000 keys").click();
  await page.getByText("Rolled back 10,000 keys").waitFor({ timeout: 60_000 });
  assert.equal((await call("kv/range", { ...tenth, count_only: true })).count, "10000");

  const small = (await put("/large/small", "x")).header.revision;
  for (let number = 0; number < 33; number += 1) {
    await put(`/large/${number}`, "x".repeat(1 << 20));
  }
  await page.goto(`${endpoints[0]}/console/#/prefix//large/`);
  await page.getByRole("heading", { name: "/large/…" }).waitFor();
  await page.getByLabel("Local time").fill("2001-01-01T00:00");
  await button(page, "Roll back to this time").click();
  await page.getByText("The rollback is too large").waitFor();
  const { header } = await call("kv/deleterange", { key: base64("/large/0"), range_end: base64("/large/:") });
  await button(revisionRow(page, header.revision), "Roll back to here").waitFor();
  await call("kv/compaction", { revision: header.revision });
  await button(page, "Roll back to this time").click();
  await page.getByText("The state at that time is unknown").waitFor();
  await put("/large/small", "y");
  await button(page, "Roll back to the compaction").click();
  await page.getByText("1 key will be changed.").waitFor();
  await revisionRow(page, small).waitFor();
  assert.equal(await button(revisionRow(page, small), "Roll back to here").count(), 0);
  await close(page);
}

/** With authentication enabled, the page has a login form and shows only the keys that the user may read. */
async function users(browser) {
  await addUsers();
  const before = (await put("/app/web.json", "before")).header.revision;
  await put("/app/web.json", "after");
  await call("auth/enable", {});
  const page = await open(browser, endpoints[0], KEYS);
  await logIn(page, "app", "guess");
  await page.getByText("authentication failed").waitFor();
  await logIn(page, "app");
  await row(page, "/app/…").click();
  assert.equal(await row(page, "/").count(), 0, "other keys are not shown");
  await row(page, "web.json").click();
  await page.getByLabel("Editing").check();
  const review = () => button(revisionRow(page, before), "Roll back to here").click();
  await review();
  await page.getByText("Permission denied:").waitFor();
  await page.getByRole("button", { name: "Log out app" }).click();
  await logIn(page, "root");
  await row(page, "/").waitFor();
  await page.getByLabel("Editing").check();
  await review();
  await button(page, "Roll back 1 key").click();
  await page.getByRole("definition").getByText("by root").waitFor();
  await close(page);
}

/** The page keeps working when the leader is killed, even if that member served the page. */
async function failover(page) {
  const leader = page.getByRole("listitem").filter({ has: page.getByText("leader", { exact: true }) });
  const name = (await leader.getByRole("heading").textContent()).split(" ")[0];
  const killed = Number(name.slice(1));
  await page.goto(`${endpoints[killed]}/console/#/key/app`);
  await row(page, "/").waitFor();
  process.kill(processes[killed], "SIGKILL");
  await page.getByText("the next failure stops writes.").first().waitFor({ timeout: 40_000 });
  await page.getByText(`cannot reach ${name}: `).first().waitFor();
  assert.ok(!page.url().startsWith(endpoints[killed]), "another member serves the page");
  await row(page, "/").waitFor();
  return killed;
}

/** Regression: without a majority, a new page said that there are no locks and leases, and showed no keys. */
async function lostMajority(page, killed) {
  const last = endpoints.findIndex((endpoint) => page.url().startsWith(endpoint));
  process.kill(processes[3 - killed - last], "SIGKILL");
  await page.getByRole("heading", { name: "1 of 3 members are reachable from here" }).waitFor({ timeout: 40_000 });
  await page.reload();
  await row(page, "/").waitFor();
  await page.getByText("newer changes may be missing").waitFor();
  await goTo(page, "Locks and leases");
  await page.getByText("1 waiting").waitFor();
  await page.getByText("quoratectl locks").waitFor();
  await page.getByText("2 leases", { exact: true }).waitFor();
  await goTo(page, "Redis");
  await page.getByText("1–100 of 100,005").waitFor();
  await goTo(page, "Overview");
  await page.getByText("Connection refused").first().waitFor();
  assert.equal(await page.getByText("leader", { exact: true }).count(), 0);
  await page.context().clearCookies();
  await page.getByRole("alert").getByText(`m${last}: this member has no leader: it does not reach`).waitFor();
}

async function failures(browser) {
  const page = await open(browser, endpoints[0]);
  await logIn(page, "root");
  await lostMajority(page, await failover(page));
}

const browser = await chromium.launch(BROWSER);
try {
  const parts = [fill, overview, looks, keyboard, keys, keyHistory, rollback, rollbackLimits, transfer, longNames];
  for (const part of [...parts, rollouts, users, transferPermissions, allPages, pageLooks, failures]) {
    const begun = Date.now();
    await part(browser);
    console.log(`console: ${part.name}: ok, ${Math.round((Date.now() - begun) / 1000)} s`);
  }
} finally {
  await browser.close();
}
