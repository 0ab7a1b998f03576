/** An open page while members are killed. */
import assert from "node:assert/strict";

import {
  act,
  expectingFailedRequests,
  field,
  follow,
  host,
  inBrowser,
  loginLink,
  row,
  screenshot,
  sees,
} from "./support.js";

await inBrowser(async (open) => {
  const leader = await host("leader");
  const [serving, third] = ["node1", "node2", "node3"].filter((name) => name !== leader);
  const covey = (...words) => host("covey", serving, ...words);
  await covey("launch", "busybox", "stranded", "--target", leader);
  await covey("launch", "busybox", "healthy", "--target", third);
  const page = await open(await loginLink(serving));
  await follow(page, "Instances");
  await row(page, "stranded").getByText("Running").waitFor();

  await expectingFailedRequests(async () => {
    // The leader is also the member of an instance.
    await covey("profile", "create", "before");
    await host("kill", leader);
    await covey("profile", "create", "after");
    await row(page, "stranded").getByText("Error").waitFor(); // long before the member counts as offline
    await covey("config", "set", "cluster.offline_threshold=11");
    await sees(page, `Offline: ${leader}`);
    await row(page, "stranded").getByText("Offline").waitFor();
    await page.getByRole("link", { name: /^Show (the|\d+) incident/ }).waitFor();
    await screenshot(page, "member-offline");

    // Healing changes the member's status to Evacuated, but it is still down.
    // A loopback address answers pings, which prevents healing, so the test writes the same rows.
    const sql = (text) => covey("admin", "sql", "global", `${text} WHERE name = '${leader}'`);
    await sql("UPDATE nodes SET state = 2");
    await sql("INSERT INTO nodes_healed SELECT id FROM nodes");
    await follow(page, "Warnings");
    await sees(row(page, "Offline cluster member"), `covey cluster restore ${leader}`);
    await screenshot(page, "warnings");
    assert.equal(await row(page, "backup.yaml").count(), 0, "a dead member is blamed on its disk");
    await follow(page, "Cluster");
    await row(page, leader).getByText("Evacuated").waitFor();
    await sees(page, `Offline: ${leader}`);
    await follow(page, "Instances");
    await row(page, "stranded").getByText("Offline").waitFor();
    await field(page, "Select healthy").check();
    await act(page, page, "Stop", { Method: "force" });
    await row(page, "healthy").getByText("Stopped").waitFor();
    await follow(page, "stranded");
    await sees(page, `Its member ${leader} is offline`);

    await follow(page, "Activity");
    await field(page, "Filter events").fill("profile-created");
    await sees(page, "profiles/after");
    const entries = await page.getByRole("listitem").allInnerTexts();
    assert.deepEqual(
      entries.map((text) => /profiles\/(\w+)/.exec(text)?.[1]),
      ["after", "before"],
    );

    await follow(page, "Instances");
    await host("kill", third);
    await sees(page, "The cluster has no leader");
    await row(page, "healthy").waitFor();
    await host("start", leader);
    await row(page, "stranded").getByText("Running").waitFor();
    // The new leader does not know a member's instances until that member reports, which causes no event.
    await row(page, "healthy")
      .getByText(/Error|Offline/)
      .waitFor();
    await host("start", third);
    await row(page, "healthy").getByText("Stopped").waitFor();
    await sees(page, `${leader} is back, and has not been restored`);
    await covey("cluster", "restore", leader, "--force");

    // Changes that are made while the page's own member is down appear when it returns.
    await host("kill", serving);
    await sees(page, "which serves this page, does not respond");
    const other = await page.getByRole("link", { name: `Continue on ${third}` }).getAttribute("href");
    assert.equal(new URL(other).origin, new URL(await loginLink(third)).origin);
    await host("covey", third, "init", "busybox", "newcomer", "--target", third);
    await host("start", serving);
    await row(page, "newcomer").waitFor();
    await page.getByRole("alert").first().waitFor({ state: "detached" });
    await follow(page, "Activity");
    await sees(page, /instances\/newcomer|Events may be missing/);

    // The login moves with the user, although the browser has no cookie for the other member.
    await follow(page, "Instances");
    await host("kill", serving);
    await follow(page, `Continue on ${third}`);
    await page.waitForURL(`${new URL(other).origin}/ui/#/instances`);
    await row(page, "newcomer").waitFor();
    await page.close();
  });
});
