/** Walks through a screen, or its open dialog, with the keyboard alone. */

const CONTROLS = "a[href], button, input, select, textarea, summary, .screen-frame canvas";
const EXTRA_STOPS = 40; // scrollable regions, the parts of a date, and the browser's own controls

/** Runs in the page. Of a group of radio buttons, Tab reaches the chosen one, and the arrow keys the others. */
function startWalk(selector) {
  const scope = [...document.querySelectorAll("dialog[open]")].at(-1) ?? document;
  const isUsable = (one) => one.checkVisibility() && !one.matches(":disabled, [type=radio]:not(:checked)");
  const missing = new Set([...scope.querySelectorAll(selector)].filter(isUsable));
  const describe = (one) => `${one.localName} "${one.ariaLabel ?? (one.textContent || one.name)}"`;
  const start = document.activeElement;
  const scrolled = [...document.querySelectorAll("*")].map((one) => [one, one.scrollLeft, one.scrollTop]);
  return {
    step() {
      missing.delete(document.activeElement);
      return {
        left: [...missing].filter((one) => one.isConnected && isUsable(one)).map(describe),
        inScreen: document.activeElement.matches(".screen-frame canvas"),
      };
    },
    end() {
      document.activeElement.blur();
      start.focus();
      scrolled.forEach(([one, left, top]) => one.scrollTo(left, top));
    },
  };
}

/** Returns the controls that never got the focus. The walk goes backwards, which leaves terminals. */
export async function unreachableControls(page) {
  const walk = await page.evaluateHandle(startWalk, CONTROLS);
  const step = () => walk.evaluate((one) => one.step());
  let state = await step();
  for (let presses = 2 * state.left.length + EXTRA_STOPS; presses > 0 && state.left.length > 0; presses--) {
    await page.keyboard.press(state.inScreen ? "Control+Alt" : "Shift+Tab");
    state = await step();
  }
  await walk.evaluate((one) => one.end());
  return state.left;
}
