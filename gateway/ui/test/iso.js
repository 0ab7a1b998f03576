/** Uploads an ISO image and a disk, launches a machine from the image, and attaches both with the pickers. */
import assert from "node:assert/strict";

import {
  act,
  api,
  button,
  closed,
  covey,
  field,
  fill,
  fillDialog,
  follow,
  hasStatus,
  host,
  inBrowser,
  loginLink,
  row,
  screenshot,
  showInstance,
  until,
  volumeRow,
} from "./support.js";

const hasBooted = async () => (await covey("console", "v1", "--show-log")).includes("ready");

async function upload(page, file, values) {
  await button(page, "Upload").click();
  await field(page, "File").setInputFiles(file);
  await fill(page, values);
  await screenshot(page, `upload-${values.Name}`);
  await fillDialog(page);
  await closed(page);
}

await inBrowser(async (open) => {
  const { iso, disk } = await host("files");
  const page = await open(await loginLink("node1"));
  await follow(page, "Storage");
  await follow(page, "default");
  await upload(page, iso, { Name: "setup", Contents: "iso", Member: "node2" });
  await upload(page, disk, { Name: "imported", Member: "node2" });
  await act(page, volumeRow(page, "setup"), "Copy", { "New name": "spare", Member: "node1" });
  const volumes = await api("/storage-pools/default/volumes/custom?recursion=1");
  assert.deepEqual(volumes.map(({ name, content_type: type, location }) => `${name} ${type} ${location}`).sort(), [
    "imported block node2",
    "setup iso node2",
    "spare iso node1",
  ]);
  await screenshot(page, "volumes");

  // A new row above must not give the focused button to another volume.
  await button(volumeRow(page, "setup"), "Delete").focus();
  await covey("storage", "volume", "create", "default", "archive", "--target", "node1");
  await volumeRow(page, "archive").waitFor();
  assert.equal(await volumeRow(page, "setup").locator("button:focus").textContent(), "Delete");

  await follow(page, "Instances");
  await follow(page, "Launch");
  await fill(page, { Name: "v1", Image: "empty", "ISO image": "default/setup" });
  await screenshot(page, "launch-iso");
  await button(page, "Launch").click();
  await hasStatus(page, "Running");
  await until(hasBooted);

  await showInstance(page, "v1", "Summary");
  await act(page, page, "Stop", { Method: "force" });
  await act(page, row(page, "source=setup"), "Detach");
  await row(page, "source=setup").waitFor({ state: "detached" });
  await button(page, "Attach ISO image").click();
  await fill(page, { "ISO image": "default/setup" });
  await screenshot(page, "attach-iso");
  await fillDialog(page);
  await closed(page);
  await act(page, page, "Attach volume", { Volume: "default/imported" });
  assert.deepEqual((await api("/instances/v1")).devices, {
    imported: { type: "disk", pool: "default", source: "imported" },
    setup: { type: "disk", pool: "default", source: "setup", "boot.priority": "10" },
  });
  await button(page, "Start").click();
  await hasStatus(page, "Running");
});
