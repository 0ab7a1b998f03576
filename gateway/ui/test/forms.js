/** Bad input, values for one member, and a tenant's own networks. Part of screens.js, after its other steps. */
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";

import {
  SINGLE,
  acceptFailedRequests,
  act,
  api,
  button,
  covey,
  expectingFailedRequests,
  field,
  fill,
  fillDialog,
  follow,
  host,
  row,
  screenshot,
  sees,
  tab,
  volumeRow,
} from "./support.js";

/** Submits the open dialog, and expects the error at the field with this label in `scope`. */
async function refusedAt(page, values, label, text, scope = page) {
  await expectingFailedRequests(async () => {
    await fillDialog(page, values);
    await scope
      .locator(`[aria-label="${label}"][aria-invalid=true] ~ [role=alert]`)
      .filter({ hasText: text })
      .waitFor();
  });
}

async function discard(page) {
  await page.keyboard.press("Escape");
  await button(page, "Discard them").click();
}

async function errorsInLists(page) {
  await follow(page, "Networks");
  await button(page, "Create ACL").click();
  await button(page, "Add egress rule").click();
  await button(page, "Add egress rule").click();
  const second = page.getByRole("group", { name: "Egress rule 2" });
  await fill(second, { Source: "1.2.3" });
  await refusedAt(page, { Name: "typo" }, "Source", "Invalid egress rule 2", second);
  await screenshot(page, "acl-error");
  await discard(page);
}

/** The server's text for these also names another field. */
async function ambiguousErrors(page) {
  await follow(page, "br0");
  await button(page, "Create forward").click();
  await refusedAt(page, { "Listen address": "192.0.2.81", "Listen ports": "80", Target: "a b" }, "Target", "family");
  await discard(page);
  await follow(page, "Instances");
  await follow(page, "web1");
  await tab(page, "Backups");
  await button(page, "Set schedule").click();
  await refusedAt(page, { "Number of backups to keep": "9999999999" }, "Number of backups to keep", "backups.keep");
  await discard(page);
  await follow(page, "Networks");
}

async function errorsInZones(page) {
  await button(page, "Create zone").click();
  await refusedAt(page, { Name: "typo.test", "Secondary server": "x" }, "Secondary server", "IP address");
  await refusedAt(page, { "Secondary server": "", "Its TSIG key": "!" }, "Its TSIG key", "base64");
  await discard(page);
  await follow(page, "lab.test");
  await button(page, "Create record").click();
  await fill(page, { Name: "www", Type: "A", Value: "192.0.2.1" });
  await button(page, "Add entry").click();
  const second = page.getByRole("group", { name: "Entry 2" });
  for (const [values, label, text] of [
    [{ Type: "AA", Value: "x" }, "Type", "not a DNS record type"],
    [{ Type: "CNAME" }, "Type", "only entry"],
    [{ Type: "A" }, "Value", 'entry 2: Invalid value "x"'],
    [{ Value: "192.0.2.1" }, "Value", "Duplicate"],
    [{ Value: "192.0.2.2", TTL: "9999999999" }, "TTL", "at most"],
  ]) {
    await fill(second, values);
    await refusedAt(page, {}, label, text, second);
  }
  await screenshot(page, "record-error");
  await fill(second, { TTL: "1h" });
  await fillDialog(page);
  await second.locator("[aria-label=TTL]:invalid:focus").waitFor();
  await fill(second, { TTL: "" });
  await refusedAt(page, { Name: "mail" }, "Name", "already exists");
  await discard(page);
  await follow(page, "Networks");
}

/** Holds back the server's key tables until `work` has ended. */
async function withLateKeyTables(page, work) {
  let release;
  const released = new Promise((resolve) => (release = resolve));
  await page.route("**/metadata/configuration*", (route) => released.then(() => route.continue()));
  await work();
  release();
  await page.unrouteAll({ behavior: "wait" });
}

