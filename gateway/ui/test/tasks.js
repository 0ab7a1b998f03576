/** Sizes, pickers, schedules, copies and actions on many instances. The server's state and the data decide. */
import assert from "node:assert/strict";

import {
  acceptFailedRequests,
  act,
  api,
  button,
  card,
  closed,
  covey,
  expectingFailedRequests,
  field,
  fill,
  fillDialog,
  follow,
  hasStatus,
  inBrowser,
  loginLink,
  row,
  screenshot,
  sees,
  showInstance,
  tab,
  until,
  volumeRow,
} from "./support.js";

const inside = async (name, script) => (await covey("exec", name, "--", "sh", "-c", script)).trim();
const pull = async (...words) => (await covey(...words, "-")).trim();
const inVolume = (name) => pull("storage", "volume", "file", "pull", "default", `${name}/file`);
const write = (text) => inside("db", `echo root-${text} >/root/file; echo volume-${text} >/data/file`);
const keysOf = async (path, pattern) =>
  Object.fromEntries(Object.entries((await api(path)).config).filter(([key]) => pattern.test(key)));

async function launch(page) {
  await follow(page, "Instances");
  await follow(page, "Launch");
  await fill(page, { Name: "db", Memory: "1.5", "Unit of Memory": "GiB", Target: "node2" });
  await page.getByText("Variables, volumes and ports").click();
  await fill(page, { Variables: "DB_PASSWORD=hunter2", "Add an existing volume": "default/logs" });
  assert.match(await page.locator(".command").innerText(), /DB_PASSWORD=\(hidden\).*default\/logs:\/mnt\/logs/);
  await screenshot(page, "launch-sizes");
  await button(page, "Launch").click();
  await hasStatus(page, "Running");
  const { config, devices } = await api("/instances/db");
  assert.deepEqual([config["limits.memory"], config["environment.DB_PASSWORD"]], ["1536MiB", "hunter2"]);
  assert.equal(devices.volume0.source, "logs");
}

async function attachVolumes(page) {
  await act(page, row(page, "source=logs"), "Detach");
  await button(page, "Attach volume").click();
  await fill(page, { Name: "data", Size: "2 g", "Path in the instance": "/" });
  await expectingFailedRequests(async () => {
    await fillDialog(page);
    await sees(page.locator("dialog"), "nothing was kept");
  });
  await fill(page, { "Path in the instance": "/data" });
  await screenshot(page, "attach-new-volume");
  await fillDialog(page);
  await closed(page);
  const volume = await api("/storage-pools/default/volumes/custom/data");
  assert.deepEqual([volume.location, volume.config.size], ["node2", "2GiB"]);
  await write("monday");

  await act(page, row(page, "source=data"), "Detach");
  assert.equal(await inside("db", "cat /data/file 2>/dev/null || echo detached"), "detached");
  await row(page, "source=data").waitFor({ state: "detached" });
  await button(page, "Attach volume").click();
  await sees(page.locator("dialog"), "Other members have 1 volume");
  const offered = await field(page, "Volume").getByRole("option").allInnerTexts();
  assert.deepEqual(offered, ["A new volume", "default/data (node2, 2 GiB)", "default/logs (node2)"]);
  await fillDialog(page, { Volume: "default/data", "Path in the instance": "/data" });
  await closed(page);
  assert.equal(await inside("db", "cat /data/file"), "volume-monday");
  await screenshot(page, "instance-devices");
}

async function schedules(page) {
  await tab(page, "Snapshots");
  await act(page, page, "Set schedule", {
    "Take snapshots": "weekly",
    "Take snapshots: day": "6",
    "Take snapshots: time": "23:05",
    "Keep snapshots for": "2",
    "Unit of Keep snapshots for": "w",
  });
  await sees(card(page, "Snapshot schedule"), "Saturdays at 23:05");
  assert.deepEqual(await keysOf("/instances/db", /^snapshots/), {
    "snapshots.expiry": "2w",
    "snapshots.schedule": "5 23 * * 6",
  });
  await act(page, page, "Set schedule", { "Take snapshots": "", "Keep snapshots for": "" });
  assert.deepEqual(await keysOf("/instances/db", /^snapshots/), {});

  await tab(page, "Backups");
  await button(page, "Set schedule").click();
  await fill(page, { "Create backups": "daily", "Create backups: time": "03:30", "Backup target": "nas" });
  await screenshot(page, "schedule-editor");
  await covey("config", "set", "db", "backups.keep=9"); // another user's change stays
  await fillDialog(page);
  await closed(page);
  assert.deepEqual(await keysOf("/instances/db", /^backups/), {
    "backups.keep": "9",
    "backups.schedule": "30 3 * * *",
    "backups.target": "nas",
  });

  await follow(page, "Backups");
  await tab(page, "Schedules");
  await sees(row(page, "db"), "Daily at 03:30");
  await act(page, row(page, "web1"), "Set schedule", {
    "Create backups": "cron",
    "Create backups: expression": "0 2 29 2 *",
  });
  assert.deepEqual(await keysOf("/instances/web1", /^backups/), { "backups.schedule": "0 2 29 2 *" });
  await act(page, card(page, "The cluster's database"), "Set schedule", {
    "Backup target": "nas",
    "Create backups": "@monthly",
  });
  assert.deepEqual(await keysOf("", /^backups\.database/), {
    "backups.database.schedule": "@monthly",
    "backups.database.target": "nas",
  });
  await sees(card(page, "The cluster's database"), "Monthly");
  await screenshot(page, "backup-schedules");
}

