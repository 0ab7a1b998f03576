/** Samples the resource usage of the instances on screen. The small graphs of the list show these samples. */
import { useRef } from "preact/hooks";

import { forEachLimited, get } from "./api";
import { instanceKey, instanceUrl, instances, isActive, markStale } from "./instances";
import { isOffline } from "./session";
import { Store, useRepeat, useStore } from "./store";
import type { Instance, InstanceState } from "./types";

const TICK_MS = 500;
const SAMPLE_MS = 3000;
const SAMPLES_MAX = 100;
const HISTORIES_MAX = 500;
const NS_PER_MS = 1e6;

export interface Usage {
  takenMs: number;
  state: InstanceState;
  /** Oldest first. CPU is in percent of one core. */
  cpu: number[];
}

const usages = new Store(new Map<string, Usage>());
const attemptedMs = new Map<string, number>();

export function addressesOf(state: InstanceState): string[] {
  return Object.values(state.network ?? {})
    .filter(({ type }) => type !== "loopback")
    .flatMap(({ addresses }) => addresses)
    .filter(({ scope }) => scope === "global")
    .map(({ address }) => address);
}

export function withSample(old: Usage | undefined, state: InstanceState): Usage {
  const takenMs = performance.now();
  if (!old) {
    return { takenMs, state, cpu: [] };
  }
  const usedNs = (state.cpu?.usage ?? 0) - (old.state.cpu?.usage ?? 0);
  // The counter starts again from zero when the instance restarts.
  const percent = Math.max(0, (100 * usedNs) / NS_PER_MS / (takenMs - old.takenMs));
  return { takenMs, state, cpu: [...old.cpu.slice(1 - SAMPLES_MAX), percent] };
}

async function sample(key: string): Promise<void> {
  const instance = instances.value.value?.get(key);
  if (
    !instance ||
    !isActive(instance) ||
    isOffline(instance.location) ||
    performance.now() - (attemptedMs.get(key) ?? -Infinity) < SAMPLE_MS
  ) {
    return;
  }
  const all = usages.value;
  attemptedMs.delete(key); // keeps the map in the order of use
  attemptedMs.set(key, performance.now());
  for (const oldest of [...attemptedMs.keys()].slice(0, -HISTORIES_MAX)) {
    attemptedMs.delete(oldest);
    all.delete(oldest);
  }
  try {
    all.set(key, withSample(all.get(key), await get<InstanceState>(instanceUrl(instance, "/state"))));
  } catch {
    all.delete(key);
    markStale(instance); // its member may have died, which causes no event
  }
  usages.set(all);
}

/** Keeps sampling the given instances, and returns a function that looks up an instance's usage. */
export function useUsage(shown: Instance[]): (instance: Instance) => Usage | undefined {
  const keys = useRef<string[]>([]);
  keys.current = shown.map(instanceKey);
  useRepeat(
    () => forEachLimited(keys.current, async (key) => (keys.current.includes(key) ? sample(key) : undefined)),
    TICK_MS,
  );
  const all = useStore(usages);
  return (instance) => (isActive(instance) ? all.get(instanceKey(instance)) : undefined);
}
