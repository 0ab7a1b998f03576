/** An administrator protects PostgreSQL, its host loses power, and one file comes back from a backup. */
import assert from "node:assert/strict";

import {
  act,
  api,
  button,
  card,
  closed,
  expectingFailedRequests,
  field,
  fill,
  fillDialog,
  follow,
  hasStatus,
  host,
  inBrowser,
  incident,
  loginLink,
  row,
  screenshot,
  sees,
  showInstance,
  submitMailReceiver,
  tab,
  until,
} from "./support.js";

const FILE = "/var/lib/postgresql/data/pg_hba.conf";

async function addReceiver(page) {
  await submitMailReceiver(page, await host("mail_keys"));
  await closed(page);
}

async function addTarget(page) {
  await follow(page, "Backups");
  await button(page, "Add target").click();
  await fillDialog(page, { Name: "nas", Storage: "directory", Directory: await host("directory") });
  await field(page, "New encryption key").waitFor();
  await button(page, "Close").click();
}

async function protect(page) {
  const dialog = page.locator("dialog");
  await showInstance(page, "db", "Summary");
  await sees(card(page, "Protection"), "would be lost");
  await button(page, "Protect").click();
  await fill(dialog, { "Seconds until a failover": "15" });
  await sees(dialog, "cluster.healing_threshold=15");
  await screenshot(page, "disaster-plan");
  await fillDialog(page);
  await dialog.getByText("It would fail over after about 15 s").waitFor({ timeout: 300_000 });
  await sees(dialog, "Its backup in nas");
  await button(dialog, "Close").click();
}

/** Nobody does anything between the loss and the failover. */
async function loseHost(page, lost) {
  await follow(page, "Overview");
  await sees(row(card(page, "Members"), lost), "would fail over");
  await host("cut_power", lost);
  await incident(page, lost).first().waitFor();
  await screenshot(page, "disaster-overview");
  await until(async () => (await host("mails")).some((text) => text.includes(lost) && /offline/i.test(text)));
  await until(async () => (await api("/instances/db")).location !== lost);
  await showInstance(page, "db", "Summary");
  await hasStatus(page, "Running");
  await page.getByText("healthy", { exact: true }).waitFor();
  await follow(card(page, "Details"), (await api("/instances/db")).location);
}

/** Runs a command in the web UI's terminal, and waits for this output. */
async function run(page, command, output) {
  await showInstance(page, "db", "Terminal");
  await page.locator(".xterm-rows").getByText("#").first().waitFor();
  await page.keyboard.type(`clear; ${command}\n`);
  await sees(page.locator(".xterm-rows"), output);
}

async function restoreFile(page) {
  const describe = `echo $(stat -c '%u:%g %a' ${FILE}) $(md5sum <${FILE})`;
  const original = await host("in_database", describe);
  await run(page, `rm ${FILE} && echo removed-$((6 * 7))`, "removed-42");
  await tab(page, "Backups");
  await button(row(card(page, "Backups in nas"), "default/pgdata"), "Files").click();
  await button(row(page.locator("dialog"), "pg_hba.conf"), "Restore").scrollIntoViewIfNeeded();
  await screenshot(page, "disaster-files");
  await act(page, row(page.locator("dialog"), "pg_hba.conf"), "Restore");
  assert.equal(await host("in_database", describe), original);
}

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  const lost = (await api("/instances/db")).location;
  for (const step of [addReceiver, addTarget, protect]) {
    await step(page);
  }
  assert(!(await host("mails")).some((text) => /offline/i.test(text)));
  await expectingFailedRequests(async () => {
    await loseHost(page, lost);
    await run(
      page,
      `psql -U postgres -Atc "SELECT count(*) || ' orders, ' || sum(id) FROM orders"`,
      "1000 orders, 500500",
    );
    await screenshot(page, "disaster-data");
    await restoreFile(page);
    await page.close();
  });
});
