/** A host loses power. The overview tells that as one incident, and the screens stay usable on a phone. */
import assert from "node:assert/strict";

import { remedy, reveal } from "./repair_support.js";
import {
  MANUAL_WINDOW,
  NARROW_PX,
  api,
  button,
  card,
  covey,
  expectingFailedRequests,
  follow,
  host,
  inBrowser,
  incident,
  loginLink,
  picture,
  screenshot,
  sees,
  showInstance,
  until,
} from "./support.js";

const ONE_LINE_PX = 50;

async function loseHost(page) {
  await follow(page, "Overview");
  await sees(card(page, "Health"), "No problems found");
  await picture(page, "web-ui");
  await host("cut_power", "node3");
  const story = incident(page, "node3 is offline");
  await reveal(page, story.getByText("covey has moved db to"));
  await story.getByText("What was lost", { exact: true }).waitFor();
  await sees(story, "Action needed");
  await sees(story.getByRole("definition").last(), "covey cluster remove --force --host-is-off node3");
  // While the leader is slow, the report can lack the warnings that the button acknowledges.
  await button(story, "Acknowledge").waitFor();
  await button(story, "Remove node3").waitFor();
  await until(async () => (await card(page, "Health").getByRole("article").count()) === 1);
  await picture(page, "web-ui-incident");

  await covey("profile", "set", "default", "limits.processes=500");
  await showInstance(page, "web2", "Summary");
  await sees(card(page, "Resources"), "covey applies it when node3 is back");
  await sees(card(page, "Resources"), "128 MiB");
  await screenshot(page, "pending-change");
}

async function onPhone(page) {
  await page.setViewportSize({ width: NARROW_PX, height: 844 });
  await host("crash", "web1");
  const fits = () => page.locator("main").evaluate((main) => main.scrollWidth <= main.clientWidth);
  await follow(page, "Instances");
  const banner = page.locator("main > .notice");
  await sees(banner, /Show \d+ incidents/);
  assert((await banner.boundingBox()).height < ONE_LINE_PX, "the banner has several lines");
  await screenshot(page, "phone-instances");
  await follow(page, "web1");
  await sees(card(page, "Exposed ports"), "192.0.2.50:80");
  assert(await fits(), "the summary overflows");
  await screenshot(page, "phone-instance");
  await banner.getByRole("link").click();
  await reveal(page, card(page, "Health").getByText("Last resort"));
  assert(await fits(), "the overview overflows");
  await screenshot(page, "phone-overview");
  await button(incident(page, "instances/web1"), "Start").click();
  await until(async () => (await api("/instances/web1")).status === "Running");
}

/** The lost data and its buttons outlast the acknowledgement and the host's return. */
async function acknowledge(page) {
  await page.setViewportSize(MANUAL_WINDOW.viewport);
  const story = incident(page, "node3 is offline");
  await button(story, "Acknowledge").click();
  await story.getByText("Acknowledged", { exact: true }).waitFor();
  await reveal(page, story.getByText("What was lost", { exact: true }));
  await button(story, "Remove node3").waitFor();

  await host("start", "node3");
  await until(async () => (await api("/cluster/members/node3")).status === "Evacuated");
  await covey("cluster", "restore", "node3", "--force");
  await page.reload();
  const loss = incident(page, "node3 could not run instances");
  await loss.getByText("Acknowledged", { exact: true }).waitFor();
  await reveal(page, loss.getByText("What was lost", { exact: true }));
  await remedy(page, "Browse db-lost");
  await remedy(page, "Delete db-lost");
}

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"), MANUAL_WINDOW);
  await expectingFailedRequests(async () => {
    await loseHost(page);
    await onPhone(page);
    await acknowledge(page);
    await page.close();
  });
});
