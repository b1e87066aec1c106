// Tests the page of rollouts, with reports and turns that are written as the manual describes them, and the edits that
// lead to it.
import assert from "node:assert/strict";
import { base64, call, endpoints, get, put, remove } from "./clients.js";
import { SCRIPT } from "./data.js";
import { button, checkLooks, close, goTo, link, open } from "./support.js";

const REPORTS = "quorate-reports:rollout/#";
const LONG_ERROR = "nginx: [emerg] invalid number of arguments in /etc/nginx/conf.d/site.conf:12 ".repeat(6);

const turn = (slot, name, changes = {}) =>
  put(`${REPORTS}/turns/${slot}`, JSON.stringify({ name, id: "9f", seen_revision: 1, seen_keys: 1, ...changes }));

/** Checks the page on a phone and on a wide screen. No name may be broken by the error next to it. */
async function checkWidths(page, name) {
  for (const width of [390, 1440]) {
    await page.setViewportSize({ width, height: 900 });
    await checkLooks(page, `${width}-${name}`);
    const lines = await page.getByRole("cell", { name: "web0", exact: true }).evaluate((cell) => {
      const range = document.createRange();
      range.selectNodeContents(cell.firstChild);
      return range.getClientRects().length;
    });
    assert.equal(lines, 1, `the lines of a name at ${width} pixels`);
  }
}

/** Broken JSON needs a confirmation, and each kind of write links to the rollout. */
async function edits(page) {
  const follow = (within) => link(within, "Follow the rollout of rollout/");
  await page.goto(`${endpoints[0]}/console/#/key/rollout/a`);
  await page.getByLabel("Editing").check();
  await button(page, "Edit").click();
  await page.getByLabel("New value").fill('{"rate": 10,');
  await button(page, "Save").click();
  await page.getByRole("alertdialog", { name: "The old value is JSON, but the new one is not." }).waitFor();
  await checkLooks(page, "1440-broken-json");
  await button(page.getByRole("alertdialog"), "Cancel").click();
  assert.equal(await page.getByLabel("New value").inputValue(), '{"rate": 10,');
  assert.equal(await get("rollout/a"), '{"rate": 5}');
  await button(page, "Save").click();
  await button(page, "Save anyway").click();
  await follow(page).waitFor();
  assert.equal(await get("rollout/a"), '{"rate": 10,');

  const dialog = page.getByRole("dialog");
  await page.getByText('+ {"rate": 10,').waitFor();
  await button(page, "Roll back to here").last().click();
  await button(page, "Roll back 1 key").click();
  await follow(dialog).waitFor();
  await button(dialog, "Close").click();

  await page.getByText("Import a file").click();
  const file = { name: "a.yaml", mimeType: "text/yaml", buffer: Buffer.from("rollout/a: '{'") };
  await page.locator("input[type=file]").setInputFiles(file);
  await dialog.getByText("This replaces JSON with something else in 1 key, such as rollout/a.").waitFor();
  await button(page, "Import 1 key").click();
  await follow(dialog).waitFor();
  await checkLooks(page, "1440-rollout-links");
  await follow(dialog).click();
  await page.getByText("5 behind").waitFor();
  await link(page, "All prefixes").click();
}

async function turns(page, lease) {
  await turn(0, "web1");
  await put(`${REPORTS}/turns/0/alive`, "", { lease });
  await put(`${REPORTS}/queue/5-1`, "web3", { lease });
  await page.getByText("Applying a change: web1").waitFor();
  await page.getByText("Waiting for a turn: 1 machine").waitFor();
  await turn(0, "web1", { error: LONG_ERROR, retrying: true });
  await page.getByText("web1 has failed, and is trying again.").waitFor();
  assert.equal(await page.getByText("The rollout has stopped").count(), 0);
  await turn(0, "web1", { error: SCRIPT });
  const failure = page.getByRole("listitem").filter({ hasText: "The rollout has stopped: web1 has failed" });
  await failure.getByText(SCRIPT, { exact: true }).waitFor();
  await failure.getByText("quoratectl rollout rollout/ --give-up=web1").waitFor();
  await remove(`${REPORTS}/turns/0/alive`);
  await page.getByText("web1 has died, hangs or is cut off in its turn.").waitFor();

  await turn(1, SCRIPT);
  await turn(2, "web0", { error: LONG_ERROR, retrying: true });
  await put(`${REPORTS}/turns/2/alive`, "", { lease });
  await put(`${REPORTS}web2/given-up`, "");
  await page.getByRole("row", { name: /web2/ }).getByText("given up").waitFor();
  await page.getByText(`${SCRIPT} has died`).waitFor();
  await page.getByText("1 gone, 5 behind").waitFor();
  await checkWidths(page, "turns");
  await put(`${REPORTS}/turns/~1f`, "{");
  await page.getByText("quoratectl rollout rollout/ --give-up='~1f'").waitFor();
}

/** With 1,000 more machines, of which 50 have a turn, the lists stay short. */
async function fleet(page, lease) {
  const request = (key, value) => ({ request_put: { key: base64(REPORTS + key), value: base64(value), lease } });
  for (let first = 0; first < 1000; first += 25) {
    const success = Array.from({ length: 25 }, (_, at) => first + at).flatMap((number) => {
      const name = `node${number}`;
      const stored = JSON.stringify({ name, id: "9f", revision: 1, seen_revision: 1, seen_keys: 1 });
      const slot = `/turns/${10 + number}`;
      const place =
        number < 50 ? [request(slot, stored), request(`${slot}/alive`, "")] : [request(`/queue/6-${number}`, name)];
      return [request(`${name}/record`, stored), request(`${name}/alive`, ""), ...place];
    });
    await call("kv/txn", { success });
  }
  await page.getByText("Waiting for a turn: 951 machines").waitFor();
  await page.getByText("2 gone, 1,005 behind").waitFor();
  assert.equal(await page.getByRole("row").count(), 51);
  await checkLooks(page, "1440-fleet");
  await button(page, "Show 40 more").click();
  await page.getByText(/Applying a change: .*node49/).waitFor();
}

export async function rollouts(browser) {
  const revision = Number((await put("rollout/a", '{"rate": 5}')).header.revision);
  const { ID } = await call("lease/grant", { TTL: 3600 });
  const report = async (name, changes) => {
    const record = { revision, seen_revision: revision, seen_keys: 1, ...changes };
    await put(`${REPORTS}${name}/record`, JSON.stringify(record));
    await put(`${REPORTS}${name}/alive`, "", { lease: ID });
  };
  await report("web0", { error: LONG_ERROR });
  await report("web1", {});
  await report("web2", { error: SCRIPT });
  await report("web3", { seen_keys: 2 });
  await report("web4", { error: {} });

  const page = await open(browser, endpoints[0], { bypassCSP: true });
  await goTo(page, "Rollouts");
  await page.getByText("2 rejected, 2 behind, 1 current").waitFor();
  await page.getByRole("row", { name: /web2/ }).getByText(SCRIPT, { exact: true }).waitFor();
  assert.notEqual(await page.title(), "hacked");
  await checkWidths(page, "rollouts");
  await edits(page);
  await turns(page, ID);
  await fleet(page, ID);
  await call("lease/revoke", { ID });
  await page.getByText("7 gone", { exact: true }).waitFor();

  for (const [key, end] of [["quorate-reports:", "quorate-reports;"], ["rollout/", "rollout0"]]) {
    await call("kv/deleterange", { key: base64(key), range_end: base64(end) });
  }
  await page.getByText("There are no reports").waitFor();
  await close(page);
}
