// Tests the page of rollouts, with reports that are written as the manual describes them.
import assert from "node:assert/strict";
import { base64, call, endpoints, put } from "./clients.js";
import { SCRIPT } from "./data.js";
import { checkLooks, close, goTo, open } from "./support.js";

export async function rollouts(browser) {
  const revision = Number((await put("rollout/a", "1")).header.revision);
  const { ID } = await call("lease/grant", { TTL: 3600 });
  const report = async (name, changes) => {
    const record = { revision, seen_revision: revision, seen_keys: 1, ...changes };
    await put(`quorate-reports:rollout/#${name}/record`, JSON.stringify(record));
    await put(`quorate-reports:rollout/#${name}/alive`, "", { lease: ID });
  };
  await report("web1", {});
  await report("web2", { error: SCRIPT });
  await report("web3", { seen_keys: 2 });
  await report("web4", { error: {} });

  const page = await open(browser, endpoints[0], { bypassCSP: true });
  await goTo(page, "Rollouts");
  await page.getByText("1 rejected, 2 behind, 1 current").waitFor();
  await page.getByRole("row", { name: /web2/ }).getByText(SCRIPT, { exact: true }).waitFor();
  assert.notEqual(await page.title(), "hacked");
  await checkLooks(page, "1440-rollouts");
  await page.setViewportSize({ width: 390, height: 900 });
  await checkLooks(page, "390-rollouts");
  await call("lease/revoke", { ID });
  await page.getByText("4 gone").waitFor();

  for (const [key, end] of [["quorate-reports:", "quorate-reports;"], ["rollout/", "rollout0"]]) {
    await call("kv/deleterange", { key: base64(key), range_end: base64(end) });
  }
  await page.getByText("There are no reports").waitFor();
  await close(page);
}
