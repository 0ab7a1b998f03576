/** The instance "web" runs on node1. Its snapshot has more memory than the project allows now. */
import assert from "node:assert/strict";

import {
  accept,
  act,
  api,
  button,
  closed,
  covey,
  expectingFailedRequests,
  fillDialog,
  hasStatus,
  inBrowser,
  loginLink,
  row,
  screenshot,
  sees,
  showInstance,
} from "./support.js";

async function isRefused(page, reason) {
  const dialog = page.locator("dialog");
  await expectingFailedRequests(async () => {
    await fillDialog(page);
    await sees(dialog, reason);
  });
  assert.doesNotMatch(await dialog.getByRole("alert").innerText(), / --\w|"covey /);
}

async function restoreOnlyData(page) {
  await showInstance(page, "web", "Snapshots");
  await button(row(page, "monday"), "Restore").click();
  await isRefused(page, "limits.memory");
  await screenshot(page, "refusal");
  await accept(page, "Restore only the data");
  assert.equal((await api("/instances/web")).config["limits.memory"], "1GiB");
}

/** The member is evacuated after the dialog has listed it. */
async function moveToEvacuated(page) {
  await showInstance(page, "web", "Summary");
  await button(page, "Move").click();
  await covey("cluster", "evacuate", "node2", "--force");
  await isRefused(page, "Cluster member is evacuated");
  await act(page, page.locator("dialog"), "Return to service");
  assert.equal((await api("/cluster/members/node2")).status, "Online");
}

async function killFrozen(page) {
  await covey("pause", "web");
  await hasStatus(page, "Frozen");
  await button(page, "Stop").click();
  await isRefused(page, "Instance is frozen");
  await sees(page.locator("dialog"), "It loses the data that it has not written yet.");
  await accept(page, "Kill the instance");
  await closed(page);
  await hasStatus(page, "Stopped");
}

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  await restoreOnlyData(page);
  await moveToEvacuated(page);
  await killFrozen(page);
});
