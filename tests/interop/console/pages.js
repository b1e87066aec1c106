// Tests the pages of Redis, ZooKeeper, DynamoDB and users, the search for keys, and the overview.
import assert from "node:assert/strict";
import { endpoints } from "./clients.js";
import { HOSTILE, SCRIPT } from "./data.js";
import { button, checkLooks, close, goTo, link, logIn, open, row, search } from "./support.js";

const rowsOf = (page, label) => page.getByRole("region", { name: label, exact: true }).locator("tbody tr");
const shownValue = (page) => page.getByRole("region", { name: "Value", exact: true });
const text = (within, content) => within.getByText(content, { exact: true }).first().waitFor();

/** Turns a page and back. Only one page of a long list is in the document. */
async function checkPaging(within, label, total = "") {
  await text(within, `1–100${total}`);
  const first = await rowsOf(within, label).allTextContents();
  await button(within, "Next").first().click();
  await text(within, `101–200${total}`);
  const second = await rowsOf(within, label).allTextContents();
  assert.equal(new Set([...first, ...second]).size, 200, label);
  await button(within, "Previous").first().click();
  await text(within, `1–100${total}`);
}

/** Searches to the end of a list, and checks the number of results. */
async function checkSearch(page, label, wanted, count) {
  await search(page, label, wanted);
  await text(page, `1–${count}`);
}

async function etcd(page, isRoot) {
  await goTo(page, "etcd");
  await search(page, "Search keys", "many");
  await checkPaging(page, "Matching keys");
  await checkSearch(page, "Search keys", "MANY*9999", 19);
  await link(page, "/many/099999").click();
  await page.getByRole("heading", { name: "/many/099999" }).waitFor();
  if (isRoot) {
    await search(page, "Search keys", "configmap");
    await link(page, "/registry/configmaps/web").click();
    await shownValue(page).getByText("kind: ConfigMap").waitFor();
    await shownValue(page).locator(".token.name", { hasText: "motd" }).waitFor();
    await shownValue(page).getByText(`motd: ${HOSTILE}`).waitFor();
  } else {
    await checkSearch(page, "Search keys", "e", 2);
    await link(page, `/app/${HOSTILE}`).click();
    await text(shownValue(page), SCRIPT);
    await goTo(page, "Locks and leases");
    await text(page, "There are no leases that you may read.");
  }
}

async function redis(page, isRoot) {
  await goTo(page, "Redis");
  await checkPaging(page, "Keys", isRoot ? " of 100,005" : "");
  await checkSearch(page, "Search keys", "app:", 4);
  await rowsOf(page, "Keys").filter({ hasText: HOSTILE }).filter({ hasText: /string\s*9 h/ }).getByRole("link").click();
  await text(shownValue(page), SCRIPT);
  for (const key of ["app:profile", "app:events"]) {
    await link(page, key).click();
    await page.getByRole("article", { name: key }).getByText(SCRIPT).waitFor();
  }
  await link(page, "app:queue").click();
  await checkPaging(page.getByRole("article"), "Elements", " of 100,000");
  await page.evaluate(() => location.assign("#/redis/0/secret"));
  await page.getByRole("article").getByText(isRoot ? "swordfish" : "NOPERM").waitFor();
}

/** Root needs the credentials of an ACL, too. */
async function zookeeper(page, isRoot) {
  await goTo(page, "Locks and leases");
  await page.getByText(isRoot ? "1 ephemeral znode" : "Only root may list sessions.").waitFor();
  await goTo(page, "ZooKeeper");
  await rowsOf(page, "Znodes").filter({ hasText: "private" }).getByText("no access").waitFor();
  await link(page, "many/").click();
  await checkPaging(page, "Znodes");
  await checkSearch(page, "Search this subtree", "9999", 19);
  await link(page, "099999").waitFor();
  await search(page, "Search this subtree", "");
  await link(page, "root/").click();
  await link(page, "app/").click();
  await link(page, HOSTILE).click();
  await text(shownValue(page), SCRIPT);
  await link(page, "leader").click();
  const session = page.locator("dt:text-is('Session') + dd");
  await session.getByText(isRoot ? /^0x\w+ · timeout 40 s · 1 ephemeral znode$/ : /^0x\w+$/).waitFor();
  await text(page.getByRole("list", { name: "ACL" }), "world:anyone");
  await link(page, "root/").click();
  await link(page, "private").click();
  await page.getByRole("article").getByText("does not allow you to read it").waitFor();
  await page.getByLabel("ZooKeeper user").fill("ann");
  await page.getByLabel("ZooKeeper password").fill("secret");
  await button(page, "Use").click();
  await text(shownValue(page), "swordfish");
  await link(page, "needle").waitFor();
}

