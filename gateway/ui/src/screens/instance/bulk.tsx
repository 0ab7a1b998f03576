/** Snapshots, backups and moves of the instances that are selected in the list. */
import type { JSX } from "preact";

import { AskButton } from "../../components/dialog";
import { notify } from "../../components/feedback";
import { OPTIONAL_NAME, volumesField, volumesMode } from "../../components/saved_states";
import { TargetInput } from "../../components/schedules";
import { backupTargetOf } from "../../data/backup_targets";
import { change, get } from "../../data/api";
import { MACHINE, plural } from "../../data/format";
import { type InstanceName, instanceUrl } from "../../data/instances";
import { isClustered, members } from "../../data/session";
import type {
  CreateInstanceBackupRequest,
  CreateInstanceSnapshotRequest,
  Instance,
  InstanceState,
} from "../../data/types";
import { attachesVolumes, takesDisks, usePools } from "../../data/volumes";
import { moveInstance } from "./move";
import { describeTargets, forAll } from "./power";

/** The server adds the attached volumes. */
export function backUp(instance: InstanceName, target: string): Promise<unknown> {
  return change<CreateInstanceBackupRequest>("POST", instanceUrl(instance, "/backups"), { target: { name: target } });
}

async function backUpAll(targets: Instance[], chosen: string): Promise<void> {
  const targetOf = (instance: Instance): string => chosen || backupTargetOf(instance.expanded_config);
  const without = targets.filter((instance) => !targetOf(instance));
  if (without.length > 0) {
    throw new Error(`Choose a backup target, because none is set for ${describeTargets(without)}`);
  }
  await forAll(targets, (instance) => backUp(instance, targetOf(instance)));
  notify(`Backed up ${describeTargets(targets)}.`);
}

/** Instances that are already there stay, so the user can repeat a move in which some have failed. */
async function moveAll(targets: Instance[], { target, pool, method }: Record<string, string>): Promise<void> {
  if (!target && !pool) {
    throw new Error(`Choose a ${isClustered() ? "member or a " : ""}pool.`);
  }
  let moved = 0;
  await forAll(targets, async (listed) => {
    const instance = await get<Instance>(instanceUrl(listed));
    const root = Object.values(instance.expanded_devices).find(({ path }) => path === "/");
    const place = { target: target === instance.location ? "" : target, pool: pool === root?.pool ? "" : pool };
    if (!place.target && !place.pool) {
      return;
    }
    const mayMoveLive = instance.type === MACHINE && instance.status !== "Stopped" && method !== "cold";
    const obstacle = mayMoveLive && (await get<InstanceState>(instanceUrl(instance, "/state"))).live_migration_obstacle;
    if (obstacle && method === "live") {
      throw new Error(`It cannot move live, because ${obstacle}`);
    }
    await moveInstance(instance, { ...place, live: mayMoveLive && !obstacle });
    moved++;
  });
  notify(`Moved ${plural(moved, "instance")}.`);
}

export function BulkActions({ targets }: { targets: Instance[] }): JSX.Element {
  const pools = usePools().filter(takesDisks);
  const online = members.value.filter(({ status }) => status === "Online").map(({ server_name }) => server_name);
  const running = targets.filter(({ status }) => status !== "Stopped");
  const containers = running.filter(({ type }) => type !== MACHINE);
  const subject = describeTargets(targets);
  const disabled = targets.length === 0;
  return (
    <>
      <AskButton<string>
        label="Snapshot"
        title={`Take a snapshot of ${subject}`}
        button="Take snapshots"
        disabled={disabled}
        fields={{ ...OPTIONAL_NAME, ...volumesField(targets.some((one) => attachesVolumes(one.expanded_devices))) }}
        submit={async ({ name, volumes }) => {
          await forAll(targets, (one) =>
            change<CreateInstanceSnapshotRequest>("POST", instanceUrl(one, "/snapshots"), {
              name,
              disk_volumes_mode: volumesMode(volumes),
            }),
          );
          notify(`Took ${plural(targets.length, "snapshot")}.`);
        }}
      />
      <AskButton
        label="Back up"
        title={`Back up ${subject}`}
        text="Each backup includes the attached volumes. Keep this page open until all have started."
        disabled={disabled}
        fields={{
          target: {
            label: "Backup target",
            control: TargetInput,
            placeholder: "Each one's own",
            names: ["backup target"],
          },
        }}
        submit={({ target }) => backUpAll(targets, target)}
      />
      <AskButton<string>
        label="Move"
        title={`Move ${subject}`}
        text={
          (containers.length > 0 ? `${plural(containers.length, "running container")} will be restarted. ` : "") +
          "A few instances move at a time, so keep this page open."
        }
        disabled={disabled}
        fields={{
          ...(isClustered() && { target: { label: "Member", choices: [["", "Unchanged"], ...online], names: [] } }),
          pool: { label: "Pool", choices: [["", "Unchanged"], ...pools.map(({ name }) => name)], names: [] },
          ...(running.length > containers.length && {
            method: {
              label: "Running virtual machines",
              choices: [
                ["live", "Move them live, or not at all"],
                ["any", "Move them live, or else with a restart"],
                ["cold", "Move them with a restart"],
              ],
            },
          }),
        }}
        submit={(values) => moveAll(targets, values)}
      />
    </>
  );
}
