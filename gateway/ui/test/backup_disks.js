/** Downloads a file from the backup of a block volume. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

import { button, follow, inBrowser, loginLink, row, screenshot } from "./support.js";

const READER_MS = 20 * 60_000;

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  await follow(page, "Backups");
  await button(row(page, "data"), "Files").click();
  const failure = page.locator("dialog").getByText("Failed to");
  await button(page, "@filesystems/").or(failure).waitFor({ timeout: READER_MS });
  assert.deepEqual(await failure.allTextContents(), []);
  await button(page, "reports/").click();
  const file = row(page.locator("dialog"), "a & b.txt");
  const [download] = await Promise.all([page.waitForEvent("download"), file.getByRole("link").click()]);
  assert.equal(readFileSync(await download.path(), "utf8"), "keep this");
  assert.equal(await button(file, "Restore").count(), 0);
  await screenshot(page, "backup-disk-files");
});