async function memberValues(page) {
  await button(page, "Create network").click();
  await refusedAt(page, { Name: "a b" }, "Name", "invalid characters");
  await refusedAt(page, { Name: "up", Type: "physical" }, "Host interface", "is required");
  await fillDialog(page, { "Host interface": "eth0" });
  await page.locator("dialog").waitFor({ state: "detached" });
  await withLateKeyTables(page, async () => {
    await button(row(page, "physical"), "Edit").click();
    if (!SINGLE) {
      await field(page, "Values").selectOption("node2");
    }
    await page.waitForFunction(() => document.querySelector("dialog [aria-label=YAML]")?.value.includes("eth0"));
    assert.equal(await field(page, "parent").count(), 0, "the key tables would replace this field and lose its edit");
  });
  await field(page, "Find a key").fill("parent");
  await field(page, "parent").fill("spare0");
  await screenshot(page, "member-values");
  await host("add_interface", "node2", "spare0");
  await fillDialog(page);
  await page.locator("dialog").waitFor({ state: "detached" });
  const parentOn = async (member) => (await api(`/networks/up?target=${member}`)).config.parent;
  assert.deepEqual([await parentOn("node1"), await parentOn("node2")], [SINGLE ? "spare0" : "eth0", "spare0"]);
}

async function clusterForms(page) {
  await follow(page, "Cluster");
  await act(page, page, "Create group", { Name: "fast" });
  await act(page, row(page, "fast"), "Edit", { Members: "node1, node3" });
  await row(page, "fast").getByText("node3").waitFor();

  await follow(page, "Access");
  await act(page, row(page, "a member"), "Revoke");
  assert.equal(await covey("cluster", "list-tokens", "--format", "csv"), "");
}

async function smallForms(page) {
  await follow(page, "Storage");
  await follow(page, "default");
  await button(page, "Upload").click();
  const image = { name: "Setup disc.iso", mimeType: "application/octet-stream", buffer: Buffer.alloc(65536) };
  await field(page, "File").setInputFiles(image);
  await fillDialog(page);
  await volumeRow(page, "Setup-disc").getByText("iso", { exact: true }).waitFor();

  await covey("config", "set", "backups.target.off.site.url=https://127.0.0.1:1");
  acceptFailedRequests(/\/backup-targets\/off\.site\//); // the target is incomplete
  await follow(page, "Backups");
  await page.getByRole("region", { name: "off.site" }).getByRole("alert").waitFor();
  await button(page, "Add target").click();
  await page.getByText("More options").click();
  const target = { "URL of the S3 server": "https://127.0.0.1:2", Bucket: "b", "Access key": "a", "Secret key": "s" };
  await refusedAt(page, { Name: "off.site", ...target }, "Name", "exists");
  await refusedAt(page, { Name: "a b" }, "Name", "Invalid target name");
  await refusedAt(page, { Name: "new", Region: "a b" }, "Region", "backups.target.new.region");
  await discard(page);
}

/** OVN's databases run, but no chassis does, so the networks need their MTU. */
async function tenantPeers(open, origin) {
  await covey("network", "set", "up", "ipv4.gateway=198.51.100.1/24", "ipv4.ovn.ranges=198.51.100.2-198.51.100.9");
  await covey("project", "set", "isolated", "restricted=true", "restricted.networks.uplinks=up");
  const certificate = await host("certificate", "tenant", ["isolated"]);
  const page = await open(`${origin}/ui/#login=${await host("secret", "node2", certificate)}`);
  for (const name of ["front", "back"]) {
    await follow(page, "Networks");
    await button(page, "Create network").click();
    await page.getByText("All configuration keys").click();
    await fill(page, { "Find a key": "bridge.mtu", "bridge.mtu": "1442" });
    const subnets = { "IPv4 gateway and subnet": `10.5${name.length}.0.1/24`, "IPv6 gateway and subnet": "none" };
    await fillDialog(page, { Name: name, ...subnets });
    await follow(page, name);
  }
  await button(page, "Create peer").click();
  await refusedAt(page, { Name: "a b", "Other network": "front" }, "Name", "name");
  await fillDialog(page, { Name: "to-front" });
  await row(page, "isolated/front").getByText("Pending").waitFor();
  await follow(page, "Networks");
  await follow(page, "front");
  await act(page, page, "Create peer", { Name: "to-back", "Other network": "back" });
  await row(page, "isolated/back").getByText("Created").waitFor();
  await screenshot(page, "peers");
  await act(page, row(page, "to-back"), "Delete");
  await sees(page, "No peers");
  await page.close();
}

export async function forms(open, page) {
  for (const step of [
    errorsInLists,
    ambiguousErrors,
    errorsInZones,
    memberValues,
    ...(SINGLE ? [] : [clusterForms]),
    smallForms,
  ]) {
    await step(page);
  }
  const { origin } = new URL(page.url());
  await page.close();
  await tenantPeers(open, origin);
}
