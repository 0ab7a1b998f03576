/** The ports of instances that are reachable from outside. */
import { type Query, apiUrl, get, getTagged } from "./api";
import { type Resource, useLoaded } from "./resource";
import type { Exposure, InstancePort } from "./types";

/** A DHCP lease changes where a forward leads, and causes no event. */
const PORTS_POLL_MS = 15_000;
const HEALTH_POLL_MS = 5000;
const CHANGES_PORTS =
  /^(network-(forward|load-balancer)-|profile-updated|instance-(created|updated|renamed|migrated|deleted))/;

/** What an exposure and the port of an instance have in common. */
export type Endpoint = Omit<Exposure, "instance_missing">;

export interface Ports {
  ports: InstancePort[];
  /** Why the list may be incomplete. */
  warnings: string[];
}

export function useExposures(query: Query): Resource<Exposure[]> {
  const url = apiUrl("/exposures", { ...query, health: "true" });
  return useLoaded(url, () => get<Exposure[]>(url), /^(network-load-balancer-|instance-renamed)/, HEALTH_POLL_MS);
}

async function readPorts(query: Query): Promise<Ports> {
  const { value, warnings } = await getTagged<InstancePort[]>(apiUrl("/instance-ports", query));
  return { ports: value, warnings };
}

/** Every port that leads to an instance. */
export function usePorts(query: Query): Resource<Ports> {
  const pollMs = query.health ? HEALTH_POLL_MS : PORTS_POLL_MS;
  return useLoaded(apiUrl("/instance-ports", query), () => readPorts(query), CHANGES_PORTS, pollMs);
}

/** Such as "192.0.2.50:80", "[2001:db8::5]:53/udp", or "192.0.2.51:*" for the default target of a forward. */
export function endpointOf({ listen_address: address, listen_port: port, protocol }: Endpoint): string {
  return `${address.includes(":") ? `[${address}]` : address}:${port || "*"}${protocol === "udp" ? "/udp" : ""}`;
}
