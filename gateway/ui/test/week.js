/** An administrator's ordinary tasks, without the command line after the login. `host` only observes and breaks. */
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";

import {
  acceptFailedRequests,
  act,
  api,
  button,
  closed,
  expectingFailedRequests,
  field,
  fill,
  fillDialog,
  follow,
  hasFocus,
  hasStatus,
  host,
  inBrowser,
  incident,
  loginLink,
  row,
  screenshot,
  sees,
  tab,
  until,
  upload,
} from "./support.js";

const LISTEN = "198.51.100.1";
const ROUTED = { "Kind of address": "" };

const instance = (name) => api(`/instances/${name}?project=shop`);
const answers = (port) => host("answers", LISTEN, port);

/** Uses only the keyboard. */
async function createProject(page, name) {
  await page.getByRole("link", { name: "Projects", exact: true }).press("Enter");
  await page.getByRole("heading", { name: "Projects", level: 1 }).waitFor();
  const create = button(page, "Create project");
  await until(() => page.keyboard.press("Tab").then(() => hasFocus(create)));
  await page.keyboard.press("Enter");
  await page.locator("dialog input:focus").waitFor();
  await page.keyboard.type(`${name}\n`);
  await row(page, name).waitFor();
}

async function show(page, name) {
  await follow(page, "Instances");
  await follow(page, name);
}

async function prepare(page) {
  await follow(page, "Storage");
  await act(page, page, "Create pool", { Name: "fast" });
  await follow(page, "Networks");
  await act(page, page, "Create network", {
    Name: "net1",
    "IPv4 gateway and subnet": "10.99.0.1/24",
    "IPv6 gateway and subnet": "none",
  });
  await createProject(page, "shop");
  await field(page, "Project").selectOption("shop");
}

async function launch(page, values, more) {
  await follow(page, "Instances");
  await follow(page, "Launch");
  await fill(page, { ...values, Pool: "fast", Network: "net1" });
  await more();
  await screenshot(page, `launch-${values.Name}`);
  await button(page, "Launch").click();
  await hasStatus(page, "Running");
}

async function launchAll(page) {
  const { imageServer, registry, certificate, machineImage } = await host("sources");
  await launch(page, { Name: "tools", "Image server": imageServer, Target: "node1" }, async () => {
    await button(page, "Browse the server's images").click();
    await page.getByRole("button", { name: "tiny/1" }).click();
  });

  const application = { Name: "web", Image: "registry", Registry: registry, "Name and tag": "web:1", Target: "node2" };
  await launch(page, application, async () => {
    await page.getByText("Credentials and certificate").click();
    await fill(page, { User: "team", Password: "p@ss/word", "Private certificate authority": certificate });
  });
  await page.getByText("healthy", { exact: true }).waitFor();

  await follow(page, "Images");
  await upload(page, machineImage);
  await row(page, "Virtual machine").waitFor();
  const { fingerprint } = (await api("/images?recursion=1&project=shop")).find(({ type }) => type !== "container");
  await launch(page, { Name: "vm", Image: fingerprint, Memory: "256MiB", "Disk size": "1GiB" }, async () => {});
  await act(page, page, "Stop", { Method: "force" });
  assert.deepEqual((await instance("vm")).devices.root, { type: "disk", path: "/", pool: "fast", size: "1GiB" });
  await act(page, page, "Delete");
}

async function publish(page) {
  await follow(page, "Networks");
  await follow(page, "net1");
  await act(page, page, "Create forward", {
    "Listen address": LISTEN,
    ...ROUTED,
    "Listen ports": "80,81",
    Target: "shop/web",
  });
  await until(async () => (await answers(80)) && (await answers(81)));
  const balancer = { "Backend name": "one", Target: "shop/web", "Listen ports": "80", Backends: "one" };
  await act(page, page, "Create load balancer", { "Listen address": "198.51.100.2", ...ROUTED, ...balancer });
  await until(() => host("answers", "198.51.100.2", 80));

  // By default, the address must be one that a member can answer for.
  const { freeAddress } = await host("sources");
  await button(page, "Create load balancer").click();
  await expectingFailedRequests(async () => {
    await fillDialog(page, { "Listen address": "198.51.100.3", "Health checks": "true", ...balancer });
    await sees(page.locator(".field-error"), "not a host address");
  });
  await screenshot(page, "load-balancer");
  await fillDialog(page, { "Listen address": freeAddress });
  await closed(page);
  await until(() => host("answers", freeAddress, 80));
  await sees(row(page, freeAddress), /Held by node\d/);
  await screenshot(page, "published");

  await follow(page, "Networks");
  await button(page, "Create ACL").click();
  await button(page, "Add ingress rule").click();
  await fillDialog(page, { Name: "http", Protocol: "tcp", "Destination ports": "80" });
  await act(page, row(page, "allow tcp 80"), "Apply", { "Outgoing traffic that matches no rule": "allow" });
  await until(async () => (await answers(80)) && !(await answers(81)));
}

