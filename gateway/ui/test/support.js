/** Shared by the browser tests, which tests/lib/browser.py starts. Standard input and output are its channel. */
import assert from "node:assert/strict";
import { existsSync, writeFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import axe from "axe-core";
import { chromium } from "playwright-core";

import { unreachableControls } from "./keyboard.js";
import { withPalette } from "./palette.js";

export const WINDOW = { width: 1280, height: 760 };
export const MANUAL_WINDOW = { viewport: { width: 1280, height: 860 }, timezoneId: "Europe/Berlin" };
/** All members are one server without clustering. */
export const SINGLE = process.env.COVEY_WORLD === "single";
export const NARROW_PX = 390;
const TIMEOUT_MS = 60_000;
const RETRY_MS = 200;
const SLOW_NETWORK_MS = Number(process.env.COVEY_SLOW_NETWORK_MS ?? 0);
const FAILED_REQUEST = /^(Failed to load resource|WebSocket connection to)/;
/** Chromium aborts its requests when a test adds or changes a network interface. */
const NETWORK_CHANGED = /net::ERR_NETWORK_CHANGED/;

const replies = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const problems = [];
const unreliableUrls = [];
let failuresExpected = false;
let faultsExpected = false;

/** Calls a method of `Host` in browser.py. */
export async function host(...call) {
  console.log(JSON.stringify(call));
  return JSON.parse((await replies.next()).value);
}

export const covey = (...words) => host("covey", "node1", ...words);
/** Runs a shell script in an instance, and returns its output. */
export const inside = (name, script) => covey("exec", name, "--", "sh", "-c", script);
export const api = (path) => host("get", "node1", `/1.0${path}`);

export async function loginLink(member) {
  return /https:\S+/.exec(await host("covey", member, "ui"))[0];
}

export async function until(condition) {
  for (const deadline = Date.now() + TIMEOUT_MS; !(await condition()); await sleep(RETRY_MS)) {
    assert(Date.now() < deadline, `timed out waiting for ${condition}`);
  }
}

/** Any error in the browser's console fails the test, except for failed requests during `work`. */
export async function expectingFailedRequests(work) {
  failuresExpected = true;
  await work();
  failuresExpected = false;
}

/** For a test that makes a part of the page fail, which the page logs. Uncaught errors still fail the test. */
export async function expectingFaults(work) {
  faultsExpected = true;
  await work();
  faultsExpected = false;
}

/** Accepts failed requests to matching URLs from now on, for responses that can arrive at any later time. */
export function acceptFailedRequests(pattern) {
  unreliableUrls.push(pattern);
}

async function savePicture(page, name) {
  if (process.env.COVEY_SCREENSHOTS) {
    await sleep(500);
    await page.screenshot({ path: `${process.env.COVEY_SCREENSHOTS}/${name}.png` });
  }
}

async function checkAccessibility(page, name, options) {
  if (!(await page.evaluate(() => "axe" in globalThis))) {
    await page.evaluate(axe.source);
  }
  const { violations } = await page.evaluate(
    (own) => globalThis.axe.run({ resultTypes: ["violations"], ...own }),
    options,
  );
  for (const { id, impact, nodes } of violations.filter((one) => ["serious", "critical"].includes(one.impact))) {
    problems.push(`${name}: ${id} (${impact}): ${nodes[0].html.slice(0, 200)} ${nodes[0].failureSummary}`);
  }
}

/** Checks the screen with axe-core, in the light and the dark theme, and saves pictures of both if they are wanted. */
export async function screenshot(page, name) {
  await checkAccessibility(page, name, {});
  if (process.env.COVEY_KEYBOARD_WALK) {
    problems.push(...(await unreachableControls(page)).map((control) => `${name}: the keyboard misses ${control}`));
  }
  await savePicture(page, name);
  await page.emulateMedia({ colorScheme: "dark" });
  await checkAccessibility(page, `${name}, dark`, { runOnly: ["color-contrast"] });
  if (process.env.COVEY_SCREENSHOTS && process.env.COVEY_NARROW_SCREENSHOTS) {
    const size = page.viewportSize();
    await page.setViewportSize({ ...size, width: NARROW_PX });
    await savePicture(page, `${name}-dark`);
    await page.setViewportSize(size);
  } else {
    await savePicture(page, `${name}-dark`);
  }
  await page.emulateMedia({ colorScheme: "light" });
}

/** A screenshot that docs/guide/web-ui.md shows. COVEY_MANUAL_PICTURES=DIRECTORY saves it. */
export async function picture(page, name) {
  await screenshot(page, name);
  if (process.env.COVEY_MANUAL_PICTURES) {
    await page.locator(".toasts .good").first().waitFor({ state: "detached" });
    writeFileSync(`${process.env.COVEY_MANUAL_PICTURES}/${name}.png`, withPalette(await page.screenshot()));
  }
}

export const button = (scope, name) => scope.getByRole("button", { name, exact: true });
export const field = (scope, name) => scope.getByLabel(name, { exact: true });
export const row = (page, text) => page.getByRole("row").filter({ hasText: text });
export const follow = (page, name) => page.getByRole("link", { name, exact: true }).first().click();
export const tab = (page, name) => follow(page.getByRole("navigation", { name: "Sections" }), name);
export const card = (page, name) => page.getByRole("region", { name, exact: true });
/** A pool's page also lists each volume among the users of its space. */
export const volumeRow = (page, text) => row(card(page, "Custom volumes of project default"), text);
/** The incidents on the overview that contain this text. */
export const incident = (page, text) => card(page, "Health").getByRole("article").filter({ hasText: text });
export const closed = (page) => page.locator("dialog").waitFor({ state: "detached" });
export const closeDialog = (page) => button(page.locator("dialog"), "Close").click();
export const hasStatus = (page, status) => page.locator(".page-header").getByText(status, { exact: true }).waitFor();
/** All text on the page, with the values and placeholders of its controls. */
export const shownText = (page) =>
  page.evaluate(() => {
    const controls = [...document.querySelectorAll("input, textarea")];
    return [document.body.textContent, ...controls.flatMap(({ value, placeholder }) => [value, placeholder])].join();
  });
export const hasFocus = (locator) => locator.evaluate((element) => element === document.activeElement);
export const sees = (scope, text) => scope.getByText(text).first().waitFor();

export async function showInstance(page, name, section) {
  await follow(page, "Instances");
  await follow(page, name);
  await tab(page, section);
}

export async function fill(scope, values) {
  for (const [label, value] of Object.entries(values)) {
    const control = field(scope, label);
    const isSelect = await control.evaluate((element) => element.tagName === "SELECT");
    await (isSelect ? control.selectOption(value) : control.fill(value));
  }
}

export async function upload(page, files) {
  const [chooser] = await Promise.all([page.waitForEvent("filechooser"), button(page, "Upload").click()]);
  await chooser.setFiles(files);
}

/** Fills in the open dialog and presses its main button. */
export async function fillDialog(page, values = {}) {
  const dialog = page.locator("dialog");
  await fill(dialog, values);
  await dialog.locator("form > .actions button").last().click();
}

/** Presses the button `name` in `scope`, fills in its dialog, and waits for success. */
export async function act(page, scope, name, values = {}) {
  await button(scope, name).click();
  await fillDialog(page, values);
  await closed(page);
}

/** Accepts a choice that the dialog offers after a refusal, and waits for success. */
export async function accept(page, label) {
  await field(page.locator("dialog"), label).check();
  await fillDialog(page);
  await closed(page);
}

/** Submits the form for the e-mail receiver "ops", with the keys of a server of alert_receivers.py. */
export async function submitMailReceiver(page, keys) {
  await follow(page, "Alerts");
  await button(page, "Add receiver").click();
  await page.getByText("More options").click();
  await fillDialog(page, {
    Name: "ops",
    Recipients: keys.to,
    "Sender's address": keys.from,
    "SMTP server": keys.server,
    "User name": keys.username,
    Password: keys.password,
    "Private certificate authority": keys.ca_cert,
  });
}

/** Runs `test` with a function that opens a URL in a new browser profile. */
export async function inBrowser(test) {
  const executablePath = process.env.PATH.split(":")
    .map((directory) => `${directory}/chromium`)
    .find(existsSync);
  assert(executablePath, "chromium is not on PATH");
  const browser = await chromium.launch({
    executablePath,
    args: ["--disable-gpu", "--disable-quic", "--disable-lcd-text"],
  });
  const pages = [];
  const open = async (url, options = {}) => {
    const context = await browser.newContext({ ignoreHTTPSErrors: true, viewport: WINDOW, ...options });
    if (SLOW_NETWORK_MS > 0) {
      await context.route("**/1.0/**", (route) => sleep(Math.random() * SLOW_NETWORK_MS).then(() => route.continue()));
    }
    const page = await context.newPage();
    pages.push(page);
    page.setDefaultTimeout(TIMEOUT_MS);
    page.on("pageerror", (error) => problems.push(error.stack || String(error)));
    page.on("dialog", (dialog) => problems.push(`a script opened a dialog: ${dialog.message()}`));
    page.on("console", (message) => {
      const source = message.location().url;
      const mayFail =
        failuresExpected ||
        NETWORK_CHANGED.test(message.text()) ||
        unreliableUrls.some((pattern) => pattern.test(source));
      if (message.type() === "error" && !faultsExpected && !(mayFail && FAILED_REQUEST.test(message.text()))) {
        problems.push(`${message.text()} (${source})`);
      }
    });
    await page.goto(url);
    return page;
  };
  try {
    await test(open);
    assert.equal(problems.length, 0, "errors in the browser's console, or findings about accessibility");
  } catch (error) {
    console.error(error, problems);
    for (const page of pages.filter((one) => !one.isClosed())) {
      console.error(`--- ${page.url()}\n${await page.locator("body").innerText()}`);
      await savePicture(page, "failure");
    }
    process.exitCode = 1;
  }
  await browser.close();
  process.stdin.destroy();
}
