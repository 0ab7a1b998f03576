/** Creates a dir pool on XFS, which gets a loop file on each member. */
import assert from "node:assert/strict";

import { api, button, closed, fillDialog, follow, inBrowser, loginLink, row, screenshot, sees } from "./support.js";

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  await follow(page, "Storage");
  await button(page, "Create pool").click();
  await fillDialog(page, { Name: "databases", Driver: "dir on XFS (for databases)" });
  await closed(page);
  await sees(row(page, "databases"), "dir on XFS");
  await sees(row(page, "databases"), "Created");
  await screenshot(page, "xfs-pool");
  const { driver, config } = await api("/storage-pools/databases?target=node2");
  assert.deepEqual([driver, config["dir.filesystem"]], ["dir", "xfs"]);
  assert.match(config.source, /\/disks\/databases\.img$/);
});
