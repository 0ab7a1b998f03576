/** The target that receives the scheduled backups of an instance or volume. */
import { apiUrl } from "./api";
import { useResource } from "./resource";
import { viewsServer } from "./roles";
import type { BackupTarget, Config } from "./types";

/** The value of `backups.target` for backups on the member. */
export const ON_MEMBER = "@member";

/** The target of schedules that name none. Empty unless there is exactly one, and the user can list it. */
export function useOnlyTarget(): string {
  const url = viewsServer() ? apiUrl("/backup-targets", { recursion: 1 }) : "";
  const [first, second] = useResource<BackupTarget[]>(url, /^config-/).value?.filter((one) => !one.problem) ?? [];
  return first && !second ? first.name : "";
}

/** Empty for backups on the member, and for a target that was removed. */
export function backupTargetOf(config: Config | undefined, only = ""): string {
  const name = config?.["backups.target"] || ((config?.["backups.schedule"] ?? "@never") === "@never" ? "" : only);
  return name.includes("@") ? "" : name;
}
