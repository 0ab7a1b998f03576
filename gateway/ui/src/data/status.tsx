/** The status of the cluster. It is polled once for all components that show a part of it. */
import { type ComponentChildren, type JSX, createContext } from "preact";
import { useContext, useLayoutEffect } from "preact/hooks";

import { apiUrl } from "./api";
import { useResource } from "./resource";
import { NO_LEADER, isOwnMemberDown, outage } from "./session";
import { useStore } from "./store";
import type { ClusterStatus } from "./types";

const POLL_MS = 10_000;
export const OUTAGE_POLL_MS = 2000;
const context = createContext<ClusterStatus | undefined>(undefined);

export function StatusProvider({ children }: { children: ComponentChildren }): JSX.Element {
  const reason = useStore(outage);
  const { value, error } = useResource<ClusterStatus>(
    apiUrl("/status"),
    /^warning-/,
    reason ? OUTAGE_POLL_MS : POLL_MS,
  );
  // The poll of the member list needs seconds to notice an outage, in which other reads would take all connections.
  useLayoutEffect(() => {
    if (value?.health === "no-leader" && !outage.value) {
      outage.set(NO_LEADER);
    }
  }, [value]);
  const isOutdated = error || isOwnMemberDown(reason) || (reason && value?.health !== "no-leader");
  return <context.Provider value={isOutdated ? undefined : value}>{children}</context.Provider>;
}

/** Undefined until the first response, and while requests fail. */
export function useStatus(): ClusterStatus | undefined {
  return useContext(context);
}

/** Why the values on the screens are not current; empty if they are. */
export function useOutage(): string {
  const status = useStatus();
  return useStore(outage) || (status?.health === "no-leader" ? NO_LEADER : "");
}
