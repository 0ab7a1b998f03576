/** An administrator hands a project to a colleague, who exposes an instance. */
import assert from "node:assert/strict";

import {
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
  host,
  inBrowser,
  loginLink,
  row,
  screenshot,
  sees,
} from "./support.js";

const [ADDRESS, ROUTER] = await host("addresses");

async function setUp(page) {
  await follow(page, "Projects");
  await button(page, "Set up project").click();
  await expectingFailedRequests(async () => {
    await fillDialog(page, { Name: "team", Addresses: ROUTER, Instances: "4", Memory: "2GiB" });
    await page.locator("dialog .field-error").getByText("is in use by the host").waitFor();
  });
  assert.equal(await field(page, "Addresses").getAttribute("aria-invalid"), "true");
  assert.deepEqual(await api("/projects"), ["/1.0/projects/default"]);
  await fill(page, { Addresses: ADDRESS });
  await sees(page, `covey project setup team --address ${ADDRESS} -c limits.instances=4 -c limits.memory=2GiB`);
  await screenshot(page, "project-setup");
  await fillDialog(page);
  await closed(page);
  await sees(page, "instances: 0 of 4");
  await row(page, "team").getByText(ADDRESS).waitFor();
  assert.equal((await api("/profiles/default?project=team")).config["limits.memory"], "512MiB");
  await act(page, page, "Set up project", { Name: "lab", Network: "net0" });
  await act(page, page, "Create project", { Name: "open" });
  await row(page, "open").waitFor();
  assert.equal(await button(row(page, "open"), "Invite").count(), 0);
}

async function tokens(page) {
  await button(row(page, "team"), "Invite").click();
  await fillDialog(page, { Name: "alice" });
  assert.notEqual(await field(page, "Token").inputValue(), "");
  await closeDialog(page);

  await covey("project", "set", "open", "restricted=false");
  await follow(page, "Access");
  await button(page, "Add client").click();
  await fillDialog(page, { Name: "bob" });
  await sees(page, "Name at least one project");
  await fill(page, { Projects: "lab, open" });
  await sees(page, "open has restricted=false, so this client can become root on the hosts");
  await screenshot(page, "add-client");
  await fill(page, { Access: "groups" });
  await fillDialog(page);
  await field(page, "Token").waitFor();
  await closeDialog(page);
  await row(card(page, "Unused tokens"), "alice").getByText("team").waitFor();
  await row(card(page, "Unused tokens"), "bob").getByText("only the roles of its groups").waitFor();
}

async function asOperator(open, origin, project) {
  await covey("init", "busybox", project, "--project", project);
  const page = await open(
    `${origin}/ui/#login=${await host("secret", "node1", await host("certificate", project, [project]))}`,
  );
  await follow(page, "Images");
  await sees(page, "read-only");
  assert.equal(await button(page, "Upload").count(), 0);
  await page.goto(`${origin}/ui/#/instances/${project}/${project}`);
  await button(page, "Expose").click();
  return page;
}

await inBrowser(async (open) => {
  const link = await loginLink("node1");
  const admin = await open(link);
  await setUp(admin);
  await tokens(admin);

  const without = await asOperator(open, new URL(link).origin, "lab");
  await sees(without, "The project has no address");
  assert(await button(without.locator("dialog"), "Expose").isDisabled());
  await without.close();

  const page = await asOperator(open, new URL(link).origin, "team");
  await page.locator("dialog select").getByText(ADDRESS).waitFor({ state: "attached" });
  await fillDialog(page, { "External port": "80" });
  await closed(page);
  await row(card(page, "Exposed ports"), `${ADDRESS}:80`).waitFor();
});
