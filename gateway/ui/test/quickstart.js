/** For tests/compat/quickstart.py: from the link that the demo prints to a shell in a container on another member. */
import { follow, inBrowser, sees } from "./support.js";

await inBrowser(async (open) => {
  const page = await open(process.argv[2]);
  await follow(page, "Instances");
  await sees(page, "3 instances");
  await follow(page, "c2");
  await follow(page, "Terminal");
  await page.locator(".xterm-rows").getByText("#").first().waitFor();
  await page.keyboard.type("echo $(hostname)-$((6 * 7))\n");
  await sees(page, "c2-42");
  const [help] = await Promise.all([page.waitForEvent("popup"), follow(page, "Help")]);
  await help.getByText(/^# \w/).waitFor(); // the demo has no site, so it serves the Markdown
});