async function backUpAndRestore(page) {
  await show(page, "tools");
  await follow(page, "Files");
  await upload(page, { name: "notes", mimeType: "text/plain", buffer: Buffer.from("keep this") });
  await row(page, "notes").waitFor();
  await tab(page, "Backups");
  await act(page, page, "Create backup", { Name: "monday" });
  await tab(page, "Replicas");
  await button(page, "Set replicas").click();
  await fillDialog(page, { "Replicas for failover": "1" });
  await sees(page.locator("dialog"), "If its host is lost");
  await button(page, "Close").click();
  await button(page, "Update now").click();
  await page
    .getByRole("region", { name: "Replicas" })
    .getByText(/^node\d$/)
    .waitFor();
  await screenshot(page, "replicas");
  await tab(page, "Backups");
  await act(page, row(page, "monday"), "Restore", { "New name": "restored" });
  await page.getByRole("heading", { name: "restored" }).waitFor();
  await follow(page, "Files");
  await button(row(page, "notes"), "Open").click();
  assert.equal(await field(page, "Contents").inputValue(), "keep this");
  await button(page, "Cancel").click();
}

async function useBucket(page) {
  const bucket = await host("bucket");
  await follow(page, "Backups");
  await button(page, "Add target").click();
  await page.getByText("More options").click();
  await fillDialog(page, {
    Format: "archive",
    Name: "offsite",
    "URL of the S3 server": bucket.url,
    Bucket: bucket.bucket,
    "Access key": bucket.access_key,
    "Secret key": bucket.secret_key,
    "Encryption key": bucket.encryption_key,
    "Private certificate authority": bucket.ca_cert,
  });
  await page.locator("dialog").waitFor({ state: "detached" });
  await show(page, "tools");
  await tab(page, "Backups");
  await act(page, page, "Set schedule", { "Create backups": "@daily", "Backup target": "offsite" });
  await button(page, "Back up now").click();
  await follow(page, "Backups");
  await act(page, row(page, "tools"), "Restore", { Name: "fetched" });
  await screenshot(page, "backups");
  assert.equal(await host("covey", "node1", "file", "pull", "--project", "shop", "fetched/notes", "-"), "keep this");
}

async function manage(page) {
  await follow(page, "Summary");
  await act(page, page, "Rename", { "New name": "template" });
  await page.getByRole("heading", { name: "template" }).waitFor();
  await act(page, page, "Create image", { Alias: "golden" });
  const [download] = await Promise.all([page.waitForEvent("download"), button(page, "Export").click()]);
  assert.match(download.suggestedFilename(), /^template-export-\w+\.tar\.gz$/);
  const archive = await download.path();
  await act(page, page, "Copy", { "New name": "second" });
  await page.getByRole("heading", { name: "second" }).waitFor();
  await act(page, page, "Rebuild", { Image: { label: "golden" } });
  await button(page, "Start").click();
  await hasStatus(page, "Running");
  await button(page, "Freeze").click();
  await button(page, "Resume").click();
  await hasStatus(page, "Running");
  const target = (await instance("second")).location === "node3" ? "node1" : "node3";
  await act(page, page, "Move", { Member: target });
  const moved = await instance("second");
  assert.deepEqual([moved.location, moved.status], [target, "Running"]);

  await follow(page, "Instances");
  await button(page, "Import").click();
  await field(page, "File").setInputFiles(archive);
  await fillDialog(page, { Name: "imported" });
  await page.getByRole("heading", { name: "imported" }).waitFor();
}

async function maintain(page) {
  await follow(page, "Cluster");
  await follow(page, "node2");
  await button(page, "Evacuate").click();
  await row(page.locator("dialog"), "web").getByText("node2 → node").waitFor();
  await screenshot(page, "evacuate");
  await fillDialog(page);
  await hasStatus(page, "Evacuated");
  await until(async () => (await instance("web")).location !== "node2" && (await answers(80)));
  await page.locator("dialog").waitFor({ state: "detached" });
  await act(page, page, "Return to service");
  await until(async () => (await instance("web")).location === "node2" && (await answers(80)));
}

async function findFault(page) {
  await follow(page, "Overview");
  await row(page, "node2").getByText("would stay down").waitFor();
  await row(page, "tools").getByText("Replica").waitFor();
  await screenshot(page, "overview");
  await host("crash", "web", "shop");
  const problem = incident(page, "instances/web");
  await sees(problem, /should run/);
  await screenshot(page, "overview-fault");
  await follow(problem, "instances/web");
  await sees(page, "Exit status");
  await act(page, page, "Stop"); // the remedy for an instance that is to stay stopped
  await button(page, "Start").click();
  await until(() => answers(80));
  await host("stop_bucket");
}

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  // Polls overlap deletions, renames and moves, and the preview refuses a form without a pool.
  acceptFailedRequests(/\/instances\/[^?]+\?project=shop|dry-run|\/recover\?/);
  for (const step of [prepare, launchAll, publish, backUpAndRestore, manage, useBucket, maintain, findFault]) {
    await step(page);
  }
});
