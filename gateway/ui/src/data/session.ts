/** Who is logged in, which project is selected, and the state of the cluster as this member reports it. */
import { ApiError, apiUrl, get, messageOf, post } from "./api";
import { operates, permissions, readPermissions, viewsServer } from "./roles";
import { Store, repeat, useStore } from "./store";
import type { Identity, Member, Server } from "./types";

const MEMBER_POLL_MS = 3000;
const PERMISSION_POLL_MS = 5000;
/** A request for the member list waits for a leader, so a slow response already indicates a problem. */
const LEADER_PATIENCE_MS = 5000;

export const identity = new Store<Identity | undefined>(undefined);
export const server = new Store<Server | undefined>(undefined);
export const members = new Store<Member[]>([]);
/** Why the cluster cannot be reached; empty if it can. */
export const outage = new Store("");
export const loginError = new Store("");
/** Empty means all projects. */
export const selectedProject = new Store(sessionStorage.getItem("project") ?? "");
selectedProject.subscribe((name) => sessionStorage.setItem("project", name));

export function isAdministrator(): boolean {
  return identity.value?.restricted === false;
}

export function isClustered(): boolean {
  return server.value?.environment.server_clustered ?? false;
}

/** An evacuated member keeps that status when it is offline, and only its message tells. */
export function isDown({ status, message }: Member): boolean {
  return status === "Offline" || (status === "Evacuated" && message.startsWith("No heartbeat"));
}

export function isOffline(name: string): boolean {
  return members.value.some((member) => member.server_name === name && isDown(member));
}

/** The project for screens that show one project at a time. */
export function useProject(): string {
  const allowed = identity.value?.projects ?? [];
  const visible = viewsServer() || allowed.includes("default") ? ["default", ...allowed] : allowed;
  return useStore(selectedProject) || (visible.find((name) => operates(name)) ?? visible[0] ?? "default");
}

const NOBODY: Identity = { trusted: false, name: "", restricted: true, projects: [], login: false };

async function loadIdentity(): Promise<void> {
  const found = await get<Identity>(apiUrl("/auth/identity"));
  try {
    if (found.trusted) {
      const [about, granted] = await Promise.all([get<Server>(apiUrl("")), readPermissions()]);
      server.set(about);
      permissions.set(granted);
    }
  } catch (error) {
    if (!isRefusal(error)) {
      throw error;
    }
    loginError.set(messageOf(error)); // the identity is blocked
    identity.set({ ...NOBODY, oidc: found.oidc });
    return;
  }
  if (!viewsServer() && !found.projects.includes(selectedProject.value)) {
    selectedProject.set("");
  }
  identity.set(found);
}

function isRefusal(error: unknown): boolean {
  return error instanceof ApiError && error.status === 403;
}

async function reloadAfterRefusal(): Promise<void> {
  loginError.set("Your login has ended.");
  await loadIdentity().catch(() => undefined); // the next poll reports a connection problem
}

/** Redeems the secret of a login link, if there is one, and finds out who the user is. */
export async function startSession(): Promise<void> {
  const secret = /^#login=(.*)$/.exec(location.hash)?.[1];
  if (secret !== undefined) {
    history.replaceState(null, "", location.pathname);
    await post(apiUrl("/auth/login"), { secret }).catch((error: unknown) => loginError.set(messageOf(error)));
  }
  await loadIdentity().catch((error: unknown) => {
    loginError.set(messageOf(error));
    identity.set(NOBODY);
  });
}

export async function logOut(): Promise<void> {
  await post(apiUrl("/auth/logout"));
  location.reload();
}

async function pollMembers(): Promise<void> {
  const noLeader =
    "The cluster has no leader. Instances keep running, but nothing can be read or changed until a " +
    "majority of the voters is online.";
  const slow = setTimeout(() => outage.set(noLeader), LEADER_PATIENCE_MS);
  try {
    const list = await get<Member[]>(apiUrl(isClustered() ? "/cluster/members" : "/projects", { recursion: 1 }));
    if (isClustered() && JSON.stringify(list) !== JSON.stringify(members.value)) {
      members.set(list);
    }
    if (outage.value) {
      outage.set("");
    }
  } catch (error) {
    const status = error instanceof ApiError ? error.status : 0;
    if (isRefusal(error)) {
      await reloadAfterRefusal();
    } else {
      const name = server.value?.environment.server_name ?? location.host;
      outage.set(status === 0 ? `${name}, which serves this page, does not respond. Reconnecting…` : noLeader);
    }
  } finally {
    clearTimeout(slow);
  }
}

/** Members going offline cause no event, so the member list is polled. Returns the stop function. */
export function watchCluster(): () => void {
  return repeat(pollMembers, MEMBER_POLL_MS);
}

async function pollPermissions(): Promise<void> {
  try {
    if (JSON.stringify(await readPermissions()) !== JSON.stringify(permissions.value)) {
      await loadIdentity();
    }
  } catch (error) {
    if (isRefusal(error)) {
      await reloadAfterRefusal();
    } // the member list's poll reports other failures
  }
}

/** Users receive no events about their groups, so their roles are polled. Returns the stop function. */
export function watchPermissions(): () => void {
  return repeat(pollPermissions, PERMISSION_POLL_MS);
}
