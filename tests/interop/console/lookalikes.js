// Tests that names and values look different if they differ, even only in white space or invisible characters.
import assert from "node:assert/strict";
import { endpoints, put, redis } from "./clients.js";
import { button, checkLayouts, close, open, openEditing, row } from "./support.js";

const ALIKE = ["bob", " bob", "bob ", "bob  ", "bob\n", "bob\r\n", "bob\t", "bob\u00a0", "bo\u200bb", "bob\\x0a"];

/** Checks that no two of the `pictures` have the same pixels. */
function checkDistinct(pictures) {
  assert.equal(new Set(pictures.map((picture) => picture.toString("base64"))).size, ALIKE.length);
}

async function names(browser) {
  await redis([["SADD", "alike", ...ALIKE]]);
  await Promise.all(ALIKE.map((name) => put(`names/${name}`, "x")));
  const page = await open(browser, endpoints[0], { address: "key/names/bob", bypassCSP: true });
  const checkTexts = async (locator) => {
    await locator.nth(ALIKE.length - 1).waitFor();
    assert.equal(new Set((await locator.allInnerTexts()).map((text) => text.trim())).size, ALIKE.length);
  };
  await checkTexts(page.getByRole("treeitem", { level: 2 }));
  await page.evaluate(() => location.assign("#/redis/0/alike"));
  const rows = page.getByRole("region", { name: "Elements" }).locator("tbody tr");
  await checkTexts(rows);
  await checkLayouts(page, "members");
  await button(rows.filter({ hasText: "␣bob" }), "Open").click();
  await button(page.getByRole("dialog"), "Hex").click();
  await page.getByText("20 62 6f 62").waitFor();
  await checkLayouts(page, "element");
  await close(page);
}

async function values(browser) {
  await Promise.all(ALIKE.map((value, at) => put(`values/${at}`, value)));
  const page = await open(browser, endpoints[0], { address: "key/values/0" });
  const pictures = [];
  for (const at of ALIKE.keys()) {
    await row(page, String(at)).click();
    const article = page.getByRole("article", { name: `Key values/${at}` });
    await article.getByText("Last change").waitFor();
    pictures.push(await article.getByRole("region", { name: "Value", exact: true }).screenshot());
  }
  checkDistinct(pictures);
  await close(page);
}

async function differences(browser) {
  for (const value of ["abc", "abc\n", '{"a":1}', '{"a": 1}']) {
    await put("spaces", value);
  }
  await put("settings", "port: 80\r\n\thost: a \n");
  const page = await openEditing(browser, endpoints[0], "key/spaces");
  await page.getByText("+ abc↵").waitFor();
  await page.getByText('+ {"a": 1}').waitFor();
  const value = page.locator(".value").filter({ has: page.getByRole("region", { name: "Value", exact: true }) });
  assert.equal(await value.locator("pre").textContent(), '{\n  "a": 1\n}');
  await button(value, "Raw").click();
  await value.getByText('{"a": 1}').waitFor();

  await row(page, "settings").click();
  await page.getByText("Import a file").click();
  const file = { spaces: '{"a": 2}', settings: "port: 80\n\thost: a\n", added: "new ", other: "" };
  const buffer = Buffer.from(JSON.stringify(file));
  await page.getByLabel("YAML or JSON").setInputFiles({ name: "a.json", mimeType: "application/json", buffer });
  for (const line of ['−   "a": 1', '+   "a": 2', "− port: 80\\r", "− →host: a␣", "+ new␣"]) {
    await page.getByRole("dialog").getByText(line).waitFor();
  }
  await checkLayouts(page, "import-values");
  await close(page);
}

/** The output of a failed check keeps its lines. */
async function checkOutput(browser) {
  const record = { revision: 1, seen_revision: 1, seen_keys: 1, error: "first line\nsecond line" };
  await put("quorate-reports:values/#web1/record", JSON.stringify(record));
  const page = await open(browser, endpoints[0], { address: "rollouts" });
  assert.equal(await page.getByText("first line").innerText(), record.error);
  await close(page);
}

export const lookalikes = [names, values, differences, checkOutput];
