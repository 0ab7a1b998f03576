/** Adds, edits, tests and removes a backup target, and reads and verifies a restic backup. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

import {
  acceptFailedRequests,
  act,
  api,
  button,
  closeDialog,
  covey,
  expectingFailedRequests,
  field,
  fill,
  fillDialog,
  follow,
  host,
  inBrowser,
  loginLink,
  row,
  screenshot,
  sees,
} from "./support.js";

const storedKey = async () => (await covey("config", "get", "backups.target.nas.encryption_key")).trim();

async function addTarget(page, directory) {
  await button(page, "Add target").click();
  await screenshot(page, "backup-target-add");
  await expectingFailedRequests(async () => {
    await fillDialog(page, { Name: "nas", Storage: "directory", Directory: `${directory}/absent` });
    await sees(page.locator("dialog"), "does not exist");
  });
  await fillDialog(page, { Directory: directory });
  const key = await field(page, "New encryption key").inputValue();
  assert.equal(key, await storedKey());
  await screenshot(page, "backup-target-key");
  await closeDialog(page);
  return key;
}

async function editTarget(page, key) {
  await button(page, "Edit").click();
  assert.equal(await field(page, "Encryption key").inputValue(), "");
  await page.getByText("More options").click();
  await fill(page, { "Bandwidth limit": "50", "Verification schedule": "@daily" });
  await screenshot(page, "backup-target-edit");
  await fillDialog(page);
  await sees(page.getByRole("region", { name: "nas" }), "50 MiB/s");
  await button(page, "Test").click();
  await sees(page.locator("dialog"), "OK");
  await screenshot(page, "backup-target-test");
  await closeDialog(page);

  await follow(page, "Settings");
  assert(!(await field(page, "YAML").inputValue()).includes(key));
  assert.equal(await field(page, "backups.target.nas.encryption_key").inputValue(), "");
  await fill(page, { "backups.target.nas.verify_schedule": "@hourly" });
  await button(page, "Save").click();
  await sees(page, /^Saved$/);
  assert.equal((await api("/backup-targets/nas")).config.verify_schedule, "@hourly");
  assert.equal(await storedKey(), key);

  await fill(page, { "backups.target.nas.verify_schedule": "0 0 31 4 *" });
  await button(page, "Save").click();
  await sees(page.locator(".toasts"), "never fires");
  await screenshot(page, "server-warning");
  await button(page.locator(".toasts .warn"), "Dismiss").click();
  await covey("config", "set", "backups.target.nas.verify_schedule=@never");
}

async function readBackup(page) {
  await covey("backup", "create", "nas", "web");
  await follow(page, "Backups");
  await sees(row(page, "web"), "Not checked");
  await sees(row(page, "web"), "newest");
  await button(row(page, "web"), "Files").click();
  await button(page, "root/").click();
  const link = row(page.locator("dialog"), "a & b.txt").getByRole("link");
  const [download] = await Promise.all([page.waitForEvent("download"), link.click()]);
  assert.equal(readFileSync(await download.path(), "utf8"), "keep this");
  await screenshot(page, "backup-files");

  await covey("file", "delete", "--force", "web/root");
  await expectingFailedRequests(() => act(page, row(page.locator("dialog"), "a & b.txt"), "Restore"));
  assert.equal(await covey("file", "pull", "web/root/a & b.txt", "-"), "keep this");
  const file = "/root/a & b.txt";
  await covey("start", "web");
  const describe = () => covey("exec", "web", "--", "stat", "-c", "%F %a %u:%g", file);
  const restored = await describe();
  for (const change of ['chown 7:7 "$0"; chmod 666 "$0"', 'echo other >/root/other; ln -sf other "$0"']) {
    await covey("exec", "web", "--", "sh", "-c", change, file);
    await button(row(page, "web"), "Files").click();
    await button(page, "root/").click();
    await act(page, row(page.locator("dialog"), "a & b.txt"), "Restore");
    assert.equal(await describe(), restored);
  }
  assert.equal(await covey("file", "pull", "web/root/other", "-"), "other\n");
  await covey("stop", "--force", "web");

  await act(page, page, "Verify");
  await sees(page, "No damage was found");
  await sees(row(page, "web"), "Good");
  await host("damage");
  await button(page, "Verify").click();
  await fillDialog(page);
  await page.locator("dialog").getByRole("alert").waitFor();
  await screenshot(page, "backup-verify");
  await button(page.locator("dialog"), "Cancel").click();
  await sees(row(page, "web"), "Damaged");
  await screenshot(page, "backup-damaged");
}

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  const directory = await host("directory");
  await follow(page, "Backups");
  const key = await addTarget(page, directory);
  await editTarget(page, key);
  await readBackup(page);
  acceptFailedRequests(/\/nas\/(backups|repositories)$/); // the target's card reloads together with the list
  await act(page, page, "Remove");
  await sees(page, "No backup targets");

  await button(page, "Add target").click();
  await expectingFailedRequests(async () => {
    await fillDialog(page, { Name: "again", Storage: "directory", Directory: directory });
    await page.locator("label", { hasText: "Encryption key" }).getByRole("alert").waitFor();
  });
  await fillDialog(page, { "Encryption key": key });
  await row(page, "web").waitFor();
});
