/** An instance's snapshots, backups and replicas, and their schedules. */
import type { JSX } from "preact";

import { Card, Facts, ResourceTable, Tags } from "../../components/basics";
import { AskButton, type FieldSpec } from "../../components/dialog";
import { Action } from "../../components/feedback";
import { ConsistencyTag, SavedStates } from "../../components/saved_states";
import { change, update } from "../../data/api";
import { MACHINE, formatDuration, formatTime } from "../../data/format";
import { instanceUrl } from "../../data/instances";
import { withValue } from "../../data/keys";
import { useResource } from "../../data/resource";
import { isClustered } from "../../data/session";
import type { Instance } from "../../data/types";
import { RecoverButton } from "../recover";
import { importInstance, useMemberField } from "./import";

const REPLICAS_POLL_MS = 15_000;
const SCHEDULE = "@hourly, @daily, @weekly, or a cron expression. Empty means the profiles' value, or none.";
const SCHEDULE_FIELDS: Record<string, FieldSpec> = {
  "snapshots.schedule": { label: "Take snapshots", hint: SCHEDULE },
  "snapshots.schedule.disk_volumes": {
    label: "Volumes in snapshots",
    hint: "all-exclusive adds the instance's own custom volumes. Empty means only the root disk.",
  },
  "snapshots.expiry": { label: "Keep snapshots for", hint: "For example, 2w." },
  "backups.schedule": { label: "Create backups", hint: SCHEDULE },
  "backups.keep": { label: "Number of backups to keep" },
  "backups.keep.daily": { label: "Also keep daily backups", hint: "The number of days." },
  "backups.keep.weekly": { label: "Also keep weekly backups", hint: "The number of weeks." },
  "backups.keep.monthly": { label: "Also keep monthly backups", hint: "The number of months." },
  "backups.target": {
    label: "Backup target",
    hint: "A name from the Backups screen. Empty keeps the backups on the member.",
  },
  "backups.snapshots": { label: "Include snapshots", hint: "true or false. Empty means true." },
  "backups.freeze": {
    label: "Freeze during a backup",
    hint: "true makes the instance and its volumes show one instant even in pools without snapshots.",
  },
};
const REPLICA_FIELDS: Record<string, FieldSpec> = {
  "replica.members": { label: "Number of replicas", hint: "Each is on another member. 0 turns them off." },
  "replica.schedule": { label: "Update them", hint: "A cron expression. Empty means every 15 minutes." },
};

interface Replica {
  location: string;
  taken_at: string;
  volumes: string[];
  problem?: string;
  consistency?: string;
}

function KeysButton(props: { instance: Instance; label: string; keys: Record<string, FieldSpec> }): JSX.Element {
  const { instance, label, keys } = props;
  return (
    <AskButton
      label={label}
      title={`${label} of ${instance.name}`}
      button="Save"
      fields={Object.fromEntries(
        Object.entries(keys).map(([key, spec]) => [key, { ...spec, initial: instance.config[key] }]),
      )}
      submit={(values) =>
        update<Instance>(instanceUrl(instance), (stored) => ({
          ...stored,
          config: Object.entries(values).reduce((all, [key, value]) => withValue(all, key, value), stored.config),
        }))
      }
    />
  );
}

function Replicas({ instance }: { instance: Instance }): JSX.Element {
  const url = instanceUrl(instance, "/replicas");
  const wanted = Number(instance.expanded_config["replica.members"] ?? 0) > 0;
  return (
    <Card
      title="Replicas"
      actions={
        <>
          <Action disabled={!wanted} run={() => change("POST", url, {})}>
            Update now
          </Action>
          <Action disabled={!wanted} run={() => change("POST", instanceUrl(instance, "/replicas/verify"), {})}>
            Verify
          </Action>
          <KeysButton instance={instance} label="Set replicas" keys={REPLICA_FIELDS} />
        </>
      }
    >
      <ResourceTable
        from={useResource<Replica[]>(url, /^instance-/, REPLICAS_POLL_MS)}
        empty={["No replicas", "With a replica, another member can take over if this one fails."]}
        columns={[
          ["Member", (replica) => replica.location],
          [
            "Taken",
            (replica) => (
              <>
                {formatTime(replica.taken_at)} <ConsistencyTag consistency={replica.consistency} />
              </>
            ),
          ],
          ["Age", (replica) => formatDuration(Math.max(0, Date.now() - Date.parse(replica.taken_at)) / 1000)],
          ["Volumes", (replica) => <Tags names={replica.volumes} />],
          ["State", (replica) => (replica.problem ? `Unusable (${replica.problem})` : "Usable")],
        ]}
      />
    </Card>
  );
}

export function Protection({ instance }: { instance: Instance }): JSX.Element {
  const target = instance.expanded_config["backups.target"];
  const attaches = Object.values(instance.expanded_devices).some(
    ({ type, pool, source }) => type === "disk" && pool && source,
  );
  const memberField = useMemberField(attaches ? instance.location : "");
  return (
    <>
      <SavedStates
        hasMemory={instance.type === MACHINE && instance.status !== "Stopped"}
        attachesVolumes={Object.values(instance.expanded_devices).some(({ pool, source }) => pool && source)}
        url={(suffix, query) => instanceUrl(instance, suffix, query)}
        restoreBackup={(archive, name, member) => importInstance(instance.project, archive, { name, target: member })}
        memberField={memberField}
        restoreWarning={attaches ? "The copy attaches the same volumes as the original, with their present data." : ""}
      />
      {isClustered() && <Replicas instance={instance} />}
      <Card
        title="Schedules"
        actions={
          <>
            {target && (
              <Action run={() => change("POST", instanceUrl(instance, "/backups"), { target: { name: target } })}>
                Back up to {target} now
              </Action>
            )}
            {target && (
              <RecoverButton
                label={`Recover from ${target}`}
                target={target}
                backup={{ kind: "instance", project: instance.project, name: instance.name }}
              />
            )}
            <KeysButton instance={instance} label="Set schedules" keys={SCHEDULE_FIELDS} />
          </>
        }
      >
        <Facts
          rows={Object.entries(SCHEDULE_FIELDS).map(([key, { label }]) => [label, instance.expanded_config[key]])}
        />
      </Card>
    </>
  );
}
