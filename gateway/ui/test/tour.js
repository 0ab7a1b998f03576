/** The manual's tour: launch, resize, expose and protect, and then sort and select in lists. */
import assert from "node:assert/strict";

import {
  MANUAL_WINDOW,
  acceptFailedRequests,
  act,
  api,
  button,
  card,
  closeDialog,
  closed,
  covey,
  expectingFailedRequests,
  field,
  fill,
  fillDialog,
  follow,
  hasFocus,
  hasStatus,
  host,
  inBrowser,
  inside,
  loginLink,
  picture,
  row,
  screenshot,
  sees,
  showInstance,
  tab,
  until,
} from "./support.js";

const ADDRESS = "192.0.2.50";

async function sortsAs(scope, column, selector, wanted) {
  await button(scope, `Sort by ${column}`).click();
  await until(
    async () => (await scope.locator(selector).allInnerTexts()).slice(0, wanted.length).join() === `${wanted}`,
  );
}

async function skipNavigation(page) {
  await page.getByRole("heading", { name: "Overview" }).waitFor();
  await page.keyboard.press("Tab");
  assert(await hasFocus(button(page, "Skip to the content")));
  await page.keyboard.press("Enter");
  assert(await hasFocus(page.locator("main")));
  await sees(page.getByRole("contentinfo"), ": "); // the last event
  assert.doesNotMatch(await page.getByRole("contentinfo").innerText(), /Login/);
}

async function launch(page) {
  await follow(page, "Instances");
  await follow(page, "Launch");
  await fill(page, { Name: "web1", Memory: "256", Target: "node1" });
  await row(page, "node1").getByText("Chosen", { exact: true }).waitFor();
  await picture(page, "web-ui-launch");
  await page.getByText("Variables, volumes and ports").click();
  await fill(page, { Variables: "A=1\nPROXY=" });
  acceptFailedRequests(/\/instances\/web1\?/); // a reload can overlap the deletion after the refusal
  await button(page, "Launch").click();
  await sees(page, "The variable PROXY, which is empty, needs an OCI image; nothing was kept");
  await fill(page, { Variables: "" });
  await button(page, "Launch").click();
  await hasStatus(page, "Running");
}

async function resize(page) {
  const resources = card(page, "Resources");
  await button(resources, "Edit").click();
  await expectingFailedRequests(async () => {
    await fillDialog(page, { Memory: "lots" });
    await page.locator("label:has([aria-label=Memory][aria-invalid=true]) [role=alert]").waitFor();
  });
  await screenshot(page, "resources");
  await fillDialog(page, { CPUs: "1", Memory: "512 MiB", "Disk size": "2" });
  await sees(resources, "2 GiB");
  await closed(page);
  const { config, devices } = await api("/instances/web1");
  assert.deepEqual([config["limits.cpu"], devices.root.size, devices.root.pool], ["1", "2GiB", "default"]);
  assert.equal(config["limits.memory"], "512MiB");
}

async function expose(page) {
  const exposed = card(page, "Exposed ports");
  await inside("web1", "mkdir -p /www; echo hello >/www/index.html; httpd -p 8080 -h /www >/dev/null 2>&1");
  await button(exposed, "Expose").click();
  await fillDialog(page, { "External address": ADDRESS, "External port": "70000" });
  await sees(page.locator(".field-error"), "must be from 1 to 65535");
  await fill(page, { "External port": "80", "Port of the instances": "8080" });
  await screenshot(page, "expose");
  await fillDialog(page);
  await sees(row(exposed, `${ADDRESS}:80`), "online");
  await until(() => host("serves", ADDRESS));

  await follow(exposed, "net0");
  await button(exposed, "Expose").click();
  await field(page, "web2").check();
  await field(page, "scratch").check();
  await fillDialog(page, { "External address": ADDRESS, "External port": "53", Protocol: "udp" });
  await row(exposed, "scratch").waitFor();
  await screenshot(page, "exposed-ports");
  await showInstance(page, "scratch", "Summary");
  acceptFailedRequests(/\/instances\/scratch[/?]/);
  await act(page, page, "Delete");
  await until(async () => (await api("/exposures")).every(({ instance }) => instance !== "scratch"));
  await follow(page, "Networks");
  await follow(page, "net0");
  await act(page, row(exposed, "web2"), "Unexpose");
  assert.deepEqual(
    (await api("/exposures")).map(({ instance }) => instance),
    ["web1"],
  );
}

async function protect(page) {
  const dialog = page.locator("dialog");
  await follow(page, "Instances");
  await field(page, "Select web1").check();
  await field(page, "Select db").check();
  await button(page, "Protect").click();
  await sees(dialog, "Fencing: ");
  await until(async () => (await field(dialog, "Seconds until a failover").getAttribute("placeholder")) === "60");
  assert.deepEqual(await dialog.locator("option:checked").allTextContents(), ["2", "Every minute", "Daily", "offsite"]);
  assert.equal(await field(dialog, "Backups to keep").getAttribute("placeholder"), "7");
  await picture(page, "web-ui-protect");
  await fillDialog(page);
  await sees(field(dialog, "db"), "It would fail over");
  await closeDialog(page);
  await sees(row(page, "db"), "Replicas, backups");
  await sees(row(page, "web2"), "None");
  await sees(row(page, "web1"), `${ADDRESS}:80`);
  await follow(page, "web1");
  await sees(card(page, "Protection"), "It would fail over");
  await sees(card(page, "Exposed ports"), "online");
  await picture(page, "web-ui-instance");
}

async function lists(page) {
  for (const name of ["s10", "s9", "s1"]) {
    await covey("snapshot", "web1", name);
  }
  await tab(page, "Snapshots");
  const snapshots = card(page, "Snapshots");
  await sees(row(snapshots, "s10"), /\d{4}\/\d\d\/\d\d \d\d:\d\d CES?T/);
  await sortsAs(snapshots, "Name", "td:nth-child(2)", ["s1", "s9", "s10"]);
  await sortsAs(snapshots, "Name", "td:nth-child(2)", ["s10", "s9", "s1"]);
  await field(page, "Select s10").check();
  await field(page, "Select s1").check();
  await screenshot(page, "selected-snapshots");
  await act(page, snapshots, "Delete selected");
  assert.deepEqual(await api("/instances/web1/snapshots"), ["/1.0/instances/web1/snapshots/s9"]);

  await follow(page, "Instances");
  await sortsAs(page, "Protection", "td a", ["web2", "db", "web1"]);
  await sortsAs(page, "Exposed", "td a", ["web1"]);
  await inside("web2", "mkdir /ram; mount -t tmpfs ram /ram; head -c 100000000 /dev/zero >/ram/file");
  await button(page, "Sort by Memory").click();
  await sortsAs(page, "Memory", "td a", ["web2"]);
  await screenshot(page, "sorted-instances");
  await button(page, "Sort by Name").click();
}

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"), MANUAL_WINDOW);
  for (const step of [skipNavigation, launch, resize, expose, protect, lists]) {
    await step(page);
  }
});
