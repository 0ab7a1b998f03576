/** The instance "stuck" is held by a restart that hangs. */
import { button, follow, inBrowser, loginLink, screenshot } from "./support.js";

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  await follow(page, "Activity");
  await follow(page, "Operations");
  const job = page.getByRole("row").filter({ has: button(page, "Cancel operation") });
  await job.filter({ hasText: /stuck.*restart.*Restarting instance.*root.*member node1/ }).waitFor();
  await screenshot(page, "jobs");
  await button(job, "Cancel operation").click();
  await job.waitFor({ state: "detached" });
  await page.close();
});
