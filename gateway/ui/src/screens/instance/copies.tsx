/** The tabs for an instance's snapshots, backups and replicas, each with its schedule. */
import type { JSX } from "preact";

import { Card, ResourceTable, Tags } from "../../components/basics";
import { AskButton } from "../../components/dialog";
import { Action } from "../../components/feedback";
import { ALL_VOLUMES, CopyTags, LocalBackups, Snapshots } from "../../components/saved_states";
import {
  INSTANCE_BACKUP_KEYS,
  SNAPSHOT_KEYS,
  ScheduleCard,
  ScheduleInput,
  type ScheduleKeys,
} from "../../components/schedules";
import { Writable } from "../../components/writable";
import { backupTargetOf, useOnlyTarget, useTargetNames } from "../../data/backup_targets";
import { change, get } from "../../data/api";
import { MACHINE, formatDuration, formatTime } from "../../data/format";
import { instanceUrl } from "../../data/instances";
import { useResource } from "../../data/resource";
import { viewsServer } from "../../data/roles";
import { isAdministrator, isOffline } from "../../data/session";
import type {
  Instance,
  InstanceReplica,
  InstanceSnapshot,
  StoredBackup,
  UpdateInstanceRequest,
} from "../../data/types";
import { attachesVolumes } from "../../data/volumes";
import { StoredBackups, useStoredBackups } from "../backups";
import { RecoverButton } from "../recover";
import { backUp } from "./bulk";
import { CopyButton } from "./copy";
import { importInstance, useMemberField } from "./import";
import { PromoteButton } from "./promote";
import { ReplicasButton } from "./protect";

const REPLICAS_POLL_MS = 15_000;
const INSTANCE_SNAPSHOT_KEYS: ScheduleKeys = {
  ...SNAPSHOT_KEYS,
  "snapshots.schedule.disk_volumes": {
    label: "Volumes in snapshots",
    placeholder: "Default: also its own custom volumes",
    choices: [
      [ALL_VOLUMES, "Also read-only and per-member volumes"],
      ["root", "Only the root disk"],
    ],
  },
};
const REPLICA_KEYS: ScheduleKeys = {
  "replica.schedule": {
    label: "Update the replicas",
    control: ScheduleInput,
    placeholder: "Default: every 15 minutes",
  },
};

interface Props {
  instance: Instance;
}

function Schedule({ instance, kind, keys }: Props & { kind: string; keys: ScheduleKeys }): JSX.Element {
  return (
    <ScheduleCard
      title={`${kind} schedule`}
      what={`${kind.toLowerCase()}s of ${instance.name}`}
      url={instanceUrl(instance)}
      keys={keys}
      config={instance.config}
      expanded={instance.expanded_config}
    />
  );
}

export function SnapshotsTab({ instance }: Props): JSX.Element {
  return (
    <>
      <Schedule instance={instance} kind="Snapshot" keys={INSTANCE_SNAPSHOT_KEYS} />
      <Snapshots<InstanceSnapshot>
        url={(suffix, query) => instanceUrl(instance, suffix, query)}
        hasMemory={instance.type === MACHINE && instance.status !== "Stopped"}
        attachesVolumes={attachesVolumes(instance.expanded_devices)}
        copyButton={(snapshot) => <CopyButton instance={instance} snapshot={snapshot} />}
      />
    </>
  );
}

/** Unless the target gets the instance's schedule, it is shown only if it has backups of the instance. */
function TargetBackups(props: Props & { target: string; isScheduled: boolean }): JSX.Element | null {
  const { instance, target, isScheduled } = props;
  const stored = useStoredBackups(viewsServer() ? target : "");
  const { project, name } = instance;
  const isOwn = (backup: StoredBackup): boolean => backup.owner_project === project && backup.owner === name;
  const own = new Set(stored.value?.filter(isOwn).map(({ key }) => key));
  if (!isScheduled && own.size === 0 && !stored.error) {
    return null;
  }
  return (
    <Card
      title={`Backups in ${target}`}
      actions={
        <>
          <RecoverButton label="Restore the newest" target={target} backup={{ kind: "instance", project, name }} />
          <Action primary run={() => backUp(instance, target)}>
            Back up now
          </Action>
        </>
      }
    >
      {viewsServer() ? (
        <Writable value={isAdministrator()}>
          <StoredBackups
            target={target}
            stored={stored}
            matches={({ key, set }) => own.has(key) || own.has(set)}
            empty={["No backups of this instance", "Each backup includes the attached volumes."]}
          />
        </Writable>
      ) : (
        <span class="muted">Only an administrator of the server can list and restore these backups.</span>
      )}
    </Card>
  );
}

