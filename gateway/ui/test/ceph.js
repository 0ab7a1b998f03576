/** Reads the status of a Ceph cluster in which a disk of node2 has failed, and the forecast for another loss. */
import { button, follow, inBrowser, loginLink, row, screenshot, sees } from "./support.js";

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  await follow(page, "Storage");
  const card = page.getByRole("region", { name: "Ceph" });
  await sees(card, "Degraded");
  await sees(card, /osd\.\d on node2 is down.*covey ceph replace/);
  await sees(row(card, "node2"), "Offline");
  await sees(row(card, "node3"), "Online");
  await screenshot(page, "ceph");

  await follow(page, "Cluster");
  await follow(page, "What if");
  await button(page, "node3").click();
  await sees(page, "Ceph would stop serving");
});
