/** The instances of all projects. The list is loaded once, and then follows the events. */
import { ApiError, type Query, apiUrl, forEachLimited, get, messageOf, segments } from "./api";
import { type TimelineEntry, type TrackedOperation, lastEvent, streamEpoch } from "./events";
import { MACHINE, decodeName } from "./format";
import type { Resource } from "./resource";
import { identity, isDown, isOffline, members, outage } from "./session";
import { Store } from "./store";
import type { Instance } from "./types";

const REFRESH_DELAY_MS = 150;
const RETRY_MS = 3000;
/** With more changed instances than this, one list request is cheaper than a request for each. */
const SINGLE_REFRESHES_MAX = 40;

const STATUS_AFTER: Record<string, string> = {
  "instance-started": "Running",
  "instance-restarted": "Running",
  "instance-resumed": "Running",
  "instance-stopped": "Stopped",
  "instance-shutdown": "Stopped",
  "instance-paused": "Frozen",
};
const RECORD_CHANGES = /^instance-(created|updated|renamed|restored|rebuilt|ready)$/;
const LIST_CHANGES = /^(project-renamed|profile-(updated|renamed)|cluster-member-(renamed|evacuated|restored|healed))$/;
const MOVES = /^(Migrating|Live-migrating|Moving)/;

export type InstanceName = Pick<Instance, "project" | "name">;

export const instances = new Store<Resource<Map<string, Instance>>>({ error: "" });

export function instanceKey({ project, name }: InstanceName): string {
  return `${project}/${name}`;
}

/** `suffix` must already be encoded. */
export function instanceUrl({ project, name }: InstanceName, suffix = "", query: Query = {}): string {
  return apiUrl(segments`/instances/${name}` + suffix, { project, ...query });
}

export function isActive(instance: Instance): boolean {
  return instance.status === "Running" || instance.status === "Ready";
}

const stale = new Map<string, InstanceName>();
let listStale = false;
let timer = 0;
let retryTimer = 0;
let recheckTimer = 0;
let refreshing = false;

function put(key: string, instance?: Instance): void {
  const all = instances.value.value;
  if (instance) {
    all?.set(key, instance);
  } else {
    all?.delete(key);
  }
  instances.set({ ...instances.value });
}

function retryLater(error: unknown): void {
  instances.set({ ...instances.value, error: messageOf(error) });
  clearTimeout(retryTimer);
  if (!(error instanceof ApiError && error.status === 403)) {
    retryTimer = setTimeout(() => markStale(), RETRY_MS);
  }
}

async function loadList(): Promise<void> {
  try {
    const list = await get<Instance[]>(apiUrl("/instances", { recursion: 1, "all-projects": "true" }));
    instances.set({ value: new Map(list.map((instance) => [instanceKey(instance), instance])), error: "" });
  } catch (error) {
    retryLater(error);
  }
}

async function loadOne(name: InstanceName): Promise<void> {
  try {
    put(instanceKey(name), await get<Instance>(instanceUrl(name)));
  } catch (error) {
    if (error instanceof ApiError && error.status === 404) {
      put(instanceKey(name));
    } else {
      retryLater(error);
    }
  }
}

/** After a leader change, a member's instances have the status "Error" until it reports, which causes no event. */
function recheckErrors(): void {
  recheckTimer = 0;
  if (!identity.value?.trusted) {
    return;
  }
  for (const instance of instances.value.value?.values() ?? []) {
    if (instance.status === "Error" && !isOffline(instance.location)) {
      markStale(instance);
    }
  }
}

/** One refresh runs at a time, so that an older response never overwrites a newer one. */
async function refresh(): Promise<void> {
  const names = [...stale.values()];
  const whole = listStale || names.length > SINGLE_REFRESHES_MAX;
  stale.clear();
  listStale = false;
  refreshing = true;
  await (whole ? loadList() : forEachLimited(names, loadOne));
  refreshing = false;
  timer = 0;
  recheckTimer ||= setTimeout(recheckErrors, RETRY_MS);
  if (listStale || stale.size > 0) {
    schedule();
  }
}

function schedule(): void {
  timer ||= setTimeout(() => void refresh(), instances.value.value ? REFRESH_DELAY_MS : 0);
}

/** Reloads the instance, or without one the whole list. */
export function markStale(name?: InstanceName): void {
  if (name) {
    stale.set(instanceKey(name), name);
  } else {
    listStale = true;
  }
  schedule();
}

function nameIn(url: string, project: string): InstanceName | undefined {
  const name = /^\/1\.0\/instances\/([^/?]+)(\?|$)/.exec(url)?.[1];
  return name ? { name: decodeName(name), project: project || "default" } : undefined;
}

export function isMoveOf({ description, resources, project }: TrackedOperation, instance: InstanceName): boolean {
  const url = resources.instances?.[0] ?? "";
  const moved = nameIn(url, new URL(url, location.origin).searchParams.get("project") ?? project);
  return MOVES.test(description) && moved !== undefined && instanceKey(moved) === instanceKey(instance);
}

function applyEvent(entry?: TimelineEntry): void {
  const { action = "", source = "", context } = entry?.event ?? {};
  const name = nameIn(source, entry?.project ?? "");
  if (!name) {
    return LIST_CHANGES.test(action) ? markStale() : undefined;
  }
  const key = instanceKey(name);
  const known = instances.value.value?.get(key);
  const status = STATUS_AFTER[action];
  if (action === "instance-deleted") {
    stale.delete(key);
    put(key);
  } else if (status && known) {
    put(key, { ...known, status });
  } else if (typeof context?.old_name === "string" && action === "instance-renamed") {
    put(instanceKey({ ...name, name: context.old_name }));
  }
  // The event says neither whether a machine has saved its state, nor whether an application will be restarted.
  const isIncomplete = status && (known?.type === MACHINE || known?.config["volatile.container.oci"]);
  // A response that is on its way may be older than this event.
  if (RECORD_CHANGES.test(action) || isIncomplete || (refreshing && (status || action === "instance-deleted"))) {
    markStale(name);
  }
}

/** Returns the stop function. */
export function followInstances(): () => void {
  const offlineMembers = (): string =>
    members.value
      .filter(isDown)
      .map((member) => member.server_name)
      .join();
  let offline = offlineMembers();
  const subscriptions = [
    streamEpoch.subscribe(() => markStale()),
    lastEvent.subscribe(applyEvent),
    outage.subscribe((reason) => reason || markStale()),
    members.subscribe(() => {
      if (offline !== offlineMembers()) {
        offline = offlineMembers();
        markStale();
      }
    }),
  ];
  return () => subscriptions.forEach((unsubscribe) => unsubscribe());
}
