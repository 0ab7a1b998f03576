/** The screen, moves and saved state of a virtual machine that shows green, and writes every key to its console. */
import assert from "node:assert/strict";

import {
  acceptFailedRequests,
  act,
  api,
  button,
  covey,
  expectingFailedRequests,
  field,
  fillDialog,
  follow,
  hasFocus,
  hasStatus,
  host,
  inBrowser,
  loginLink,
  row,
  screenshot,
  sees,
  until,
} from "./support.js";

const consoleHas = async (text, count = 1) => (await covey("console", "v1", "--show-log")).split(text).length > count;

async function seesGreen(page) {
  const canvas = page.locator(".screen-frame canvas");
  const pixel = () => canvas.evaluate((element) => element.getContext("2d").getImageData(300, 200, 1, 1).data.join());
  await until(async () => (await pixel()) === "0,168,0,255");
  return canvas;
}

/** The guest writes this once for each boot. */
const boots = async () => (await covey("console", "v1", "--show-log")).split("ready").length - 1;

/** A running guest is given 20 s to release its configuration share, which this one cannot do. */
async function freeze(page) {
  await covey("pause", "v1");
  await hasStatus(page, "Frozen");
}

async function savedState(page) {
  const before = await boots();
  await freeze(page);
  await follow(page, "Snapshots");
  await act(page, page, "Take snapshot", { Name: "warm", Contents: "memory" });
  await act(page, row(page, "warm with memory"), "Restore", { Contents: "memory" });
  await freeze(page);
  await act(page, page, "Stop", { Method: "stateful" });
  await sees(page, "Its memory is saved");
  await screenshot(page, "saved-memory");
  await button(page, "Start").click();
  await hasStatus(page, "Running");
  await follow(page, "Screen");
  await seesGreen(page);
  assert((await boots()) <= before, "the guest has booted");
}

async function liveMove(page) {
  const dialog = page.locator("dialog");
  await covey("config", "device", "add", "v1", "scratch", "disk", `source=${process.env.COVEY_TEST_HOST_DISK}`);
  await follow(page, "Summary");
  await sees(page, "scratch");
  await button(page, "Move").click();
  await sees(dialog, 'cannot move live, because device "scratch"');
  await button(dialog, "Cancel").click();
  await covey("config", "device", "remove", "v1", "scratch");
  await covey("config", "device", "remove", "v1", "cd");

  const before = await boots();
  await host("hold", "live:sending");
  await button(page, "Move").click();
  assert.equal(await field(page, "Method").inputValue(), "live");
  await fillDialog(page);
  await sees(dialog, "Copying the disks");
  await screenshot(page, "live-move");
  await Promise.all([
    page.waitForResponse((response) => response.request().method() === "DELETE"),
    button(dialog, "Cancel the move").click(),
  ]);
  await host("release");
  await dialog
    .getByRole("alert")
    .getByText(/cancel/i)
    .waitFor();
  assert.equal((await api("/instances/v1")).location, "node2");

  await fillDialog(page);
  await dialog.waitFor({ state: "detached" });
  await page.getByRole("region", { name: "Details" }).getByRole("link", { name: "node1" }).waitFor();
  await follow(page, "Screen");
  await seesGreen(page); // without its CD, the guest could not have booted
  assert((await boots()) <= before, "the guest has booted");
}

async function liveMoveFromList(page) {
  await follow(page, "Instances");
  await field(page, "Select v1").check();
  await act(page, page, "Move", { Member: "node2" });
  assert.equal((await api("/instances/v1")).location, "node2");
  await follow(page, "v1");
  await follow(page, "Screen");
  await seesGreen(page);
}

/** The channels of a screen share one URL. This closes the second one while it connects. */
function breakSecondChannel() {
  const [Real, urls] = [globalThis.WebSocket, new Set()];
  globalThis.WebSocket = class extends Real {
    constructor(url, protocols) {
      super(url, protocols);
      if (urls.has(url)) {
        globalThis.WebSocket = Real;
        globalThis.queueMicrotask(() => this.close());
      }
      urls.add(url);
    }
  };
}

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  await follow(page, "Instances");
  await follow(page, "v1");
  await page.evaluate(breakSecondChannel);
  await follow(page, "Screen");
  await button(page, "Reconnect").click();
  const canvas = await seesGreen(page);
  await screenshot(page, "machine-screen");
  await canvas.click();
  await until(async () => {
    await page.keyboard.type("hello"); // the keyboard's channel may connect after the display's
    return consoleHas("hello");
  });
  await button(page, "Send Ctrl+Alt+Delete").click();
  await until(() => consoleHas("ready", 2));

  // These keys come last, because the emulated keyboard drops input that a busy guest has not read.
  await canvas.click();
  await page.keyboard.press("Control+Alt+F1");
  await until(() => hasFocus(canvas));
  await until(async () => {
    await page.keyboard.press("Control+Alt"); // a change of the video mode gives the screen the focus again
    return hasFocus(button(page, "Send Ctrl+Alt+Delete"));
  });

  // A second viewer is refused until it takes the screen over.
  const other = await open(await loginLink("node2"));
  await follow(other, "Instances");
  await follow(other, "v1");
  await expectingFailedRequests(async () => {
    await follow(other, "Screen");
    await sees(other, "already connected");
    await button(other, "Reconnect").click();
    await seesGreen(other);
  });
  await button(page, "Reconnect").waitFor();
  await follow(other, "Overview");
  await button(page, "Reconnect").click();
  await seesGreen(page);
  await other.close();

  acceptFailedRequests(/\/instances\/v1\/|\/wait\?/); // polls overlap the stops, and the cancelled move fails
  await savedState(page);
  await liveMove(page);
  await liveMoveFromList(page);
  await covey("stop", "--force", "v1");
  await sees(page, "The machine is not running");
});