async function dynamodb(page, isRoot) {
  await goTo(page, "DynamoDB");
  await checkPaging(page.getByRole("article"), "Items", " of 100,001");
  assert.deepEqual(await rowsOf(page, "Tables").allTextContents(), isRoot ? ["app", "secrets"] : ["app"]);
  await checkSearch(page, "Search items", "9999", 19);
  await page.getByLabel("Kind of search").selectOption("partition");
  await search(page, "Search items", HOSTILE);
  await page.getByRole("columnheader", { name: HOSTILE }).waitFor();
  await button(page, HOSTILE).click();
  await shownValue(page).getByText('"total": 12345678901234567890.5').waitFor();
  await shownValue(page).getByText(JSON.stringify(SCRIPT)).waitFor();
  await page.keyboard.press("Escape");
  await page.evaluate(() => location.assign("#/dynamodb/secrets"));
  await (isRoot ? text(page, "No items.") : page.getByRole("article").getByRole("alert").waitFor());
}

async function users(page, isRoot) {
  await goTo(page, "Users and roles");
  await rowsOf(page, "List of roles").filter({ hasText: "Redis database 0 app:*" }).waitFor();
  if (!isRoot) {
    await text(page, "Without the role root, you see only yourself and your roles.");
    await rowsOf(page, "List of users").waitFor();
    assert.deepEqual(await rowsOf(page, "List of users").allTextContents(), ["appapp"]);
    return;
  }
  await text(page, "1–100 of 103");
  await link(page, HOSTILE).click();
  await text(page, "1–1 of 1");
  await text(page, SCRIPT);
  await link(page, "Show all").click();
  for (const noun of ["user", "role"]) {
    // Adding 100,000 of them would take minutes, so the list that the member returns is extended on its way.
    await page.route(`**/auth/${noun}/list`, async (route) => {
      const names = (await (await route.fetch()).json())[`${noun}s`];
      const more = Array.from({ length: 100_000 - names.length }, (_, number) => `zz-${number}`);
      await route.fulfill({ json: { [`${noun}s`]: [...names, ...more] } });
    });
  }
  await button(page, "Refresh").click();
  for (const nouns of ["users", "roles"]) {
    const label = `List of ${nouns}`;
    const list = page.locator(".list").filter({ has: page.getByRole("region", { name: label }) });
    await checkPaging(list, label, " of 100,000");
    await search(page, `Search ${nouns}`, "ZZ-54321");
    await text(list, "zz-54321");
  }
  await page.unrouteAll();
}

/** Every page for root, and then in the same tab for a restricted user, who must see nothing that root has left. */
export async function allPages(browser) {
  const page = await open(browser, endpoints[0]);
  for (const name of ["root", "app"]) {
    await logIn(page, name);
    for (const part of [etcd, redis, zookeeper, dynamodb, users]) {
      await part(page, name === "root");
    }
    await button(page, `Log out ${name}`).click();
  }
  await close(page);
}

/** A browser that opens `/` gets the overview, whose charts show the load from before the page was opened. */
export async function overview(browser) {
  const page = await open(browser, endpoints[1]);
  await page.goto(endpoints[1]);
  for (const api of ["etcd", "Redis", "ZooKeeper", "DynamoDB"]) {
    const card = page.getByRole("listitem").filter({ has: link(page, api) });
    await card.getByText(/^100,0\d\d /).waitFor();
    await card.getByText(/^peak (?!0\/s)/).waitFor();
  }
  await page.goto(`${endpoints[1]}/console/#/key//many/000700`);
  await row(page, "000700").and(page.getByRole("treeitem", { selected: true })).waitFor();
  await page.goBack();
  await page.getByRole("heading", { name: "All is well" }).waitFor();
  await close(page);
}

/** Each page on a phone in one colour scheme, and on a wide screen in the other. */
export async function pageLooks(browser) {
  for (const [width, colorScheme] of [[390, "light"], [1440, "dark"]]) {
    const page = await open(browser, endpoints[0], { viewport: { width, height: 900 }, colorScheme, bypassCSP: true });
    await page.getByText(/^Cluster \w+, member m0$/).waitFor();
    await checkLooks(page, `${width}-login`);
    await logIn(page, "root");
    for (const [address, ...contents] of [
      ["", "follower"],
      ["redis/0/app:profile", "Zoë", "1–100 of 100,005"],
      ["zookeeper/app", "ephemeral"],
      ["dynamodb/app", "1–100 of 100,001"],
      ["leases", "1 waiting"],
      ["users/app", "DynamoDB", "1–100 of 103"],
    ]) {
      await page.evaluate((to) => location.assign(`#/${to}`), address);
      for (const content of contents) {
        await text(page.getByRole("main"), content);
      }
      // Long tables repeat the same row, and checking all of them is slow.
      await checkLooks(page, `${width}-${address.split("/")[0] || "overview"}`, "tbody tr:nth-child(n + 6)");
    }
    const name = await page.getByText("user-000000", { exact: true }).boundingBox();
    assert.ok(name.height < 30, "a short user name has one line");
    await close(page);
  }
}
