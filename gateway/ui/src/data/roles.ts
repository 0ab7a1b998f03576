/** What the user's roles allow. The server enforces them; the UI only leaves out what would be refused. */
import { apiUrl, get } from "./api";
import { Store } from "./store";
import type { CurrentIdentity, Permission } from "./types";

const PROJECTS_URL = "/1.0/projects/";

/** The highest role on the server and in each project. */
export const permissions = new Store<Permission[]>([]);

/** An empty project means the server. */
export function permission(project: string, role: string): Permission {
  return project
    ? { entity_type: "project", url: PROJECTS_URL + encodeURIComponent(project), entitlement: role }
    : { entity_type: "server", url: "/1.0", entitlement: role };
}

/** Empty for the server. */
export function projectOf({ url }: Permission): string {
  return url.startsWith(PROJECTS_URL) ? decodeURIComponent(url.slice(PROJECTS_URL.length)) : "";
}

export async function readPermissions(): Promise<Permission[]> {
  return (await get<CurrentIdentity>(apiUrl("/auth/identities/current"))).effective_permissions;
}

export function viewsServer(): boolean {
  return permissions.value.some((one) => one.entity_type === "server");
}

/** An empty project means any project. */
function hasRole(project: string, roles: string[]): boolean {
  return permissions.value.some(
    (one) => roles.includes(one.entitlement) && (!project || [project, ""].includes(projectOf(one))),
  );
}

export function operates(project = ""): boolean {
  return hasRole(project, ["operator", "admin"]);
}

export function administers(project = ""): boolean {
  return hasRole(project, ["admin"]);
}
