/** Follows every link of the web UI while node3 is down. Only requests about its objects may fail, and no screen may
 * keep loading, log an error, or show an error that is not about node3. */
import assert from "node:assert/strict";

import { acceptFailedRequests, inBrowser, loginLink, until } from "./support.js";

/** These screens show only objects of node3, so they may report that it is offline. */
const NEEDS_LOST = /\/(away|away-data|node3)(\/|$)/;
/** These show only what the database has. */
const STORED = /\/away\/(configuration|snapshot-list|backups|replicas)$/;
const EXPECTED = ["/away/configuration", "#/instances/default/here/", "/node3", "#/storage/", "#/networks/"];

/** Any screen may warn about node3, and a forecast about the loss of a second member. */
function isExpected(hash, text) {
  if (text.startsWith("Quorum is lost")) {
    return hash.includes("what-if");
  }
  const needsLost = NEEDS_LOST.test(hash) && !STORED.test(hash);
  return text.includes("node3") && (needsLost || !text.endsWith("Cluster member node3 is offline"));
}

/** Waits until the screen has all of its responses, and returns its links and its errors. */
async function visit(page, hash, pending) {
  await page.evaluate(async (wanted) => {
    globalThis.location.hash = wanted;
    await new Promise((resolve) => globalThis.setTimeout(resolve)); // after the event of the change
    await new Promise((resolve) => globalThis.requestAnimationFrame(() => globalThis.requestAnimationFrame(resolve)));
  }, hash);
  await until(async () => (await page.getByText("Loading…").count()) === 0 && pending.size === 0);
  return {
    links: await page.locator("a[href^='#/']").evaluateAll((all) => all.map((one) => one.getAttribute("href"))),
    errors: await page.locator("main .notice.bad").allInnerTexts(),
  };
}

await inBrowser(async (open) => {
  acceptFailedRequests(/away|node3/);
  const page = await open(await loginLink("node1"));
  await page.getByRole("link", { name: "Instances", exact: true }).first().waitFor();
  const pending = new Set();
  page.on("request", (request) => pending.add(request));
  page.on("requestfinished", (request) => pending.delete(request));
  page.on("requestfailed", (request) => pending.delete(request));

  const screens = new Set(["#/overview"]);
  const faults = [];
  for (const hash of screens) {
    const { links, errors } = await visit(page, hash, pending);
    links.forEach((link) => screens.add(link));
    faults.push(...errors.filter((text) => !isExpected(hash, text)).map((text) => `${hash}: ${text}`));
  }
  console.error(`${screens.size} screens`);
  assert.deepEqual(faults, []);
  for (const part of EXPECTED) {
    assert(
      [...screens].some((hash) => hash.includes(part)),
      `no link led to ${part}`,
    );
  }
});
