/** Follows every link of the web UI while node3 is down. Only requests about its objects may fail, and no screen may
 * keep loading or log an error. */
import assert from "node:assert/strict";

import { acceptFailedRequests, inBrowser, loginLink, until } from "./support.js";

const EXPECTED = ["#/instances/default/away/", "#/instances/default/here/", "/node3", "#/storage/", "#/networks/"];

/** Waits until the screen has all of its responses, and returns its links. */
async function visit(page, hash, pending) {
  await page.evaluate(async (wanted) => {
    globalThis.location.hash = wanted;
    await new Promise((resolve) => globalThis.setTimeout(resolve)); // after the event of the change
    await new Promise((resolve) => globalThis.requestAnimationFrame(() => globalThis.requestAnimationFrame(resolve)));
  }, hash);
  await until(async () => (await page.getByText("Loading…").count()) === 0 && pending.size === 0);
  return page.locator("a[href^='#/']").evaluateAll((all) => all.map((one) => one.getAttribute("href")));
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
  for (const hash of screens) {
    (await visit(page, hash, pending)).forEach((link) => screens.add(link));
  }
  console.error(`${screens.size} screens`);
  for (const part of EXPECTED) {
    assert(
      [...screens].some((hash) => hash.includes(part)),
      `no link led to ${part}`,
    );
  }
});
