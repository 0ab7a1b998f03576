/** Who is logged in, which project is selected, and the state of the cluster as this member reports it. */
import { ApiError, apiUrl, get, limitReads, messageOf, post } from "./api";
import { lastEvent } from "./events";
import { decodeName } from "./format";
import { operates, permissions, readPermissions, viewsServer } from "./roles";
import { replaceRoute } from "./route";
import { Store, repeat, useStore } from "./store";
import type { Identity, Login, Member, RedeemLoginRequest, ServerInfo } from "./types";

const MEMBER_POLL_MS = 3000;
const PERMISSION_POLL_MS = 5000;
/** A request for the member list waits for a leader, so a slow response already indicates a problem. */
const LEADER_PATIENCE_MS = 5000;
const OWN_MEMBER_PATIENCE_MS = 3000;
const OTHER_MEMBERS_MAX = 3;
/** A new certificate of the cluster invalidates the secret of a handover, and causes no change of the member list. */
const HANDOVER_RENEWAL_MS = 10 * 60_000;
const LOGIN_PATIENCE_MS = 3 * 60_000;
const LOGIN_RETRY_MS = 2000;
const NO_RESPONSE = "does not respond. Reconnecting…";
export const NO_LEADER = "The cluster has no leader. Nothing can be changed until a majority of the voters is online.";

export const identity = new Store<Identity | undefined>(undefined);
export const server = new Store<ServerInfo | undefined>(undefined);
export const members = new Store<Member[]>([]);
/** Why the cluster cannot be reached; empty if it can. */
export const outage = new Store("");
outage.subscribe((reason) => limitReads(reason !== "" && isClustered()));
/** The names and origins of a few other members that serve the UI too. */
export const otherMembers = new Store<[name: string, origin: string][]>([]);
export const loginError = new Store("");
/** Why a login link is not accepted yet. */
export const loginDelay = new Store("");
/** Why the session cannot begin, although the user is trusted: the member is still starting. */
export const startDelay = new Store("");
/** The secret of the status link with which the page was opened. */
export const statusLink = new Store("");
/** The secret that moves the login to another member, should this one fail. */
let handover = "";
/** Empty means all projects. */
export const selectedProject = new Store(sessionStorage.getItem("project") ?? "");
selectedProject.subscribe((name) => sessionStorage.setItem("project", name));

export function isAdministrator(): boolean {
  return identity.value?.restricted === false;
}

export function isClustered(): boolean {
  return server.value?.environment?.server_clustered ?? false;
}

