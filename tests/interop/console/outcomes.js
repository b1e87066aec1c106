// Tests that an action is sent once and shows its outcome, and that drafts are not lost.
import assert from "node:assert/strict";
import { endpoints, get, put } from "./clients.js";
import { hold, loseResponse, refuse, sendTwice } from "./network.js";
import { button, checkLayouts, close, goTo, openEditing, outcome, row } from "./support.js";

const WRITE = "**/v3/kv/txn";

const tray = (page) => page.getByRole("list", { name: "Outcomes and drafts" });

/** Opens `key`, which has no slash: the tree counts the keys of folders with transactions, too. */
async function openDraft(browser, key, text) {
  await put(key, "old");
  const page = await openEditing(browser, endpoints[0], `key/${key}`);
  await button(page, "Edit").click();
  await page.getByLabel("New value").fill(text);
  return page;
}

async function slowResponse(browser) {
  const page = await openDraft(browser, "slow", "first");
  const saving = await hold(page, WRITE);
  await button(page, "Save").dblclick();
  await outcome(page, "busy", "Waiting for the member");
  await saving.received;
  await page.getByLabel("New value").evaluate((field) => field.form.requestSubmit());
  saving.release();
  await outcome(page, "done", "Saved.");
  assert.equal(saving.count, 1);
  await page.getByRole("region", { name: "Value", exact: true }).getByText("first").waitFor();
  await button(page, "Edit").click();
  await page.getByLabel("New value").waitFor();
  assert.equal(await page.getByText("Saved.").count(), 0, "an old outcome is not shown under a new draft");

  const creating = await hold(page, WRITE);
  await page.getByText("Create a key").click();
  await page.getByLabel("New key").fill("created");
  await button(page, "Create").dblclick();
  await creating.received;
  await goTo(page, "Overview");
  await outcome(tray(page), "busy", "Waiting for the member");
  creating.release();
  await outcome(tray(page).getByRole("listitem").filter({ hasText: "Create created" }), "done", "Created.");
  assert.equal(creating.count, 1);
  await close(page);
}

/** Regression: a form that was opened again took input during its write, whose end then discarded that input. */
async function returnDuringWrite(browser) {
  const page = await openDraft(browser, "return", "first");
  const saving = await hold(page, WRITE);
  await button(page, "Save").click();
  await saving.received;
  await goTo(page, "Overview");
  await button(tray(page), "Continue").click();
  await outcome(page.locator("article"), "busy", "Waiting for the member");
  assert.ok(await button(page, "Save").isDisabled());
  assert.ok(!(await page.getByLabel("New value").isEditable()));
  saving.release();
  await outcome(page.locator("article"), "done", "Saved.");
  await close(page);
}

async function lostResponse(browser) {
  const page = await openDraft(browser, "lost", "first");
  await loseResponse(page, WRITE);
  await button(page, "Save").click();
  await outcome(page, "unknown", "The outcome is unknown");
  await checkLayouts(page, "unknown");
  await button(page, "Save").click();
  await outcome(page, "done", "The key already has this value");

  await page.getByRole("region", { name: "Value", exact: true }).getByText("first").waitFor();
  await button(page, "Edit").click();
  await page.getByLabel("New value").fill("second");
  await loseResponse(page, WRITE);
  await button(page, "Save").click();
  await outcome(page, "unknown", "The outcome is unknown");
  await page.getByLabel("New value").fill("third");
  await button(page, "Save").click();
  await outcome(page, "refused", "Your earlier write has taken effect");
  await refuse(page, WRITE, 403, "etcdserver: permission denied");
  await button(page, "Save mine instead").click();
  await outcome(page, "refused", "Permission denied. Nothing was changed.");
  assert.deepEqual([await get("lost"), await page.getByLabel("New value").inputValue()], ["second", "third"]);
  await close(page);
}

async function lostImport(browser) {
  const page = await openEditing(browser, endpoints[0], "keys");
  await page.getByText("Import a file").click();
  const file = { name: "a.yaml", mimeType: "text/yaml", buffer: Buffer.from("imported: x") };
  await page.getByLabel("YAML or JSON").setInputFiles(file);
  await button(page, "Import 1 key").waitFor();
  await loseResponse(page, WRITE);
  await button(page, "Import 1 key").dblclick({ delay: 100 });
  await outcome(page, "unknown", "The import did not finish");
  await page.getByText("Either all written or none: 1 key, imported").waitFor();
  await button(page, "Review again").click();
  await page.getByText("Nothing to import").waitFor();
  await close(page);
}

/** A write that the browser has repeated is not mistaken for that of another client. */
async function repeatedRequest(browser) {
  const page = await openDraft(browser, "twice", "new");
  await sendTwice(page, WRITE);
  await button(page, "Save").click();
  await outcome(page, "done", "Saved.");
  await page.getByText("+ new").waitFor();
  await button(page, "Roll back to here").last().click();
  await button(page, "Roll back 1 key").waitFor();
  await sendTwice(page, "**/v3/history/rollback");
  await button(page, "Roll back 1 key").click();
  await outcome(page, "done", "The keys are now as they were at revision");
  assert.equal(await get("twice"), "old");
  await close(page);
}

/** A draft outlasts a visit elsewhere and a pause in editing. A reload and *Cancel* ask first. */
async function keptDraft(browser) {
  const page = await openDraft(browser, "draft", "typed");
  await row(page, "lost").click();
  await page.getByLabel("Editing").uncheck();
  await tray(page).getByText("Unsaved changes to draft").waitFor();
  await checkLayouts(page, "tray");
  await page.evaluate(() => scrollTo(0, document.body.scrollHeight));
  const footer = await page.locator("footer").boundingBox();
  assert.ok(footer.y + footer.height < (await tray(page).boundingBox()).y, "the tray covers nothing for good");
  const asking = page.waitForEvent("dialog");
  await page.evaluate(() => void setTimeout(() => location.reload()));
  const prompt = await asking;
  assert.equal(prompt.type(), "beforeunload");
  await prompt.dismiss();
  await button(tray(page), "Continue").click();
  assert.equal(await page.getByLabel("New value").inputValue(), "typed");
  await button(page, "Cancel").click();
  await button(page.getByRole("alertdialog", { name: "Discard your unsaved changes to draft?" }), "Discard").click();
  await button(page, "Edit").waitFor();
  await close(page);
}

/** A long value can be edited. For one that cannot, the page says why, and its commands work for a key with a dash. */
async function editable(browser) {
  await put("long", "x".repeat(100_000));
  await put("-mixed", "a\r\nb\n");
  const page = await openEditing(browser, endpoints[0], "key/long");
  await button(page, "Edit").click();
  assert.equal((await page.getByLabel("New value").inputValue()).length, 100_000);
  await row(page, "-mixed").click();
  await page.getByText("a text field would change its line endings").waitFor();
  assert.ok(await button(page, "Edit").isDisabled());
  for (const verb of ["get", "history", "put"]) {
    await page.getByText(`quoratectl ${verb} -- -mixed`).waitFor();
  }
  await close(page);
}

export const outcomes = [
  slowResponse,
  returnDuringWrite,
  lostResponse,
  lostImport,
  repeatedRequest,
  keptDraft,
  editable,
];
