/** The main action of every screen, on a cluster that starts empty. */
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { readFileSync } from "node:fs";

import { forms } from "./forms.js";
import {
  NARROW_PX,
  SINGLE,
  WINDOW,
  acceptFailedRequests,
  act,
  api,
  button,
  card,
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
  tab,
  until,
  upload,
} from "./support.js";

const MARKUP = "<img src=x onerror=alert(1)><b>bold</b>";

async function setKey(scope, key, value) {
  await field(scope, "Find a key").first().fill(key);
  await field(scope, key).fill(value);
}

async function images(page) {
  await follow(page, "Images");
  await sees(page, "No images");
  await upload(page, await host("image"));
  await act(page, page, "Add alias", { Alias: "busybox" });
  await row(page, "busybox").locator(".tag").waitFor();
  await screenshot(page, "images");
}

async function networks(page) {
  await follow(page, "Networks");
  await act(page, page, "Create network", { Name: "br0", Type: "bridge", "IPv4 gateway and subnet": "10.99.0.1/24" });
  await row(page, "br0").getByText("Created").waitFor();
  assert.equal((await api("/networks/br0")).config["ipv4.nat"], "true");
  await act(page, page, "Create ACL", { Name: "web" });
  await button(row(page, "web"), "Edit").click();
  await button(page, "Add ingress rule").click();
  await fill(page, { Protocol: "tcp", "Destination ports": "443" });
  await screenshot(page, "acl");
  await page.keyboard.press("Escape");
  await sees(page, "Your changes are not saved.");
  await fillDialog(page);
  await sees(page, "allow tcp 443");
  assert.equal((await api("/network-acls/web")).ingress[0].destination_port, "443");
  await screenshot(page, "networks");
  await follow(page, "br0");
  await act(page, page, "Create forward", {
    "Listen address": "192.0.2.80",
    "Listen ports": "80",
    Target: "10.99.0.9",
  });
  await sees(page, "tcp 80 → 10.99.0.9:80");
  await screenshot(page, "network");

  await follow(page, "Networks");
  await act(page, page, "Create zone", { Name: "lab.test" });
  await follow(page, "lab.test");
  await act(page, page, "Create record", { Name: "mail", Type: "A", Value: "192.0.2.25", TTL: "60" });
  await sees(page, "A 192.0.2.25");
  await screenshot(page, "zone");
}

async function profiles(page) {
  await follow(page, "Profiles");
  await act(page, page, "Create profile", { Name: "small", Description: MARKUP });
  await button(row(page, "small"), "Edit").click();
  const dialog = page.locator("dialog");
  await setKey(dialog, "limits.processes", "500");
  await field(dialog, "Name of a new device").fill("eth0");
  await field(dialog, "Device type").selectOption("nic");
  await field(dialog, "Name of a new device").press("Enter");
  await field(dialog, "network").fill("br0");
  assert.match(await field(dialog, "YAML").inputValue(), /limits.processes: "500"[^]*network: br0/);
  await screenshot(page, "editor");
  await fillDialog(page);
  await row(page, "small").getByText("eth0").waitFor();
  await screenshot(page, "profiles");
  await sees(page, MARKUP);
}

async function launch(page) {
  await follow(page, "Instances");
  await follow(page, "Launch");
  await field(page, "Name").fill("web1");
  await field(page, "small").check();
  await expectingFailedRequests(async () => {
    await field(page, "Memory").fill("lots");
    await page.locator("label:has([aria-label=Memory][aria-invalid=true]) [role=alert]").waitFor();
  });
  await field(page, "Memory").fill("256");
  if (!SINGLE) {
    await field(page, "Target").selectOption("node2");
    await row(page, "node2").getByText("Chosen", { exact: true }).waitFor();
  }
  await screenshot(page, "launch");
  await sees(page, "covey launch busybox web1");
  const { y, height } = await button(page, "Launch").boundingBox();
  assert(y + height <= (await page.getByRole("contentinfo").boundingBox()).y, "the button is out of view");
  await button(page, "Launch").click();
  await page.locator(".page-header").getByText("Running").waitFor();
  const instance = await api("/instances/web1");
  assert.deepEqual([instance.location, instance.config["limits.memory"]], [SINGLE ? "none" : "node2", "256MiB"]);
  if (!SINGLE) {
    await row(page, "node2").getByText("Chosen", { exact: true }).waitFor();
  }
  await page.getByRole("region", { name: "CPU" }).getByText("%").first().waitFor();
  await screenshot(page, "instance");
}