/** An evacuated member keeps that status when it is offline. */
export function isDown({ status, evacuated_offline: isGone }: Member): boolean {
  return status === "Offline" || (isGone ?? false);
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

const NOBODY: Identity = { trusted: false, name: "", restricted: true, projects: [], login: false, oidc: false };

async function loadIdentity(): Promise<void> {
  const found = await get<Identity>(apiUrl("/auth/identity"));
  try {
    if (found.trusted) {
      const [about, granted] = await Promise.all([get<ServerInfo>(apiUrl("")), readPermissions()]);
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

/** After a member's failure, the others need some time to notice it, and perhaps to elect a leader. */
async function redeem(secret: string): Promise<void> {
  for (const deadline = performance.now() + LOGIN_PATIENCE_MS; ;) {
    try {
      return await post<void, RedeemLoginRequest>(apiUrl("/auth/login"), { secret });
    } catch (error) {
      if (isRefusal(error) || performance.now() > deadline) {
        return loginError.set(messageOf(error));
      }
      loginDelay.set(messageOf(error));
      await new Promise((resolve) => setTimeout(resolve, LOGIN_RETRY_MS));
    }
  }
}

/** A member that has booted without a quorum serves only its status until it has a leader. */
async function awaitIdentity(): Promise<void> {
  for (;;) {
    try {
      return await loadIdentity();
    } catch (error) {
      if (!(error instanceof ApiError && [0, 503].includes(error.status))) {
        loginError.set(messageOf(error));
        return identity.set(NOBODY);
      }
      startDelay.set(messageOf(error));
      await new Promise((resolve) => setTimeout(resolve, LOGIN_RETRY_MS));
    }
  }
}

/** Redeems the secret of a login link, if there is one, and finds out who the user is. */
export async function startSession(): Promise<void> {
  const [, secret, screen = ""] = /^#login=([^#]*)(#.*)?$/.exec(location.hash) ?? [];
  if (secret !== undefined) {
    replaceRoute(screen);
    await redeem(decodeName(secret));
  }
  const linkSecret = /^#status=(.+)$/.exec(location.hash)?.[1];
  if (linkSecret) {
    replaceRoute("");
    sessionStorage.setItem("status-link", decodeName(linkSecret)); // for a reload
  }
  statusLink.set(sessionStorage.getItem("status-link") ?? "");
  await awaitIdentity();
}

export function endStatusLink(reason: string): void {
  sessionStorage.removeItem("status-link");
  loginError.set(reason);
  statusLink.set("");
}

export async function logOut(): Promise<void> {
  await post(apiUrl("/auth/logout"));
  location.reload();
}

/** The identity needs no leader, so its absence shows that this member is the problem. */
async function explainOutage(): Promise<string> {
  const signal = AbortSignal.timeout(OWN_MEMBER_PATIENCE_MS);
  const responds = await fetch(apiUrl("/auth/identity"), { cache: "no-store", signal }).then(
    ({ status }) => status < 500,
    () => false,
  );
  return responds && isClustered()
    ? NO_LEADER
    : `${server.value?.environment?.server_name ?? location.host}, which serves this page, ${NO_RESPONSE}`;
}

export function isOwnMemberDown(reason: string): boolean {
  return reason.endsWith(NO_RESPONSE);
}

async function renewHandover(): Promise<void> {
  if (identity.value?.login && isClustered()) {
    const url = apiUrl("/auth/logins", { recursion: 1, handover: "true" });
    // After a failure, the former secret is the best that there is.
    handover = (await get<Login[]>(url).catch(() => []))[0]?.handover ?? handover;
  }
}

/** The present screen on another member. A browser sends the login's cookie only to this one. */
export function continuationLink(origin: string): string {
  return `${origin}/ui/${handover && `#login=${encodeURIComponent(handover)}`}${location.hash}`;
}

/** Clients may use another network than members, so each member is asked while the cluster still answers. */
async function learnAddresses(list: Member[]): Promise<void> {
  const own = server.value?.environment?.server_name;
  const others = list.filter((one) => one.server_name !== own && !isDown(one)).slice(0, OTHER_MEMBERS_MAX);
  const found = await Promise.all(
    others.map(async ({ server_name: name, url }): Promise<[string, string]> => {
      const about = viewsServer()
        ? await get<ServerInfo>(apiUrl("", { target: name })).catch(() => undefined)
        : undefined;
      const addresses = about?.environment?.addresses ?? [];
      const address = addresses.find((one) => url.endsWith(one) && addresses.length > 1) ?? addresses[0];
      return [name, address ? `https://${address}` : url];
    }),
  );
  otherMembers.set(found);
}

async function pollMembers(): Promise<void> {
  let answered = false;
  const report = (): Promise<unknown> => explainOutage().then((reason) => answered || outage.set(reason));
  const slow = setTimeout(() => void report(), LEADER_PATIENCE_MS);
  try {
    const list = await get<Member[]>(apiUrl(isClustered() ? "/cluster/members" : "/projects", { recursion: 1 }));
    answered = true;
    if (isClustered()) {
      list.sort((a, b) => a.server_name.localeCompare(b.server_name, undefined, { numeric: true }));
    }
    if (isClustered() && JSON.stringify(list) !== JSON.stringify(members.value)) {
      members.set(list);
      void learnAddresses(list);
    }
    if (outage.value) {
      outage.set("");
    }
  } catch (error) {
    await (isRefusal(error) ? reloadAfterRefusal() : report());
  } finally {
    clearTimeout(slow);
  }
}

/** Members going offline cause no event, so the member list is polled. Returns the stop function. */
export function watchCluster(): () => void {
  const stops = [
    repeat(pollMembers, MEMBER_POLL_MS),
    repeat(renewHandover, HANDOVER_RENEWAL_MS),
    outage.subscribe((reason) => reason || void renewHandover()),
    lastEvent.subscribe((entry) => entry?.event?.action.startsWith("cluster-member-") && void pollMembers()),
  ];
  return () => stops.forEach((stop) => stop());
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
