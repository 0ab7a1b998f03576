/** The screen for groups and roles, and what the other screens offer to each role. Part of access.js. */
import assert from "node:assert/strict";

import {
  SINGLE,
  act,
  api,
  button,
  covey,
  expectingFailedRequests,
  field,
  follow,
  host,
  row,
  screenshot,
  sees,
} from "./support.js";

const WRITES = new RegExp(
  "^(Create|Delete|Edit|Save|Start|Stop|Restart|Move|Upload|Download|Add|Take|Remove|Grant|Block|" +
    "Set|Copy|Rename|Unprotect|Export|Import|Rebuild|Freeze|Apply|Restore|Evacuate|Back up|Attach|Detach|Snapshot|" +
    "Return|Expose|Unexpose|Acknowledge)",
);

async function visitReadOnly(page, names) {
  for (const name of names) {
    await follow(page, name);
    await page.waitForFunction(() => !document.querySelector(".loading"));
    assert.equal(await page.getByRole("alert").count(), 0, `${name} shows an error`);
    assert.deepEqual(await page.getByRole("button", { name: WRITES }).allInnerTexts(), [], name);
  }
}

async function asProjectViewer(page) {
  await row(page, "theirs").waitFor();
  assert.equal(await row(page, "secret").count(), 0);
  assert.equal(await page.getByRole("link", { name: /^(Launch|Roles|Settings)$/ }).count(), 0);
  await visitReadOnly(page, [
    "Instances",
    "theirs",
    "Snapshots",
    "Backups",
    ...(SINGLE ? [] : ["Replicas"]),
    "Configuration",
  ]);
  assert.match(await field(page, "YAML").inputValue(), /volatile\./);
  assert.equal(await page.getByRole("link", { name: /^(Terminal|Console|Files|Logs)$/ }).count(), 0);
  await screenshot(page, "viewer");
  await visitReadOnly(page, ["Cluster", "Activity", "Images", "Storage", "Networks", "Projects", "Profiles"]);
  await button(page, "View").click();
  assert.match(await field(page, "YAML").inputValue(), /devices:/);
  await button(page, "Close").click();
}

async function asServerViewer(page) {
  await follow(page, "Settings");
  await visitReadOnly(page, [
    "Settings",
    "Overview",
    "Backups",
    "Schedules",
    "Warnings",
    "Alerts",
    "Storage",
    "Networks",
    "Projects",
    "Access",
    "Cluster",
  ]);
  await visitReadOnly(page, [
    ...(SINGLE ? [] : ["What if", "Rebalance"]),
    "Roles",
    "Identities",
    "Provider groups",
    "Instances",
  ]);
  await row(page, "secret").waitFor();
}

/** `admin` is an administrator's page. The project `team` has the instance `theirs`, and `default` has `secret`. */
export async function rolesInTheBrowser(open, origin, admin) {
  const certificate = await host("certificate", "reader", ["team"]);
  const [{ fingerprint }] = (await api("/certificates?recursion=1")).filter(({ name }) => name === "reader");
  await covey("query", "--request", "PATCH", "--data", '{"projects": []}', `/1.0/certificates/${fingerprint}`);
  const page = await open(`${origin}/ui/#login=${await host("secret", "node2", certificate)}`);
  await sees(page, "you are in no group");

  const name = "<b>readers";
  const change = async (label, values) => {
    await follow(admin, "Groups");
    await act(admin, row(admin, name), label, values);
  };
  await follow(admin, "Roles");
  await act(admin, admin, "Create group", { Name: name });
  await change("Grant", { Where: "team", Role: "viewer" });
  await follow(admin, "Provider groups");
  await act(admin, admin, "Create provider group", { Name: "/org/dev" });
  await act(admin, row(admin, "/org/dev"), "Add to group", { Group: name });
  await follow(admin, "Identities");
  await act(admin, row(admin, "reader"), "Add to group", { Group: name });
  await follow(admin, "Groups");
  await row(admin, "viewer of project team").filter({ hasText: "1 member" }).filter({ hasText: "/org/dev" }).waitFor();
  await screenshot(admin, "roles");
  await asProjectViewer(page);

  // The open page follows each change, and its requests fail until it has noticed.
  await expectingFailedRequests(async () => {
    await change("Grant", { Where: "", Role: "viewer" });
    await asServerViewer(page);
    await change("Withdraw", { Role: "viewer of the server" });
    await change("Grant", { Where: "team", Role: "admin" });
    await page.getByRole("link", { name: "Launch", exact: true }).waitFor();
    await follow(page, "Roles");
    await act(page, row(page, name), "Withdraw", { Role: "viewer of project team" });
    assert.equal((await api(`/auth/groups/${encodeURIComponent(name)}`)).permissions.length, 1);

    await follow(admin, "Identities");
    await act(admin, row(admin, "reader"), "Block");
    await sees(page, "an administrator has blocked");
    await Promise.all([page.waitForEvent("load"), button(page, "Use my certificate").click()]);
    assert.deepEqual(await page.context().cookies(), []);
    await page.close();
  });
}
