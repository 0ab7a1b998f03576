/** Masked secrets, the buttons of remedies, screens that fail, and a member that falls silent. */
import assert from "node:assert/strict";

import { remedy } from "./repair_support.js";
import {
  act,
  api,
  button,
  card,
  closed,
  covey,
  expectingFailedRequests,
  expectingFaults,
  field,
  fillDialog,
  follow,
  host,
  inBrowser,
  incident,
  loginLink,
  row,
  screenshot,
  sees,
  showInstance,
  shownText,
  until,
} from "./support.js";

const SECRET = "s3cr3t";
const SERVER_SECRETS = {
  "acme.eab.hmac": SECRET.repeat(8),
  "acme.provider.environment": `A=${SECRET}\nB=2`,
  "core.proxy_https": `http://user:${SECRET}@127.0.0.1:1`,
  "maas.api.key": `a:b:${SECRET}`,
};

async function hidesSecrets(page, key) {
  await field(page, key).waitFor({ state: "attached" });
  assert(!(await shownText(page)).includes(SECRET), `a secret is shown beside ${key}`);
}

async function save(page) {
  await button(page, "Save").click();
  await sees(page, /^Saved$/);
  await button(page, "Dismiss").click();
}

async function serverSecrets(page) {
  await covey("config", "set", ...Object.entries(SERVER_SECRETS).map((pair) => pair.join("=")));
  await follow(page, "Settings");
  await hidesSecrets(page, "maas.api.key");
  const yaml = field(page, "YAML");
  const text = await yaml.inputValue();
  await yaml.fill(text.replace("maas.api.key: (hidden)", "maas.api.key: (hidden)x"));
  await sees(page, "maas.api.key needs its whole value");
  await yaml.fill(`${text}  images.remote_cache_expiry: 3\n`);
  await screenshot(page, "settings-secrets");
  await save(page);
  const { config } = await api("?reveal=*");
  assert.deepEqual(config, { ...config, ...SERVER_SECRETS, "images.remote_cache_expiry": "3" });
  assert.equal(await host("accepts_password"), true);
  await covey("config", "set", ...Object.keys(SERVER_SECRETS).map((key) => `${key}=`));
}

async function objectSecrets(page) {
  await covey("profile", "set", "default", `environment.API_TOKEN=${SECRET}`);
  await covey("config", "set", "db", `environment.PGPASSWORD=${SECRET}`, `user.script=login --password=${SECRET}`);
  await showInstance(page, "db", "Configuration");
  await hidesSecrets(page, "environment.API_TOKEN");
  await screenshot(page, "instance-secrets");
  await field(page, "environment.PGPASSWORD").pressSequentially(`${SECRET}-new`); // it passes the old value
  assert.equal(await field(page, "environment.PGPASSWORD").getAttribute("type"), "password");
  assert(!(await field(page, "YAML").inputValue()).includes(SECRET));
  await button(page, "Show secrets").click();
  assert.match(await field(page, "YAML").inputValue(), /PGPASSWORD: s3cr3t-new\n/);
  await save(page);
  const { config } = await api("/instances/db");
  assert.deepEqual(
    [config["environment.PGPASSWORD"], config["user.script"]],
    [`${SECRET}-new`, `login --password=${SECRET}`],
  );

  await covey("network", "zone", "create", "lab.test", `peers.one.key=${SECRET}AA`);
  await follow(page, "Networks");
  await button(row(page, "lab.test"), "Edit").click();
  await hidesSecrets(page, "peers.one.key");
  await fillDialog(page, { Description: "edited" });
  await closed(page);
  assert.equal((await api("/network-zones/lab.test?reveal=*")).config["peers.one.key"], `${SECRET}AA`);
}

/** Answers with a value that no server sends. */
async function withBrokenAnswer(page, pattern, metadata, work) {
  await page.route(pattern, (route) => route.fulfill({ json: { type: "sync", metadata } }));
  await work();
  await page.unroute(pattern);
}

async function brokenScreens(page) {
  await expectingFaults(async () => {
    await withBrokenAnswer(page, /\/auth\/logins\?recursion=1$/, [null], async () => {
      await follow(page, "Access");
      await sees(card(page, "Browser logins"), "This part cannot be shown");
      await row(card(page, "Trusted certificates"), "node1").waitFor();
      await screenshot(page, "broken-card");
    });
    await withBrokenAnswer(page, /\/networks\?/, [null], async () => {
      await follow(page, "Networks");
      await sees(page, "This screen cannot be shown");
      await follow(page, "Instances");
      await row(page, "db").waitFor();
      await follow(page, "Networks");
      await sees(page, "This screen cannot be shown");
    });
    await button(page, "Try again").click();
    await row(page, "lab.test").waitFor();
    await withBrokenAnswer(page, /\/state\/plan\?/, { instances: [null] }, async () => {
      await follow(page, "Cluster");
      await button(row(page, "node3"), "Evacuate").click();
      await sees(page, "The dialog was closed");
    });
  });
  await act(page, row(page, "node3"), "Evacuate");
}

async function remedies(page) {
  const health = card(page, "Health");
  await host("crash", "db");
  await follow(page, "Overview");
  await button(incident(page, "instances/db"), "Start").waitFor();
  await button(incident(page, "is evacuated"), "Return to service").waitFor();
  await health.scrollIntoViewIfNeeded();
  await screenshot(page, "remedies");
  await button(health, "Start").click();
  await until(async () => (await api("/instances/db")).status === "Running");
  await act(page, health, "Return to service");
  assert.equal((await api("/cluster/members/node3")).status, "Online");

  await showInstance(page, "db", "Replicas");
  await button(page, "Set replicas").click();
  await sees(page.locator("dialog"), "default/data");
  await screenshot(page, "set-replicas");
  await fillDialog(page);
  await sees(page.locator("dialog"), "It would fail over");
  await button(page, "Close").click();
  assert.deepEqual((await api("/instances/db/replicas"))[0].volumes, ["default/data"]);

  await covey("config", "unset", "cluster.healing_threshold");
  await follow(page, "Warnings");
  await button(page, "Turn on failover").waitFor();
  await screenshot(page, "warning-remedies");
  await act(page, page, "Turn on failover");
  assert.equal((await api("")).config["cluster.healing_threshold"], "60");

  await showInstance(page, "db", "Replicas");
  await act(page, page, "Remove");
  await until(async () => (await api("/instances/db/replicas")).length === 0);
  await host("crash", "db");
  await follow(page, "Overview");
  await button(health, "Leave stopped").click();
  await sees(health, "No problems found");
  assert.equal((await api("/instances/db")).config["volatile.last_state.power"], "STOPPED");
}

/** A host that answers nothing delays the checks by more than their interval. */
async function silentMember(page) {
  const health = card(page, "Health");
  await covey("config", "set", "cluster.offline_threshold=6");
  await expectingFailedRequests(async () => {
    await host("suspend", "node3");
    await sees(page, "Offline: node3");
    assert.match(await health.innerText(), /node3/);
    await screenshot(page, "silent-member");
    await remedy(page, "Remove node3");
    await page.close();
  });
  await host("resume", "node3");
}

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  for (const step of [serverSecrets, objectSecrets, brokenScreens, remedies, silentMember]) {
    await step(page);
  }
});
