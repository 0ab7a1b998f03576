/** The current screen, kept in the URL's fragment as "#/SEGMENT/…". */
import { Store } from "./store";

function parse(): string[] {
  try {
    return location.hash.split("/").slice(1).map(decodeURIComponent);
  } catch {
    return ["malformed"];
  }
}

export const route = new Store(parse());
addEventListener("hashchange", () => (location.hash.startsWith("#login=") ? location.reload() : route.set(parse())));

export function link(...path: string[]): string {
  return "#/" + path.map(encodeURIComponent).join("/");
}

export function navigate(...path: string[]): void {
  location.hash = link(...path);
}
