/** The launch form takes the type from the image, and the lists show it. */
import assert from "node:assert/strict";

import { api, button, field, follow, inBrowser, loginLink, row, sees } from "./support.js";

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  await follow(page, "Images");
  await row(page, "machine").getByText("Virtual machine", { exact: true }).waitFor();

  await follow(page, "Instances");
  await follow(page, "Launch");
  await field(page, "Name").fill("v1");
  await sees(page, "covey launch machine v1 --vm");
  const image = await field(page, "Image").inputValue();
  await field(page, "Image").selectOption("remote");
  await field(page, "Image alias").fill("tiny/1");
  await sees(page, "covey launch images:tiny/1 v1 --project");
  await field(page, "Type").selectOption("virtual-machine");
  await sees(page, "covey launch images:tiny/1 v1 --vm");
  await field(page, "Image").selectOption(image);
  await button(page, "Launch").click();
  await page.locator(".page-header").getByText("Running").waitFor();
  await page.getByText("Virtual machine", { exact: true }).waitFor();
  assert.equal((await api("/instances/v1")).type, "virtual-machine");

  await follow(page, "Instances");
  await row(page, "v1").getByText("VM", { exact: true }).waitFor();
});