export function BackupsTab({ instance }: Props): JSX.Element {
  const target = backupTargetOf(instance.expanded_config, useOnlyTarget());
  const targets = new Set([target, ...useTargetNames()]);
  const attaches = attachesVolumes(instance.expanded_devices);
  const memberField = useMemberField(attaches ? instance.location : "");
  return (
    <>
      <Schedule instance={instance} kind="Backup" keys={INSTANCE_BACKUP_KEYS} />
      {[...targets].filter(Boolean).map((name) => (
        <TargetBackups key={name} instance={instance} target={name} isScheduled={name === target} />
      ))}
      <LocalBackups
        url={(suffix, query) => instanceUrl(instance, suffix, query)}
        restoreBackup={(archive, name, member) => importInstance(instance.project, archive, { name, target: member })}
        memberField={memberField}
        restoreWarning={attaches ? "The copy attaches the same volumes as the original, with their present data." : ""}
      />
    </>
  );
}

/** The operation succeeds when it has done what is possible, even if that is nothing. */
export async function updateReplicas(instance: Instance): Promise<void> {
  const url = instanceUrl(instance, "/replicas");
  const readTimes = async (): Promise<string[]> => (await get<InstanceReplica[]>(url)).map(({ taken_at }) => taken_at);
  const before = await readTimes();
  await change("POST", url);
  const updated = (await readTimes()).filter((time) => !before.includes(time)).length;
  const wanted = Number(instance.expanded_config["replica.members"] ?? 0);
  if (updated < wanted) {
    throw new Error(`Only ${updated} of ${wanted} replicas of ${instance.name} were updated. Its warning says why.`);
  }
}

/** The browser's clock may differ a little from the cluster's. */
function ageOf({ taken_at }: InstanceReplica): string {
  const CLOCK_TOLERANCE_S = 300;
  const seconds = (Date.now() - Date.parse(taken_at)) / 1000;
  return seconds < -CLOCK_TOLERANCE_S ? "Unknown: its time is in the future" : formatDuration(Math.max(0, seconds));
}

export function ReplicasTab({ instance }: Props): JSX.Element {
  const replicas = useResource<InstanceReplica[]>(instanceUrl(instance, "/replicas"), /^instance-/, REPLICAS_POLL_MS);
  const wanted = Number(instance.expanded_config["replica.members"] ?? 0) > 0;
  // The replicas may then be the only copies.
  const isLost = isOffline(instance.location);
  return (
    <>
      {wanted && <Schedule instance={instance} kind="Replica" keys={REPLICA_KEYS} />}
      <Card
        title="Replicas"
        actions={
          <>
            <Action disabled={!wanted || isLost} run={() => updateReplicas(instance)}>
              Update now
            </Action>
            <Action disabled={!wanted || isLost} run={() => change("POST", instanceUrl(instance, "/replicas/verify"))}>
              Verify
            </Action>
            <AskButton
              label="Remove"
              title={`Remove the replicas of ${instance.name}?`}
              text="The instance then stays down if its member fails."
              danger
              disabled={!wanted || isLost}
              submit={() =>
                change<UpdateInstanceRequest>("PATCH", instanceUrl(instance), { config: { "replica.members": "0" } })
              }
            />
            {Boolean(replicas.value?.length) && <PromoteButton instance={instance} />}
            <ReplicasButton instance={instance} />
          </>
        }
      >
        <ResourceTable
          from={replicas}
          empty={["No replicas", "With a replica, another member can take over if this one fails."]}
          columns={[
            ["Member", (replica) => replica.location],
            [
              "Taken",
              (replica) => (
                <>
                  {formatTime(replica.taken_at)} <CopyTags copy={replica} />
                </>
              ),
            ],
            ["Age", ageOf],
            ["Volumes", (replica) => <Tags names={replica.volumes} />],
            ["State", (replica) => (replica.problem ? `Unusable (${replica.problem})` : "Usable")],
          ]}
        />
      </Card>
    </>
  );
}
