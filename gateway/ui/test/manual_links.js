/** Follows the UI's links to the manual's site. */
import assert from "node:assert/strict";

import { follow, until } from "./support.js";

/** Clicks "Help", and returns the new page once its section is in view. */
export async function openHelp(page) {
  const [help] = await Promise.all([page.waitForEvent("popup"), follow(page, "Help")]);
  await help.waitForLoadState();
  assert(help.url().includes("#"), help.url());
  const isInView = (heading) => {
    const { bottom } = heading.getBoundingClientRect();
    return bottom > 0 && bottom < globalThis.innerHeight;
  };
  await until(() => help.locator(":target").evaluate(isInView));
  return help;
}
