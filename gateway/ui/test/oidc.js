/** Logging in with an OIDC provider; tests/compat/oidc_guide.py has set up the team. */
import assert from "node:assert/strict";

import {
  act,
  button,
  expectingFailedRequests,
  field,
  follow,
  inBrowser,
  row,
  screenshot,
  sees,
  until,
} from "./support.js";

async function logIn(open, user) {
  const page = await open(process.env.COVEY_URL);
  await sees(page, "Log in with your account");
  await screenshot(page, "oidc-login");
  await expectingFailedRequests(async () => {
    // The provider has no icon.
    await follow(page, "Log in with your account");
    await page.locator("input[name=login]").fill(user);
    await page.locator("input[name=password]").fill("any");
    await button(page, "Sign-in").click();
    await button(page, "Continue").click();
    await sees(page, `${user}@example.org`);
  });
  return page;
}

await inBrowser(async (open) => {
  const page = await logIn(open, "carol");
  const projects = () => field(page, "Project").locator("option").allInnerTexts();
  await until(async () => (await projects()).includes("shop"));
  assert.deepEqual(await projects(), ["All projects", "shop"]);
  await follow(page, "Instances");
  await row(page, "web1").waitFor();
  assert.equal(await row(page, "private").count(), 0);
  assert.equal(await page.evaluate(() => document.cookie), "", "scripts can read a cookie");

  await follow(page, "web1");
  await act(page, page, "Stop", { Method: "force" });
  await sees(page, "Stopped");
  await expectingFailedRequests(async () => {
    await button(page, "Log out").click();
    await sees(page, "Log in with your account");
  });
});
