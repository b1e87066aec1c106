// What the tests of all pages share.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

export const BROWSER = {
  executablePath: process.env.CHROMIUM,
  args: [
    "--disable-gpu",
    "--disable-quic",
    "--disable-background-networking",
    "--disable-component-update",
    // Despite the flags above, a browser with a profile tries to reach its vendor's services.
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.0.0.1",
  ],
};

/** Opens a page whose errors fail the test, except network errors, which are expected when a member is killed. */
export async function open(browser, url, { address = "", ...options } = {}) {
  const context = await browser.newContext({ viewport: { width: 1440, height: 900 }, ...options });
  const page = await context.newPage();
  page.setDefaultTimeout(60_000);
  page.problems = [];
  page.on("pageerror", (error) => page.problems.push(error.message));
  page.on("console", (message) => {
    if (message.type() === "error" && !message.text().startsWith("Failed to load resource")) {
      page.problems.push(message.text());
    }
  });
  await page.goto(`${url}/console/#/${address}`);
  return page;
}

export const row = (page, name) => page.getByRole("treeitem").filter({ has: page.getByText(name, { exact: true }) });

export const button = (within, name) => within.getByRole("button", { name, exact: true });

export const link = (within, name) => within.getByRole("link", { name, exact: true });

/** Follows a link of the navigation. */
export const goTo = (page, name) => link(page.getByRole("navigation", { name: "Pages" }), name).click();

export async function search(page, label, text) {
  await page.getByLabel(label).fill(text);
  await page.getByLabel(label).press("Enter");
}

export async function logIn(page, name, password = "secret") {
  await page.getByLabel("User name").fill(name);
  await page.getByLabel("Password", { exact: true }).fill(password);
  await button(page, "Log in").click();
}

/** Closes a page. It must have had no errors, and no name or value must have run as a script. */
export async function close(page) {
  assert.deepEqual(page.problems, []);
  assert.equal(await page.title(), "Quorate");
  await page.context().close();
}

/** No content is cut off, and contrast and accessible names conform to WCAG 2.2 AA, except in `skipped`. */
export async function checkLooks(page, name, skipped = "noscript") {
  if (process.env.CONSOLE_PICTURES) {
    await page.screenshot({ path: `${process.env.CONSOLE_PICTURES}/${name}.png`, fullPage: true });
  }
  const wide = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
  assert.ok(wide <= 0, `the page is ${wide} pixels too wide: ${name}`);
  await page.evaluate(axe);
  const tags = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"];
  const { violations } = await page.evaluate(
    ([runOnly, exclude]) => globalThis.axe.run({ exclude }, { runOnly }),
    [tags, skipped],
  );
  const found = violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => node.html).join(" ")}`);
  assert.deepEqual(found, [], name);
}

/** Checks the looks of the page as it is now: on a phone and on a wide screen, in both colour schemes. */
export async function checkLayouts(page, name) {
  for (const [width, colorScheme] of [[390, "dark"], [1440, "light"]]) {
    await page.setViewportSize({ width, height: 900 });
    await page.emulateMedia({ colorScheme });
    await checkLooks(page, `${width}-${colorScheme}-${name}`);
  }
}

/** Opens a page with editing on. */
export async function openEditing(browser, url, address) {
  const page = await open(browser, url, { address, bypassCSP: true });
  await page.getByLabel("Editing").check();
  return page;
}

/** Waits for an outcome in `state` that contains `text`. */
export const outcome = (within, state, text) => within.locator(`.outcome.${state}`, { hasText: text }).waitFor();
