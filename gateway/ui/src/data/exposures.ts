/** The ports of instances that are reachable from outside. */
import { ApiError, type Query, apiUrl, get } from "./api";
import { type Resource, useLoaded } from "./resource";
import type { Exposure } from "./types";

const NOT_IMPLEMENTED = 501;

/** The value is null while the leader runs a version without exposures. */
export function useExposures(query: Query): Resource<Exposure[] | null> {
  const url = apiUrl("/exposures", query);
  const read = (): Promise<Exposure[] | null> =>
    get<Exposure[]>(url).catch((error: unknown) => {
      if (error instanceof ApiError && error.status === NOT_IMPLEMENTED) {
        return null;
      }
      throw error;
    });
  return useLoaded(url, read, /^(network-load-balancer-|instance-renamed)/);
}

/** Such as "192.0.2.50:80" or "[2001:db8::5]:53/udp". */
export function endpointOf({ listen_address: address, listen_port: port, protocol }: Exposure): string {
  return `${address.includes(":") ? `[${address}]` : address}:${port}${protocol === "tcp" ? "" : `/${protocol}`}`;
}
