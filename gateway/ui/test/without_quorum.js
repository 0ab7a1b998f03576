/** Visits every screen after two of three hosts have lost power. Each must say so, must not wait for the leader, and
 * must neither present a remembered state as current nor offer a change. */
import assert from "node:assert/strict";

import { followAllLinks, saveScreen, show } from "./crawl.js";
import { card, expectingFailedRequests, follow, host, inBrowser, loginLink, row, sees, until } from "./support.js";

/** The screen of the outage, which shows only present answers. */
const CURRENT = ["#/", "#/overview"];

function faultsOf(main) {
  const texts = (selector, isFault) => [...main.querySelectorAll(selector)].filter(isFault).map((one) => one.innerText);
  const isUnmarked = (one) => globalThis.getComputedStyle(one, "::before").content !== '"was"';
  return [
    ...texts(".status", isUnmarked).map((text) => `the state "${text}" looks current`),
    ...texts(".loading", () => true).map(() => "it keeps loading"),
    ...texts(".empty strong", (one) => /not found|Loading/.test(one.innerText)).map((text) => `it says "${text}"`),
    ...texts(".actions button:enabled", (one) => !/^(View|Search|Refresh)$/.test(one.innerText)).map(
      (text) => `it offers "${text}"`,
    ),
  ];
}

/** Reads that wait for a leader must leave some of the browser's six connections to the status. */
async function leavesConnectionsFree(page, screens) {
  const waiting = [];
  const needsLeader = ({ pathname }) => /^\/1\.0\/(?!status$|cluster\/members$|auth\/identit)/.test(pathname);
  await page.route(needsLeader, (route) => waiting.push(route));
  for (const hash of screens) {
    await show(page, hash);
  }
  assert(waiting.length <= 2, waiting.map((route) => route.request().url()).join("\n"));
  await Promise.all(waiting.map((route) => route.continue()));
  await page.unroute(needsLeader);
}

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  await follow(page, "Instances");
  await expectingFailedRequests(async () => {
    const screens = await followAllLinks(page, () => until(async () => (await page.locator(".loading").count()) === 0));
    await show(page, "#/overview");
    await host("cut_power", "node2");
    await host("cut_power", "node3");
    await sees(page, "Members that answer: 1 of 3");
    await sees(card(page, "Instances"), "The state of the instances on node2 and node3 is unknown");
    await saveScreen(page, "alone", "#/overview");
    // At once, because the status can report the outage seconds before a read of the member list gives up.
    await leavesConnectionsFree(page, ["#/storage/default", "#/backups", "#/networks", "#/images", "#/alerts"]);

    const faults = [];
    for (const hash of [...screens].filter((one) => !CURRENT.includes(one))) {
      await show(page, hash);
      await sees(page.locator("main > .notice").first(), "No answer from: node2, node3");
      faults.push(...(await page.locator("main").evaluate(faultsOf)).map((text) => `${hash}: ${text}`));
      await saveScreen(page, "alone", hash);
    }
    console.error(`${screens.size} screens`);
    assert(faults.length === 0, faults.join("\n"));
    assert(screens.has("#/cluster/members/node3") && screens.has("#/storage/default"));

    await show(page, "#/cluster");
    await sees(row(page, "node3"), "Does not answer now");
    assert.equal(await card(page, "Members").getByText("leader").count(), 0);

    await show(page, "#/profiles");
    await host("start", "node2");
    await row(page, "default").getByRole("button", { name: "Edit" }).waitFor();
    await page.close();
  });
});
