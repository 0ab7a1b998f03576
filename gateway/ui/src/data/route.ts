/** The current screen, kept in the URL's fragment as "#/SEGMENT/…". */
import { decodeName } from "./format";
import { Store } from "./store";
import { hasUnsavedEdits } from "./unsaved";

function parse(): string[] {
  try {
    return location.hash.split("/").slice(1).map(decodeURIComponent);
  } catch {
    return ["malformed"];
  }
}

export const route = new Store(parse());
/** Where the user wanted to go while an edit was unsaved. */
export const interruptedLink = new Store("");

addEventListener("hashchange", ({ oldURL }) => {
  const wanted = location.hash;
  if (/^#(login|status)=/.test(wanted)) {
    location.reload();
  } else if (hasUnsavedEdits()) {
    history.replaceState(null, "", oldURL);
    interruptedLink.set(wanted || link());
  } else {
    route.set(parse());
  }
});

/** Shows a screen without an entry in the browser's history. */
export function replaceRoute(hash: string): void {
  history.replaceState(null, "", location.pathname + hash);
  route.set(parse());
}

export function link(...path: string[]): string {
  return "#/" + path.map(encodeURIComponent).join("/");
}

export function navigate(...path: string[]): void {
  location.hash = link(...path);
}

/** The segments of an API URL after "/1.0", and its project. */
export function parseApiUrl(url: string): { path: string[]; project: string } {
  const { pathname, searchParams } = new URL(url, location.origin);
  return { path: pathname.split("/").slice(2).map(decodeName), project: searchParams.get("project") ?? "default" };
}

/** The screen that shows the object with this API URL, if there is one. */
export function linkToObject(url: string): string | undefined {
  const { path, project } = parseApiUrl(url);
  const [kind, first = "", second = ""] = path;
  switch (kind) {
    case "instances":
      return link("instances", project, first);
    case "cluster":
      return first === "members" ? link("cluster", first, second) : undefined;
    case "storage-pools":
      return link("storage", first);
    case "networks":
      return link("networks", first);
    default:
      return undefined;
  }
}
