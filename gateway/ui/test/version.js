/** Updates a running application from the registry that it came from. */
import { act, follow, inBrowser, loginLink } from "./support.js";

await inBrowser(async (open) => {
  const page = await open(await loginLink("node1"));
  await follow(page, "Instances");
  await follow(page, "web");
  await act(page, page, "New version", { "Name and tag": "web:2" });
});
