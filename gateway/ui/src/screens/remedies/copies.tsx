/** The remedies that create, check or use replicas and backups. */
import type { JSX } from "preact";

import { apiUrl, change, get, segments } from "../../data/api";
import { backupTargetOf } from "../../data/backup_targets";
import { instanceKey, instanceUrl, instances } from "../../data/instances";
import { parseApiUrl } from "../../data/route";
import type {
  CreateVolumeBackupRequest,
  Instance,
  PruneBackupsRequest,
  RehearseBackupRequest,
  ServerInfo,
  StorageVolume,
} from "../../data/types";
import { type VolumeName, volumeUrl } from "../../data/volumes";
import { VerifyButton } from "../backup_contents";
import { backUpDatabase } from "../backups";
import { backUp } from "../instance/bulk";
import { updateReplicas } from "../instance/copies";
import { PromoteButton } from "../instance/promote";
import { RecoverButton } from "../recover";
import { type Remedy, type Subject, act, visit } from "./subject";

function instanceAt(url: string): Instance | undefined {
  const { path, project } = parseApiUrl(url);
  const [kind, name = ""] = path;
  return kind === "instances" ? instances.value.value?.get(instanceKey({ project, name })) : undefined;
}

function targetOf({ backup_target: target, found }: Subject): string {
  return target || backupTargetOf(found?.expanded_config);
}

async function backUpDatabaseToItsTarget(): Promise<unknown> {
  const { config } = await get<ServerInfo>(apiUrl(""));
  return backUpDatabase(config?.["backups.database.target"] as string);
}

/** A volume without a target is backed up to that of its instance. */
async function backUpVolume(volume: VolumeName, target: string): Promise<unknown> {
  const { config, used_by: users } = await get<StorageVolume>(volumeUrl(volume));
  const configs = [config, ...users.map((url) => instanceAt(url)?.expanded_config)];
  const name = target || configs.map((one) => backupTargetOf(one)).find(Boolean);
  if (!name) {
    throw new Error(`The volume ${volume.name} has no backup target`);
  }
  return change<CreateVolumeBackupRequest>("POST", volumeUrl(volume, "/backups"), { target: { name } });
}

function backUpRemedy(subject: Subject): ReturnType<Remedy> {
  const { project, pool, volume: name, member: location, found } = subject;
  const target = targetOf(subject);
  if (name) {
    return act("Back up now", `${name} was backed up.`, () => backUpVolume({ pool, project, name, location }, target));
  }
  if (subject.instance) {
    return found && target && act("Back up now", `${found.name} was backed up.`, () => backUp(found, target));
  }
  return act("Back up now", "The database was backed up.", backUpDatabaseToItsTarget);
}

function rehearsalRemedy(subject: Subject): ReturnType<Remedy> {
  const { found, project } = subject;
  const target = targetOf(subject);
  const url = apiUrl(segments`/backup-targets/${target}/rehearse`, { project });
  return (
    found &&
    target &&
    act("Rehearse again", `The rehearsal of ${found.name} has passed.`, () =>
      change<RehearseBackupRequest>("POST", url, { instance: found.name }),
    )
  );
}

function restoreRemedy(subject: Subject): JSX.Element {
  const { backup_target: target, project, instance, pool, volume, member, flags } = subject;
  const backup = { kind: volume ? "volume" : "instance", project, pool, name: volume || instance };
  // The dialog would choose the latest backup.
  const isEarlier = flags.some((flag) => flag.startsWith("before="));
  return target && backup.name && !isEarlier ? (
    <RecoverButton label="Restore backup" target={target} backup={backup} advised={{ member, flags }} />
  ) : (
    showBackups()
  );
}

function showBackups(): JSX.Element {
  return visit("Show the backups", "backups");
}

export const COPY_REMEDIES: Record<string, Remedy> = {
  "replica update": ({ found }) =>
    found && act("Update replicas", `The replicas of ${found.name} were updated.`, () => updateReplicas(found)),
  "replica verify": ({ found }) =>
    found &&
    act("Verify replicas", `The replicas of ${found.name} were verified.`, () =>
      change("POST", instanceUrl(found, "/replicas/verify")),
    ),
  "replica promote": ({ found, flags }) => found && <PromoteButton instance={found} flags={flags} />,
  "backup create": backUpRemedy,
  "backup rehearse": rehearsalRemedy,
  "backup restore": restoreRemedy,
  "backup verify": ({ backup_target: name }) => (name ? <VerifyButton name={name} /> : showBackups()),
  "backup prune": ({ backup_target: name }) =>
    name &&
    act("Prune", `${name} was pruned.`, () =>
      change<PruneBackupsRequest>("POST", apiUrl(segments`/backup-targets/${name}/prune`), {}),
    ),
  "backup list": showBackups,
};
