/** The target that receives the scheduled backups of an instance or volume. */
import { apiUrl } from "./api";
import { useResource } from "./resource";
import { viewsServer } from "./roles";
import type { BackupTarget, Config } from "./types";

/** The value of `backups.target` for backups on the member. */
export const ON_MEMBER = "@member";

/** The targets that have no problem. Empty if the user cannot list them. */
export function useTargetNames(): string[] {
  const url = viewsServer() ? apiUrl("/backup-targets", { recursion: 1 }) : "";
  const targets = useResource<BackupTarget[]>(url, /^config-/).value ?? [];
  return targets.filter((one) => !one.problem).map((one) => one.name);
}

/** The target of schedules that name none. Empty unless there is exactly one, and the user can list it. */
export function useOnlyTarget(): string {
  const [first = "", second] = useTargetNames();
  return second ? "" : first;
}

/** Empty for backups on the member, and for a target that was removed. */
export function backupTargetOf(config: Config | undefined, only = ""): string {
  const name = config?.["backups.target"] || ((config?.["backups.schedule"] ?? "@never") === "@never" ? "" : only);
  return name.includes("@") ? "" : name;
}
