/** The screen of a virtual machine that shows green, and writes every key to its serial console. */
import {
  button,
  covey,
  expectingFailedRequests,
  follow,
  inBrowser,
  loginLink,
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

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  await follow(page, "Instances");
  await follow(page, "v1");
  await follow(page, "Screen");
  const canvas = await seesGreen(page);
  await screenshot(page, "machine-screen");
  await canvas.click();
  await until(async () => {
    await page.keyboard.type("hello"); // the keyboard's channel may connect after the display's
    return consoleHas("hello");
  });
  await button(page, "Send Ctrl+Alt+Delete").click();
  await until(() => consoleHas("ready", 2));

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

  await covey("stop", "--force", "v1");
  await sees(page, "The machine is not running");
});
