/** In a build without the site, the UI's help leads to the Markdown, which the browser shows as text. */
import assert from "node:assert/strict";

import { follow, inBrowser, loginLink } from "./support.js";

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  await follow(page, "Warnings");
  await page.getByRole("heading", { name: "Warnings", level: 1 }).waitFor();
  const [help] = await Promise.all([page.waitForEvent("popup"), follow(page, "Help")]);
  assert.match(await help.locator("pre").innerText(), /^## Warnings$/m);
});
