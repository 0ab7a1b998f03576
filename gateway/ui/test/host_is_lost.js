/** node4 never returns. The user promotes a replica, restores two backups, and removes the member. */
import assert from "node:assert/strict";

import { becomesHealthy, look, openAs, press, remedy, viewerOnlyReads } from "./repair_support.js";
import {
  act,
  api,
  button,
  card,
  closed,
  expectingFailedRequests,
  fill,
  fillDialog,
  follow,
  host,
  inBrowser,
  loginLink,
  row,
  sees,
  showInstance,
  tab,
} from "./support.js";

const IS_OFF = "The host node4 is switched off";

/** Without the confirmation, the dialog sends nothing. */
async function confirm(page) {
  const dialog = page.locator("dialog");
  await dialog.getByLabel(IS_OFF).waitFor();
  assert.equal(await dialog.locator("form").evaluate((form) => form.checkValidity()), false);
  await dialog.getByLabel(IS_OFF).check();
  await fillDialog(page);
  await closed(page);
}

async function othersMayNot(open) {
  const viewer = await viewerOnlyReads(open, "covey replica promote db");
  await follow(viewer, "Warnings");
  await row(viewer, "node4").first().waitFor();
  assert.equal(await viewer.locator("td :is(button, .button)").count(), 0);
  const operator = await openAs(open, "operator", "project", "default", "operator");
  for (const page of [viewer, operator]) {
    await showInstance(page, "db", "Replicas");
    await sees(card(page, "Replicas"), "Usable");
    assert.equal(await button(page, "Promote replica").count(), 0);
    await follow(page, "Cluster");
    await row(page, "node4").first().waitFor();
    assert.equal(await button(page, "Reboot hosts").count(), 0);
    await follow(row(page, "node4"), "node4");
    await card(page, "Details").waitFor();
    assert.deepEqual(
      await page.locator(".page-header").getByRole("button").allInnerTexts(),
      page === viewer ? ["View"] : [],
    );
    await page.close();
  }
}

/** The instance's own tabs find out what the advice says with --host-is-off. */
async function tabsOfferTheSame(page) {
  const dialog = page.locator("dialog");
  await showInstance(page, "db", "Replicas");
  await button(page, "Promote replica").click();
  await dialog.getByLabel(IS_OFF).waitFor();
  await button(dialog, "Cancel").click();
  await tab(page, "Summary");
  await follow(page, "Backups");
  await button(row(page, "shop").first(), "Restore").click();
  await fill(dialog, { "Restore as": "original" });
  await sees(dialog, "as the stopped instance shop-lost");
  await dialog.getByLabel(IS_OFF).waitFor();
  await button(dialog, "Cancel").click();
  await follow(page, "Overview");
}

async function promote(page) {
  const dialog = page.locator("dialog");
  await press(page, "Promote replica", "db");
  await sees(dialog, /db would start on node[123]/);
  await sees(dialog, "All changes since then would be lost");
  await sees(dialog, "volume default/data");
  await look(page, "lost-promote");
  await confirm(page);
  assert.equal((await api("/instances/db")).status, "Running");
}

async function restoreInstance(page) {
  await press(page, "Restore backup", "nas shop");
  await sees(page.locator("dialog"), "The backup may lack");
  await look(page, "lost-restore");
  await confirm(page);
}

/** The plan of the removal leads to the copy of each object. */
async function restoreVolumeAndRemove(page) {
  const dialog = page.locator("dialog");
  await press(page, "Remove node4");
  await sees(row(dialog, "Instance scratch"), "Is deleted from the cluster");
  await look(page, "lost-removal");
  await button(row(dialog, "Volume default/photos"), "Restore backup").click();
  await sees(dialog, "as the volume photos-lost");
  await confirm(page);

  await press(page, "Remove node4");
  await sees(dialog, "Volume default/photos-lost");
  await dialog.getByLabel(IS_OFF).check();
  await fillDialog(page, { "Type the member's name": "node3" });
  await sees(dialog, "The confirmation must be “node4”");
  await fillDialog(page, { "Type the member's name": "node4" });
  await closed(page);
}

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  await expectingFailedRequests(async () => {
    await host("cut_power", "node4");
    await remedy(page, "Restore backup", "nas shop");
    await look(page, "lost-details");
    await othersMayNot(open);
    for (const step of [tabsOfferTheSame, promote, restoreInstance, restoreVolumeAndRemove]) {
      await step(page);
    }
    await remedy(page, "Set restricted=true"); // for the operator of this test
    await act(page, card(page, "Health"), "Set restricted=true");
    assert.equal((await api("/projects/default")).config.restricted, "true");
    await remedy(page, "Turn on failover");
    await act(page, card(page, "Health"), "Turn on failover");
    await becomesHealthy(page);
    await page.close();
  });
});