async function bulkCopies(page) {
  await follow(page, "Instances");
  const list = await page.locator(".instances").boundingBox();
  await field(page, "Select all").check();
  assert.equal((await page.locator(".instances").boundingBox()).y, list.y, "a selection moves the list");
  await screenshot(page, "instances-selected");
  await act(page, page, "Snapshot", { Name: "monday" });
  for (const name of ["db", "web1", "web2"]) {
    assert.deepEqual(await api(`/instances/${name}/snapshots`), [`/1.0/instances/${name}/snapshots/monday`]);
  }
  await button(page, "Back up").click();
  await fillDialog(page);
  await sees(page.locator("dialog"), "none is set for 2 instances");
  await fillDialog(page, { "Backup target": "nas" });
  await closed(page);
  const stored = (await api("/backup-targets/nas/backups")).filter(({ name }) => name);
  assert.deepEqual(stored.map(({ name }) => name).sort(), ["data", "db", "web1", "web2"]);
}

async function copiesFromSnapshots(page) {
  await write("tuesday");
  await showInstance(page, "db", "Snapshots");
  await button(row(page, "monday"), "Copy").click();
  await expectingFailedRequests(async () => {
    await fillDialog(page, { "New name": "web1" });
    await sees(page.locator("dialog"), "already exists");
  });
  await fill(page, { "New name": "old", Member: "node3" });
  await screenshot(page, "copy-from-snapshot");
  await fillDialog(page);
  await page.getByRole("heading", { name: "old", exact: true }).waitFor();
  const { location, devices } = await api("/instances/old");
  assert.deepEqual([location, devices.data.source], ["node3", "old-data"]);
  assert.deepEqual(
    [await pull("file", "pull", "old/root/file"), await inVolume("old-data")],
    ["root-monday", "volume-monday"],
  );
  await act(page, page, "Copy", { "New name": "bare", "Attached volumes": "omit" });
  assert.deepEqual(Object.keys((await api("/instances/bare")).expanded_devices), ["root"]);

  await follow(page, "Storage");
  await follow(page, "default");
  await volumeRow(page, "old-data").waitFor();
  assert.equal(await volumeRow(page, "web1-data").count(), 0);
  await follow(page, "data");
  await act(page, card(page, "Snapshots"), "Copy", { "New name": "kept" });
  assert.equal(await inVolume("kept"), "volume-monday");
  await act(page, card(page, "Snapshot schedule"), "Set schedule", { "Take snapshots": "@monthly" });
  assert.deepEqual(await keysOf("/storage-pools/default/volumes/custom/data", /^s/), {
    size: "2GiB",
    "snapshots.schedule": "@monthly",
  });
  await screenshot(page, "volume-schedules");
}

/** The older of two backups replaces the instance and its volume. */
async function restoreInPlace(page) {
  await showInstance(page, "db", "Backups");
  await button(page, "Back up now").click();
  const backups = card(page, "Backups in nas").getByRole("row").filter({ hasText: "instance" });
  await until(async () => (await backups.count()) === 2);
  await screenshot(page, "instance-backups");
  await button(backups.last(), "Restore").click();
  await fill(page, { "Restore as": "original" });
  await row(page.locator("dialog"), "Volume default/data").getByText("Replaced").waitFor();
  await fillDialog(page);
  await closed(page);
  assert.equal(await inside("db", "cat /root/file /data/file"), "root-monday\nvolume-monday");
}

async function rollBack(page) {
  await write("friday");
  await covey("stop", "--force", "db");
  await showInstance(page, "db", "Snapshots");
  await button(row(page, "monday"), "Restore").click();
  await sees(page.locator("dialog"), "These volumes roll back with the root disk: data");
  await fillDialog(page);
  await closed(page);
  await covey("start", "db");
  assert.equal(await inside("db", "cat /root/file /data/file"), "root-monday\nvolume-monday");
}

/** One instance cannot move, which does not stop the others. */
async function bulkMove(page) {
  await covey("storage", "volume", "attach", "default", "elsewhere", "web2", "/x");
  await covey("config", "set", "web2", "volumes.follow=false");
  await follow(page, "Instances");
  for (const name of ["db", "web1", "web2"]) {
    await field(page, `Select ${name}`).check();
  }
  await button(page, "Move").click();
  await sees(page.locator("dialog"), "1 running container will be restarted");
  await expectingFailedRequests(async () => {
    await fillDialog(page, { Member: "node3" });
    await sees(page.locator("dialog"), /^web2: /);
  });
  await screenshot(page, "bulk-move");
  await covey("storage", "volume", "detach", "default", "elsewhere", "web2");
  await fillDialog(page);
  await sees(page, "Moved 1 instance.");
  for (const name of ["db", "web1", "web2"]) {
    assert.equal((await api(`/instances/${name}`)).location, "node3", name);
  }
  assert.equal(await inside("db", "cat /root/file /data/file"), "root-monday\nvolume-monday");
}

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  acceptFailedRequests(/\/instances\/db\/(state|protection|history)\?/); // polls overlap the restarts
  const copies = [bulkCopies, copiesFromSnapshots, restoreInPlace, rollBack];
  for (const step of [launch, attachVolumes, schedules, ...copies, bulkMove]) {
    await step(page);
  }
});
