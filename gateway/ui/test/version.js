/** Launches an application with variables, a volume and a port, and updates it from the registry that it came from. */
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";

import {
  accept,
  acceptFailedRequests,
  act,
  api,
  button,
  expectingFailedRequests,
  field,
  fill,
  fillDialog,
  follow,
  hasStatus,
  showInstance,
  host,
  inBrowser,
  loginLink,
  screenshot,
  sees,
} from "./support.js";

async function discardData(page, values) {
  await expectingFailedRequests(async () => {
    await fillDialog(page, values);
    await sees(page.locator("dialog"), "would delete the data in /state");
  });
  await screenshot(page, "rebuild");
  await accept(page, "Delete that data");
}

async function rebuild(page, registry, certificate) {
  await follow(page, "Images");
  const source = { "Image server": registry, Protocol: "oci", Alias: "web:2" };
  await act(page, page, "Download from a server", { ...source, "Private certificate authority": certificate });
  await showInstance(page, "web", "Summary");
  await act(page, page, "Stop", { Method: "force" });
  await button(page, "Rebuild").click();
  const labels = await field(page, "Image").getByRole("option").allInnerTexts();
  assert.deepEqual(labels.sort(), ["Choose…", "web:1", "web:2"]);
  assert.equal(await field(page, "Image").inputValue(), (await api("/instances/web")).config["volatile.base_image"]);
  await discardData(page);
  await button(page, "Start").click();
  await hasStatus(page, "Running");
}

await inBrowser(async (open) => {
  const { registry, certificate, takenPort } = await host("sources");
  const page = await open(await loginLink("node1"));
  await follow(page, "Instances");
  await follow(page, "Launch");
  await fill(page, { Name: "web", Image: "registry", Registry: registry, "Name and tag": "web:1" });
  await page.getByText("Credentials and certificate").click();
  await page.getByText("Variables, volumes and ports").click();
  await button(page, "Add a variable with several lines").click();
  await fill(page, {
    "Private certificate authority": certificate,
    Variables: "A=first",
    "Name of variable 1": "PEM",
    "Value of variable 1": "it's\ntwo",
    Volumes: "data",
    "Published ports": `127.0.0.1:${takenPort}:80`,
  });
  const buffer = Buffer.from('\ufeff# comment\r\nA=a b\rKEY="one\r\nx=y"\r\nEMPTY=\r\n', "utf16le");
  await field(page, "Add variables from a file").setInputFiles({ name: "env", mimeType: "text/plain", buffer });
  await sees(page, "--env EMPTY=");
  await button(page, "Launch").click();
  await sees(page, '"data" must be [POOL/]VOLUME');
  await screenshot(page, "launch-options");

  acceptFailedRequests(/\/instances\/web\?/); // a reload can overlap the deletion after the failed start
  await fill(page, { Volumes: "data:/www" });
  await button(page, "Launch").click();
  await sees(page, "nothing was kept");
  assert.deepEqual([await api("/instances"), await api("/storage-pools/default/volumes/custom")], [[], []]);

  await fill(page, { "Published ports": "127.0.0.1:18080:80" });
  await button(page, "Launch").click();
  await hasStatus(page, "Running");
  await rebuild(page, registry, certificate);
  await button(page, "New version").click();
  await discardData(page, { "Name and tag": "web:2" });
});