/** The page is served by node1, and the container runs on node2. */
async function terminals(page) {
  await follow(page, "Terminal");
  await page.locator(".xterm-rows").getByText("#").first().waitFor();
  await page.keyboard.type("echo $(hostname)-$((6 * 7)); udhcpc -qn -s /usr/share/udhcpc/default.script\n");
  await sees(page, "web1-42");
  await sees(page, "lease of 10.99.0.");
  await screenshot(page, "terminal");
  await page.keyboard.type("kept=$((7 * 8)); sleep 1; echo away-$kept\n");
  await follow(page, "Cluster");
  await follow(page, "Shell in web1");
  await sees(page, "away-56");
  await page.keyboard.type("echo back-$kept\n");
  await sees(page, "back-56");
  await page.keyboard.type("exit\n");
  await sees(page, "The session has ended.");
  await covey("exec", "web1", "--", "sh", "-c", `echo '${MARKUP}' >/dev/console`);
  await follow(page, "Console");
  await sees(page, MARKUP);
  await follow(page, "Logs");
  await sees(page.getByRole("region", { name: "Logs" }), MARKUP);
  await screenshot(page, "logs");
}

async function files(page) {
  await follow(page, "Files");
  await button(page, "root/").click();
  const name = "<i>a&b #1+.txt";
  await upload(page, { name, mimeType: "text/plain", buffer: Buffer.from(`${MARKUP}\r\n`) });
  await button(row(page, name), "Open").click();
  assert.equal(await field(page, "Contents").inputValue(), `${MARKUP}\n`);
  await fillDialog(page, { Contents: "grüß\n" });
  await page.locator("dialog").waitFor({ state: "detached" });
  const [download] = await Promise.all([page.waitForEvent("download"), follow(page, "Download")]);
  assert.equal(readFileSync(await download.path(), "utf8"), "grüß\r\n");
  await upload(page, { name, mimeType: "text/plain", buffer: Buffer.from("other") });
  await sees(page, "The present contents are lost.");
  await button(page, "Cancel").click();
  assert.equal(await covey("exec", "web1", "--", "cat", `/root/${name}`), "grüß\n");
  await act(page, page, "New directory", { Name: "logs" });
  await button(page, "logs/").waitFor();
  await screenshot(page, "files");
}

async function snapshots(page) {
  await follow(page, "Snapshots");
  await act(page, page, "Take snapshot", { Name: "before" });
  await row(page, "before").waitFor();
  await screenshot(page, "snapshots");
  await covey("exec", "web1", "--", "rmdir", "/root/logs");
  await act(page, row(page, "before"), "Restore");
  await covey("exec", "web1", "--", "test", "-d", "/root/logs");
  await tab(page, "Backups");
  await act(page, page, "Create backup", { Name: "weekly" });
  await row(page, "weekly").waitFor();

  // The address of version 0.2's single tab shows every kind of copy.
  await page.goto(page.url().replace(/backups$/, "snapshots"));
  await row(page, "before").waitFor();
  await row(page, "weekly").waitFor();
  if (!SINGLE) {
    await sees(page, "No replicas");
  }
  await screenshot(page, "all-copies");
  await tab(page, "Snapshots");
  await row(page, "weekly").waitFor({ state: "detached" });
}

async function configuration(page) {
  await follow(page, "Configuration");
  await field(page, "Find a key").first().fill("limits.processes");
  await sees(page, "from small");
  const yaml = field(page, "YAML");
  const edit = async () => yaml.fill((await yaml.inputValue()).replace("config:\n", "config:\n  user.version: 1.10\n"));
  await edit();
  await screenshot(page, "configuration");
  await covey("config", "set", "web1", "user.other=1");
  await expectingFailedRequests(async () => {
    await button(page, "Save").click();
    await sees(page, "another change was made meanwhile");
  });
  await follow(page, "Files");
  await sees(page, "Discard your changes?");
  await button(page, "Cancel").click();
  assert.match(await yaml.inputValue(), /user.version/);
  await button(page, "Discard and reload").click();
  await field(page, "Find a key").first().fill("");
  await field(page, "user.other").waitFor();
  await edit();
  await covey("stop", "--force", "web1");
  await covey("config", "set", "web1", "volatile.apply_template=copy"); // like any key that the server sets itself
  await covey("start", "web1");
  await button(page, "Save").click();
  await page.getByText("Saved", { exact: true }).waitFor(); // as a substring, it matches "Save" before "Description"
  const { config } = await api("/instances/web1");
  assert.deepEqual([config["user.version"], config["user.other"]], ["1.10", "1"]);
}

