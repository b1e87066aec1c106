// Tests that a question names its object, and that the answer acts on the state that it showed, or not at all.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { base64, call, endpoints, get, put, remove } from "./clients.js";
import { sendTwice } from "./network.js";
import { button, checkLayouts, close, link, openEditing, outcome } from "./support.js";

const question = (page, name) => page.getByRole("alertdialog", { name });
const shownValue = (within, text) => within.getByRole("region", { name: "Value", exact: true }).getByText(text);

async function deleteAfterSecondWriter(browser) {
  const { revision } = (await put("/ask/a", "seen")).header;
  const page = await openEditing(browser, endpoints[0], "key//ask/a");
  await button(page, "Delete").dblclick();
  const asked = question(page, `Delete /ask/a, as it is at revision ${revision}?`);
  await asked.waitFor();
  await checkLayouts(page, "question");
  await put("/ask/a", "theirs");
  await shownValue(page.locator("article"), "theirs").waitFor();
  await shownValue(asked, "seen").waitFor();
  await button(asked, "Delete").click();
  await outcome(page, "refused", "Another client has changed the key");
  assert.equal(await get("/ask/a"), "theirs");
  await close(page);
}

/** Neither a double click nor a repeated Enter answers the question that its first half has caused. */
async function saveAfterSecondWriter(browser) {
  await put("/ask/b", "seen");
  const page = await openEditing(browser, endpoints[0], "key//ask/b");
  await button(page, "Edit").click();
  await page.getByLabel("New value").fill("mine");
  const { revision } = (await put("/ask/b", "theirs")).header;
  const overwrite = question(page, `Overwrite revision ${revision} of /ask/b?`);
  await button(page, "Save").press("Enter");
  await overwrite.getByText("− theirs").waitFor();
  await checkLayouts(page, "conflict");
  await page.keyboard.press("Enter");
  await overwrite.waitFor({ state: "detached" });
  assert.equal(await get("/ask/b"), "theirs");

  await button(page, "Save").click();
  await overwrite.waitFor();
  await remove("/ask/b");
  await button(overwrite, "Save mine instead").dblclick({ delay: 100 });
  const again = question(page, "/ask/b no longer exists. Create it again?");
  await button(again, "Cancel").click();
  await button(page, "Save").dblclick({ delay: 100 });
  await again.waitFor();
  assert.equal(await get("/ask/b"), undefined);
  await button(again, "Create again").click();
  await outcome(page, "done", "Saved.");
  assert.equal(await get("/ask/b"), "mine");
  await close(page);
}

/** A key that is restored without its lease would block its lock for ever. */
async function restoreLeasedKey(browser) {
  await call("lease/grant", { ID: 0xb, TTL: 600 });
  await put("/ask/lock/b", "holder", { lease: 0xb });
  const page = await openEditing(browser, endpoints[0], "key//ask/lock/b");
  await button(page, "Edit").click();
  await call("lease/revoke", { ID: 0xb });
  await button(page, "Save").click();
  await question(page, "Create it again?").getByText("The key had lease b.").waitFor();
  await page.keyboard.press("Escape");
  await button(page.locator("form"), "Cancel").click();
  await button(page, "Restore this version").click();
  const asked = question(page, "Restore /ask/lock/b without its lease?");
  await asked.getByText("it never expires").waitFor();
  await button(asked, "Cancel").click();
  assert.equal(await get("/ask/lock/b"), undefined);
  await close(page);
}

/** A follower's page leads to the leader's, and a transfer is refused if the leader has changed since the question. */
async function makeLeader(browser) {
  const { members } = await call("cluster/member/list", {});
  const moveTo = (name) => {
    const id = BigInt(members.find((member) => member.name === name).ID).toString(16);
    execFileSync(process.env.QUORATECTL, [`--endpoints=${endpoints}`, "move-leader", id]);
  };
  moveTo("m2");
  const page = await openEditing(browser, endpoints[0], "");
  const card = (name) => page.locator(".card").filter({ has: page.getByRole("heading", { name }) });
  await link(card("m0"), "Make leader on m2's page").waitFor();
  await checkLayouts(page, "follower");
  await link(card("m0"), "Make leader on m2's page").click();
  await page.waitForURL(`${endpoints[2]}/**`);
  await page.getByLabel("Editing").check();
  const asked = question(page, "Make m0 the leader instead of m2?");
  await button(card("m0"), "Make leader").click();
  moveTo("m1");
  await button(asked, "Make leader").click();
  await outcome(card("m0"), "refused", "Not leader");
  await card("m0").getByText("m1's page (no console)").waitFor();
  moveTo("m2");
  await sendTwice(page, "**/transfer-leadership");
  await button(card("m0"), "Make leader").click();
  await button(asked, "Make leader").click();
  await outcome(card("m0"), "done", "Leadership was transferred to m0.");
  await card("m0").getByText("leader", { exact: true }).waitFor();
  moveTo("m2");
  await close(page);
}

/** An export and a rollback of all keys leave the reports of machines alone. */
async function allKeys(browser) {
  const report = "quorate-reports:/ask/#web1/record";
  await put(report, "old");
  const { revision } = (await put("/ask/c", "good")).header;
  await put("/ask/c", "bad");
  await put("/ask/d", "bad");
  await put(report, "new");
  const page = await openEditing(browser, endpoints[0], "prefix/");
  await button(page, "Export as YAML").click();
  await outcome(page, "done", "Left out 1 key below quorate-reports:");
  await button(page.getByRole("listitem", { name: `Revision ${revision}`, exact: true }), "Roll back to here").click();
  const review = page.getByRole("dialog", { name: `Roll back all keys to revision ${revision}` });
  await review.getByText("Left alone: 1 key below quorate-reports:").waitFor();
  await put("/ask/c", "theirs");
  await button(review, "Roll back 2 keys").click();
  await outcome(review, "refused", "Another client has changed a key");
  await button(review, "Review again").click();
  await button(review, "Roll back 2 keys").dblclick({ delay: 100 });
  await outcome(review, "done", "Rolled back 2 keys");
  assert.deepEqual(await Promise.all(["/ask/c", "/ask/d", report].map(get)), ["good", undefined, "new"]);
  await call("kv/deleterange", { key: base64("\0"), range_end: base64("\0") });
  await close(page);
}

export const questions = [deleteAfterSecondWriter, saveAfterSecondWriter, restoreLeasedKey, makeLeader, allKeys];
