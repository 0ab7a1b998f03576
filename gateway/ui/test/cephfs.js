/** Creates a CephFS pool, after a mistake, and a volume in it. The user "tenant" may use only /tenant in "files". */
import assert from "node:assert/strict";

import {
  api,
  button,
  closed,
  expectingFailedRequests,
  field,
  fillDialog,
  follow,
  inBrowser,
  loginLink,
  row,
  screenshot,
  sees,
  volumeRow,
} from "./support.js";

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  await follow(page, "Storage");
  await button(page, "Create pool").click();
  await expectingFailedRequests(async () => {
    await fillDialog(page, { Name: "shared", Driver: "cephfs", "File system": "missing" });
    await sees(page.locator("dialog"), "no file system");
    assert.equal(await field(page, "File system").getAttribute("aria-invalid"), "true");
    assert.equal(await page.locator("dialog legend", { hasText: "Member" }).count(), 0);
    await screenshot(page, "cephfs-form");
    await fillDialog(page, { "File system": "files/tenant/owner", "Ceph user": "tenant" });
    await closed(page);
  });
  await sees(row(page, "cephfs"), "Created");
  await screenshot(page, "cephfs-pool");
  const { config } = await api("/storage-pools/shared");
  assert.deepEqual([config["cephfs.path"], config["cephfs.user.name"]], ["files/tenant/owner", "tenant"]);

  await follow(page, "shared");
  await button(page, "Create volume").click();
  await screenshot(page, "cephfs-volume");
  await fillDialog(page, { Name: "data" });
  await closed(page);
  await sees(volumeRow(page, "data"), "all");
});