async function instanceList(page) {
  await follow(page, "Instances");
  for (const name of ["batch1", "batch2", "db1", "web2"]) {
    await covey("init", "busybox", name, "--target", "node1");
  }
  await covey("exec", "web1", "--", "udhcpc", "-qn", "-s", "/usr/share/udhcpc/default.script");
  await row(page, "web1").getByText("10.99.0.").waitFor();
  await field(page, "Search instances").fill("10.99.0.");
  await page.getByText("1 instance", { exact: true }).waitFor();
  await field(page, "Search instances").fill("stopped");
  await sees(page, "4 instances");
  await field(page, "Select all").check();
  await sees(page, "4 of 4 selected");
  await button(page, "Start").click();
  await sees(page, "No instance matches");
  await field(page, "Search instances").fill("");
  await row(page, "web2").getByText("%").waitFor();
  await screenshot(page, "instances");
  await covey("config", "set", "db1", "security.protection.delete=true");
  await field(page, "Search instances").fill("db1");
  await button(page, "Delete").click();
  await fillDialog(page);
  await page.locator("dialog").getByRole("alert").waitFor();
  await page.keyboard.press("Escape");
  assert.equal((await api("/instances/db1")).status, "Running");
  await host("power_off", "db1");
  await row(page, "db1").getByText("Stopped").waitFor();

  await field(page, "Search instances").fill("batch");
  acceptFailedRequests(/\/instances\/batch\d(\/state)?\?/); // a usage sample or a reload can overlap the deletion
  await act(page, page, "Delete");
  await sees(page, "No instance matches");
  assert.equal((await api("/instances")).length, 3);
}

async function cluster(page) {
  await follow(page, "Cluster");
  if (SINGLE) {
    await sees(page, "This server is not clustered");
    return;
  }
  await row(page, "leader").getByText(" of ").waitFor();
  await screenshot(page, "cluster");
  await follow(page, "node2");
  await row(page, "web1").waitFor();
  await button(page, "24 hours").click();
  await page.getByRole("img", { name: "Memory, with a peak" }).waitFor();
  await screenshot(page, "member");
  await follow(page, "Cluster");
  await button(page, "Add member").click();
  await fillDialog(page, { "Name of the new member": "node4" });
  const token = JSON.parse(Buffer.from(await field(page, "Token").inputValue(), "base64"));
  const listed = (await covey("cluster", "list-tokens", "--format", "csv")).split(",")[1];
  assert.equal(token.secret, JSON.parse(Buffer.from(listed, "base64")).secret);
  await page.keyboard.press("Escape");

  await follow(page, "What if");
  await button(page, "node2").click();
  await sees(page, "Quorum holds");
  await row(page, "web1").getByText("Stays down").waitFor();
  await screenshot(page, "what-if");
  await button(page, "node3").click();
  await sees(page, "Quorum is lost");

  await covey("stop", "--force", "web2");
  await covey("init", "busybox", "web3", "--target", "node1");
  await follow(page, "Rebalance");
  await sees(page, "node1 → node3");
  await screenshot(page, "rebalance");
  await act(page, page, "Rebalance");
  await follow(page, "Members");
  await row(page, "node3").getByRole("cell", { name: "1", exact: true }).waitFor();
  await button(row(page, "node3"), "Evacuate").click();
  await sees(page, "node3 → node");
  await fillDialog(page, {});
  await sees(page, "Moved 1 instance.");
  await row(page, "node3").getByText("Evacuated", { exact: true }).waitFor();
  await act(page, row(page, "node3"), "Return to service");
  await row(page, "node3").getByText("Online").waitFor();
}

async function storage(page) {
  await follow(page, "Storage");
  await button(page, "Create pool").click();
  const directory = SINGLE ? "Directory" : "Directory on node2";
  if (!SINGLE) {
    await page.getByText("Values that differ between members").click();
  }
  await expectingFailedRequests(async () => {
    await fillDialog(page, { Name: "bulk", [directory]: "/missing" });
    await sees(SINGLE ? page : page.getByRole("group", { name: "Member node2" }), "doesn't exist");
  });
  await screenshot(page, "create-pool");
  await fillDialog(page, { [directory]: "" });
  await page.locator("dialog").waitFor({ state: "detached" });
  await row(page, "bulk")
    .getByText(SINGLE ? / of / : /node3: .* of /)
    .waitFor();
  await screenshot(page, "storage");
  await follow(page, "bulk");
  await act(page, page, "Create volume", SINGLE ? { Name: "data" } : { Name: "data", Member: "node3" });
  await page.reload();
  const space = card(page, SINGLE ? "Disk space" : "Disk space on node3");
  await space.getByRole("row", { name: /^data Volume default [\d.]+ \w*B/ }).waitFor();
  await screenshot(page, "pool");
  await follow(space, "data");
  await act(page, page, "Take snapshot");
  await row(page, "snap0").waitFor();
  await screenshot(page, "volume");
}

