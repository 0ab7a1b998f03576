/** Receivers of alerts: the form, the test button, a failing receiver, and masked secrets. */
import assert from "node:assert/strict";

import {
  acceptFailedRequests,
  act,
  api,
  button,
  closed,
  fill,
  fillDialog,
  follow,
  host,
  inBrowser,
  loginLink,
  row,
  screenshot,
  sees,
  shownText,
  submitMailReceiver,
} from "./support.js";

await inBrowser(async (open) => {
  const keys = await host("mail_keys");
  const page = await open(await loginLink("node1"));
  const dialog = page.locator("dialog");
  acceptFailedRequests(/\/1\.0$|\/test$/);
  await follow(page, "Alerts");
  await sees(page, "No receivers");
  await submitMailReceiver(page, { ...keys, to: "ops" });
  await sees(dialog.locator(".field-error"), "must be e-mail addresses");
  await screenshot(page, "alert-receiver");
  await fillDialog(page, { Recipients: keys.to });
  await closed(page);

  await button(row(page, "ops"), "Edit").click();
  assert.ok(!(await shownText(page)).includes(keys.password));
  await fillDialog(page, { Severities: "high" });
  await closed(page);
  await sees(row(page, "ops"), "Only high");
  await button(row(page, "ops"), "Send a test").click();
  await sees(page, "has accepted a test from node1");
  assert.ok((await host("subjects")).includes("[covey] Test: Alerts arrive here"));

  await button(page, "Add receiver").click();
  await fill(dialog, { Name: "ops", Type: "heartbeat" });
  await fillDialog(page, { URL: `${await host("web_url")}/s3cr3t` });
  await sees(dialog, "already exists");
  await fillDialog(page, { Name: "monitor" });
  await closed(page);
  await sees(row(page, "Heartbeat"), "gets no heartbeats: HTTP status 404");
  await screenshot(page, "alerts");
  assert.ok(!(await shownText(page)).includes("s3cr3t"));

  await follow(page, "Settings");
  await page.getByText("alerts.receiver.monitor.url").first().waitFor({ state: "attached" });
  await screenshot(page, "alert-settings");
  const settings = await shownText(page);
  assert.ok(!settings.includes("s3cr3t") && !settings.includes(keys.password));

  await follow(page, "Alerts");
  await button(row(page, "Heartbeat"), "Send a test").click();
  await sees(page, "could not send the test");
  await act(page, row(page, "Heartbeat"), "Remove");
  assert.deepEqual(await api("/alert-receivers"), ["/1.0/alert-receivers/ops"]);
});
