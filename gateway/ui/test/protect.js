/** The dialog that protects instances, and the editors' care for unsaved and concurrent work. */
import assert from "node:assert/strict";

import {
  WINDOW,
  acceptFailedRequests,
  api,
  button,
  card,
  closeDialog,
  closed,
  field,
  fill,
  fillDialog,
  follow,
  host,
  inBrowser,
  inside,
  loginLink,
  row,
  screenshot,
  sees,
} from "./support.js";

/** The instance's member is online, so nobody has to confirm that its host is off. */
async function promotion(page) {
  const dialog = page.locator("dialog");
  const { location } = await api("/instances/db");
  await follow(page, "Replicas");
  await button(page, "Promote replica").click();
  await sees(dialog, `${location} is online, and first stops the instance by force`);
  await sees(dialog, "All changes since then would be lost");
  assert.doesNotMatch(await dialog.innerText(), /last heard|host-is-off/);
  assert.equal(await dialog.getByRole("checkbox").count(), 0);
  await screenshot(page, "promote-online");
  await fillDialog(page);
  await closed(page);
  const promoted = await api("/instances/db");
  assert.deepEqual([promoted.status, promoted.location === location], ["Running", false]);
  assert.equal((await api("/instances/db-lost")).location, location);
  acceptFailedRequests(/\/instances\/db-lost\?/); // the deletion overtakes a refresh
  await host("covey", "node1", "delete", "db-lost");
  await host("covey", "node1", "storage", "volume", "delete", "default", "data-lost");
  await host("covey", "node1", "cluster", "wait");
  await follow(page, "Summary");
}

async function protection(page) {
  const dialog = page.locator("dialog");
  acceptFailedRequests(/\/protection\?project=default$/); // the previews that are refused
  await follow(page, "Instances");
  await field(page, "Select all").check();
  await button(page, "Protect").click();
  await sees(dialog, "2 other members keep a replica, with the volume default/data");
  await sees(dialog, "Fencing: ");
  await screenshot(page, "protect-plan");
  await fill(dialog, { "Replicas for failover": "(none)", Backups: "(none)" });
  await sees(dialog, "nothing to set up");
  assert(await button(dialog, "Protect").isDisabled());
  await fill(dialog, { "Replicas for failover": "1", "Updates of the replicas": "15" });
  await sees(dialog, "A loss of less than a minute needs btrfs, ZFS or XFS");
  await fill(dialog, { "Updates of the replicas": "900" });
  await sees(dialog, "within 15 min of a change");
  await screenshot(page, "protect-loss");
  await fillDialog(page, { Backups: "@hourly", "Backups to keep": "24" });
  await sees(field(dialog, "db"), "It would fail over after about 60 s");
  await sees(field(dialog, "web"), "Its backup in offsite");
  await screenshot(page, "protect-result");
  await closeDialog(page);
  const { config } = await api("/instances/db");
  assert.deepEqual([config["replica.members"], config["backups.keep"]], ["1", "24"]);
  assert.equal(config["replica.schedule"], "@within 900s");
  assert.deepEqual((await api("/instances/db/replicas"))[0].volumes, ["default/data"]);

  await follow(page, "db");
  await sees(field(page, "Protection"), "Backups are scheduled every hour");
  await screenshot(page, "protect-summary");
  await promotion(page);
  await button(page, "Unprotect").click();
  await sees(dialog, "Its replicas are deleted");
  await screenshot(page, "protect-undo");
  await fillDialog(page);
  await sees(dialog, "It would stay down");
  await closeDialog(page);
  for (const hasText of ["Its replicas are deleted", "no longer backed up"]) {
    await button(page.locator(".toasts .warn", { hasText }), "Dismiss").click();
  }
  assert.deepEqual(await api("/instances/db/replicas"), []);
}

async function files(page) {
  const dialog = page.locator("dialog");
  await inside("db", String.raw`printf 'one\ntwo\r\n\nthree\r\n\r\nfour\rfive\n' >/notes`);
  await follow(page, "Files");
  await button(row(page, "notes"), "Open").click();
  await fillDialog(page, { Contents: "first\ntwo\n\nthree\n\nfour\nfive\nsix\n" });
  await closed(page);
  assert.equal(await inside("db", "cat /notes | tr '\\r' R"), "first\ntwoR\n\nthreeR\nR\nfourRfive\nsix\n");

  await button(row(page, "notes"), "Open").click();
  await field(dialog, "Contents").fill("mine\n");
  for (const theirs of ["theirs", "theirs again"]) {
    await inside("db", `echo ${theirs} >/notes`);
    await fillDialog(page);
    await dialog.locator("button.danger:enabled").waitFor();
    await sees(dialog, "changed while it was open");
    assert.equal(await dialog.locator("textarea[readonly]").inputValue(), `${theirs}\n`);
    assert.equal(await inside("db", "cat /notes"), `${theirs}\n`);
  }
  await screenshot(page, "file-conflict");
  await button(dialog, "Overwrite").click();
  await closed(page);
  assert.equal(await inside("db", "cat /notes"), "mine\n");
}

async function configuration(page) {
  await follow(page, "Configuration");
  const yaml = field(page, "YAML");
  const valid = await yaml.inputValue();
  await yaml.fill(`${valid}unfinished: [\n`);
  await button(page, "Back to the last valid text").waitFor();
  assert(await field(page, "Description").isDisabled());
  const notice = await page.locator(".yaml").getByRole("alert").boundingBox();
  assert(notice.y > 0.8 * WINDOW.height, "the error covers the text");
  await screenshot(page, "configuration-invalid");
  await button(page, "Back to the last valid text").click();
  await field(page, "Description").fill("edited");
  assert.equal(await yaml.inputValue(), valid.replace('description: ""', "description: edited"));
  await screenshot(page, "configuration-valid");
}

/** The slow poll is disabled, so that it cannot bring the changes. */
async function forecast(page) {
  const SLOW_POLL_MS = 30_000;
  const { location } = await api("/instances/db");
  const name = location === "node3" ? "node2" : "node3";
  await host("covey", "node1", "delete", "web");
  await host("covey", "node1", "launch", "busybox", "plain", "--target", name, "-c", "boot.host_shutdown_timeout=1");
  await host("covey", "node1", "cluster", "evacuate", "--force", name);
  await page.addInitScript((slowMs) => {
    const original = globalThis.setTimeout.bind(globalThis);
    globalThis.setTimeout = (work, ms) => (ms === slowMs ? 0 : original(work, ms));
  }, SLOW_POLL_MS);
  await page.reload();
  await follow(page, "Overview");
  await sees(row(card(page, "Members"), name), "No instance is affected");
  await host("covey", "node1", "cluster", "restore", "--force", name);
  await sees(row(card(page, "Members"), name), "1 instance would stay down");
}

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  for (const step of [protection, files, configuration]) {
    await step(page);
  }
  await page.close();
  await forecast(await open(await loginLink("node1")));
});