async function administration(page) {
  await follow(page, "Projects");
  await act(page, page, "Create project", { Name: "team", Description: MARKUP });
  await button(row(page, "team"), "Edit").click();
  await setKey(page, "limits.instances", "5");
  await fillDialog(page);
  await sees(page, "instances: 0 of 5");
  await screenshot(page, "projects");

  await follow(page, "Access");
  await button(page, "Add client").click();
  await fillDialog(page, { Name: MARKUP, Projects: "team" });
  await covey("remote", "add", "team", await field(page, "Token").inputValue(), "--project", "team");
  await page.keyboard.press("Escape");
  await row(card(page, "Trusted certificates"), MARKUP).getByText("team").waitFor();
  await screenshot(page, "access");

  await follow(page, "Settings");
  await setKey(page, "images.remote_cache_expiry", "3");
  await field(page, "YAML").fill(`${await field(page, "YAML").inputValue()}# the password must survive this edit\n`);
  await screenshot(page, "settings");
  await button(page, "Save").click();
  await until(async () => (await api("")).config["images.remote_cache_expiry"] === "3");
  assert.equal(await host("accepts_password"), true);
}

/** A project's ACL has the same name as one in the default project. */
async function projectNetworks(page) {
  await covey("project", "create", "isolated", "-c", "features.networks=true");
  await field(page, "Project").selectOption("isolated");
  await follow(page, "Networks");
  await sees(page, "No ACLs");
  await act(page, page, "Create ACL", { Name: "web" });
  await act(page, row(page, "web"), "Delete");
  await sees(page, "No ACLs");
  assert.equal((await api("/network-acls/web")).ingress.length, 1);
  await button(page, "Create network").click();
  const types = await field(page, "Type").getByRole("option").allInnerTexts();
  assert.deepEqual(types, [...(SINGLE ? [] : ["overlay across all members"]), "bridge", "macvlan", "ovn", "physical"]);
  await page.keyboard.press("Escape");
  await field(page, "Project").selectOption("");
}

async function activity(page) {
  await follow(page, "Activity");
  await page.reload(); // the events and operations are older than the page
  await page
    .getByRole("listitem")
    .filter({ hasText: /instance-created instances\/web1.*by root \(login\)/ })
    .waitFor();
  await screenshot(page, "events");
  await follow(page, "Operations");
  await row(page, SINGLE ? "Deleting instance" : "Evacuating")
    .getByText("Success")
    .first()
    .waitFor();
  await screenshot(page, "operations");
  await follow(page, "Audit");
  await row(page, "CreateProfile").first().waitFor();
  await screenshot(page, "audit");
  await field(page, "Theme").selectOption("dark");
}

async function narrowWindow(page) {
  await page.setViewportSize({ width: NARROW_PX, height: 760 });
  for (const name of ["Overview", "Cluster", "Settings", "Instances"]) {
    await page.getByRole("navigation", { name: "Main" }).getByRole("link", { name }).press("Enter");
    await page.getByRole("heading", { name, level: 1 }).waitFor();
    assert(await page.locator("main").evaluate((main) => main.scrollWidth <= main.clientWidth), `${name} overflows`);
  }
  await screenshot(page, "narrow");
}

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  await page.getByRole("heading", { name: "Overview" }).waitFor();
  await follow(page, "Instances");
  await sees(page, "No instances yet");
  for (const step of [
    images,
    networks,
    profiles,
    launch,
    terminals,
    files,
    snapshots,
    configuration,
    instanceList,
    cluster,
    storage,
    administration,
    projectNetworks,
    activity,
    narrowWindow,
  ]) {
    await step(page);
    assert.equal(await page.locator("main img, main b, main i").count(), 0, `markup was rendered in ${step.name}`);
  }
  await page.setViewportSize(WINDOW);
  await field(page, "Theme").selectOption("");
  await forms(open, page);
});
