/** For tests/bench/ui.py. Arguments: a login link, and the number of instances. Prints the results as JSON. */
import { follow, inBrowser, sees } from "./support.js";

const LOADS = 15;
const FRAMES = 120;

await inBrowser(async (open) => {
  const [link, count] = process.argv.slice(2);
  const page = await open(link);
  await follow(page, "Instances");
  await sees(page, `${Number(count).toLocaleString("en-US")} instances`);
  const times = [];
  for (let load = 0; load < LOADS; load++) {
    await page.reload();
    const shown = await page.waitForFunction(() => document.querySelector(".instances a") && performance.now());
    times.push(await shown.jsonValue());
  }
  const framesPerSecond = await page.locator(".instances").evaluate(async (list, frames) => {
    const start = performance.now();
    for (let frame = 0; frame < frames; frame++) {
      list.scrollTop += 200;
      await new Promise(globalThis.requestAnimationFrame);
    }
    return (1000 * frames) / (performance.now() - start);
  }, FRAMES);
  console.log(JSON.stringify({ usableMs: times.sort((a, b) => a - b)[LOADS >> 1], framesPerSecond }));
});
