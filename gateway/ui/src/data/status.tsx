/** The status of the cluster. It is polled once for all components that show a part of it. */
import { type ComponentChildren, type JSX, createContext } from "preact";
import { useContext } from "preact/hooks";

import { apiUrl } from "./api";
import { useResource } from "./resource";
import type { ClusterStatus } from "./types";

const POLL_MS = 10_000;
const context = createContext<ClusterStatus | undefined>(undefined);

export function StatusProvider({ children }: { children: ComponentChildren }): JSX.Element {
  const { value, error } = useResource<ClusterStatus>(apiUrl("/status"), /^warning-/, POLL_MS);
  return <context.Provider value={error ? undefined : value}>{children}</context.Provider>;
}

/** Undefined until the first response, and while requests fail. */
export function useStatus(): ClusterStatus | undefined {
  return useContext(context);
}
