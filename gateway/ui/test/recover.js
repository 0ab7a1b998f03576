/** Restoring from a backup target, with the page on another member than the instance and its volume. */
import assert from "node:assert/strict";

import {
  acceptFailedRequests,
  api,
  button,
  closed,
  closeDialog,
  fill,
  fillDialog,
  follow,
  host,
  inBrowser,
  loginLink,
  row,
  screenshot,
  sees,
  tab,
} from "./support.js";

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  acceptFailedRequests(/\/recover\?/); // the preview of a name that is taken
  await follow(page, "Backups");
  await button(row(page, "web"), "Restore").click();
  await row(page.locator("dialog"), "Volume default/web-copy-data").getByText("New, on node2").waitFor();
  await screenshot(page, "recover-copy");
  await fill(page.locator("dialog"), { Name: "web" });
  await sees(page.locator("dialog"), "already exists");
  await host("hold", "recover:filled");
  await fillDialog(page, { Name: "second", Member: "node1" });
  await sees(page.locator("dialog"), /(Downloading|Restoring) second: /);
  await screenshot(page, "recover-progress");
  await host("release");
  await closed(page);
  const copy = await api("/instances/second");
  assert.deepEqual([copy.location, copy.devices.data.source], ["node1", "second-data"]);

  await follow(page, "Instances");
  await follow(page, "web");
  await tab(page, "Backups");
  await button(page, "Restore the newest").click();
  await fill(page.locator("dialog"), { "Restore as": "original" });
  await row(page.locator("dialog"), "Volume default/data").getByText("Replaced").waitFor();
  await screenshot(page, "recover-in-place");
  await fillDialog(page);
  await closed(page);
  assert.equal(await host("covey", "node1", "config", "get", "web", "user.state"), "saved\n");

  await button(row(page, "monday"), "Restore").click();
  await sees(page.locator("dialog"), "attaches the same volumes");
  await fillDialog(page, { "New name": "third" });
  await sees(page.locator("dialog"), "default/data is now default/third-data");
  await closeDialog(page);
  await closed(page);
  assert.equal((await api("/instances/third")).location, "node2");

  await follow(page, "Overview");
  await row(page, "Backup in a target").getByText(/ ago$/).waitFor(); // the rehearsal

  await host("covey", "node1", "rename", "web", "shop");
  await host("covey", "node1", "backup", "create", "off", "shop");
  await follow(page, "Backups");
  await sees(row(page, "web"), "before a rename or move");
  await button(page, "Clean up").click();
  await row(page.locator("dialog"), "default/web").getByText("Deleted").waitFor();
  await fillDialog(page);
  await closed(page);
  await row(page, "web").waitFor({ state: "detached" });
});
