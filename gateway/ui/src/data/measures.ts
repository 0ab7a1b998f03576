/** The addresses and usage of all instances, for searching and sorting. This asks every member, so it is on demand. */
import { useRef } from "preact/hooks";

import { apiUrl, get } from "./api";
import { instanceKey, isActive } from "./instances";
import { type Resource, useLoaded } from "./resource";
import type { Instance } from "./types";
import { type Usage, withSample } from "./usage";

const POLL_MS = 5000;

/** The running instances by their keys. A CPU share needs two samples, so it exists only if they are `repeated`. */
export function useMeasures(wanted: boolean, repeated: boolean): Resource<Map<string, Usage>> {
  const url = apiUrl("/instances", { recursion: 2, "all-projects": "true" });
  const previous = useRef(new Map<string, Usage>());
  const read = async (): Promise<Map<string, Usage>> => {
    const measured = new Map<string, Usage>();
    for (const instance of await get<Instance[]>(url)) {
      if (instance.state && instance.status !== "Stopped") {
        const old = isActive(instance) ? previous.current.get(instanceKey(instance)) : undefined;
        measured.set(instanceKey(instance), withSample(old && { ...old, cpu: [] }, instance.state));
      }
    }
    return (previous.current = measured);
  };
  return useLoaded(wanted ? url : "", read, undefined, repeated ? POLL_MS : 0);
}
