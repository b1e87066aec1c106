// Tests what the console says and does when things go wrong, on a small cluster of its own. m1 has no console.
//
// The members must be new and without users. m0 is killed at the end.
import { chromium } from "playwright-core";
import { lookalikes } from "./lookalikes.js";
import { outcomes } from "./outcomes.js";
import { questions } from "./questions.js";
import { staleness } from "./staleness.js";
import { BROWSER } from "./support.js";

const browser = await chromium.launch(BROWSER);
try {
  for (const part of [...questions, ...outcomes, ...lookalikes, ...staleness]) {
    const begun = Date.now();
    await part(browser);
    console.log(`console: ${part.name}: ok, ${Math.round((Date.now() - begun) / 1000)} s`);
  }
} finally {
  await browser.close();
}
