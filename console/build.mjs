// Builds the console into dist/, which the server embeds, or with --check into node_modules/.dist/.
// With --tests, builds the unit tests into ../target/console-tests/, because `node --test` skips node_modules/.
import { copyFile, mkdir, readFile, rm, writeFile } from "node:fs/promises";
import { build } from "esbuild";

const common = {
  bundle: true,
  format: "esm",
  jsx: "automatic",
  jsxImportSource: "preact",
  loader: { ".txt": "text" },
  logLevel: "warning",
};
const bundled = ["preact", "@preact/signals", "@preact/signals-core", "diff", "yaml"];

async function buildTests() {
  await rm("../target/console-tests", { recursive: true, force: true });
  const entryPoints = ["test/*.test.ts"];
  // Test the same build of the library that the page has.
  const alias = { yaml: "./node_modules/yaml/browser/index.js" };
  await build({
    ...common,
    entryPoints,
    alias,
    outdir: "../target/console-tests",
    platform: "node",
    target: "node26",
  });
}

// The page is one script. A part that was loaded later would be missing after the page's member has failed.
async function buildPage(outdir) {
  await rm(outdir, { recursive: true, force: true });
  await mkdir(outdir);
  await build({
    ...common,
    entryPoints: { console: "src/main.tsx" },
    outdir,
    minify: true,
    legalComments: "none",
    target: ["chrome116", "firefox124", "safari17.4"],
  });
  await build({
    entryPoints: { console: "src/style.css" },
    bundle: true,
    outdir,
    minify: true,
    logLevel: "warning",
  });
  for (const name of ["index.html", "icon.svg"]) {
    await copyFile(`src/${name}`, `${outdir}/${name}`);
  }
  const licenses = bundled.map(async (name) => {
    const text = await readFile(`node_modules/${name}/LICENSE`, "utf8");
    return `${name}\n\n${text.trim()}\n`;
  });
  await writeFile(`${outdir}/licenses.txt`, (await Promise.all(licenses)).join("\n\n"));
}

const outdir = process.argv.includes("--check") ? "node_modules/.dist" : "dist";
await (process.argv.includes("--tests") ? buildTests() : buildPage(outdir));
