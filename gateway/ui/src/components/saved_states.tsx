/** The snapshots and backups of an instance or a custom volume. */
import type { JSX } from "preact";

import { type Query, change, get, request, segments } from "../data/api";
import { formatTime } from "../data/format";
import { useResource } from "../data/resource";
import type {
  Backup,
  CreateInstanceBackupRequest,
  CreateInstanceSnapshotRequest,
  CreateVolumeBackupRequest,
  InstanceSnapshot,
  StorageVolumeSnapshot,
  UpdateInstanceRequest,
} from "../data/types";
import { Card, type Column, ResourceTable } from "./basics";
import { NAME_FIELD, NAME_WORDS, bulkDelete } from "./collection";
import { AskButton, DeleteButton, type FieldSpec, ask } from "./dialog";
import { Action } from "./feedback";
import { useWritable } from "./writable";

/** Returns the URL of the owner, followed by an encoded suffix. */
export type OwnerUrl = (suffix: string, query?: Query) => string;
/** The requests for volumes have the fields of those for instances, except for memory and attached volumes. */
type Snapshot = (InstanceSnapshot | StorageVolumeSnapshot) & Partial<Pick<InstanceSnapshot, "stateful">>;

/** Volumes name theirs "VOLUME/NAME". */
export function nameOf(state: Snapshot | Backup): string {
  return state.name.slice(state.name.indexOf("/") + 1);
}

/** The devices whose volumes have a snapshot of the same instant. */
export function devicesInSnapshot({ config }: Snapshot): string[] {
  return Object.keys(JSON.parse(config["volatile.attached_volumes"] ?? "{}") as object);
}

function hasVolumes(snapshot: Snapshot): boolean {
  return devicesInSnapshot(snapshot).length > 0;
}

const CONSISTENCY_REMARKS: Record<string, [remark: string, explanation: string]> = {
  crash: ["crash-consistent", "The guest had not frozen its file systems, so the disks are as after a power loss."],
  none: ["inconsistent", "The data was read while it could change, so it may not show a single instant."],
};

/** The reservations about a snapshot, a backup or a replica. */
export function CopyTags({ copy }: { copy: { consistency?: string; omitted?: string; empty?: boolean } }): JSX.Element {
  const [remark, explanation] = CONSISTENCY_REMARKS[copy.consistency ?? ""] ?? [];
  return (
    <>
      {copy.empty && <span class="tag">empty</span>}{" "}
      {remark && (
        <span class="tag" title={explanation}>
          {remark}
        </span>
      )}{" "}
      {copy.omitted && (
        <span class="tag" title="The source had this metadata, but the copy does not.">
          without {copy.omitted.replaceAll(",", ", ")}
        </span>
      )}
    </>
  );
}

const COLUMNS: Column<Snapshot | Backup>[] = [
  [
    "Name",
    (state) => (
      <>
        {nameOf(state)} {"stateful" in state && state.stateful && <span class="tag">with memory</span>}{" "}
        {"config" in state && hasVolumes(state) && <span class="tag">with volumes</span>} <CopyTags copy={state} />
        {"hold_reason" in state && state.hold_reason && <div class="muted">{state.hold_reason}</div>}
      </>
    ),
  ],
  ["Created", (state) => formatTime(state.created_at)],
  ["Expires", (state) => formatTime(state.expires_at)],
];
export const OPTIONAL_NAME = { name: { label: "Name", hint: "Leave empty for an automatic name.", names: NAME_WORDS } };
const MEMORY_FIELD: FieldSpec = {
  label: "Contents",
  choices: [
    ["", "Disks only"],
    ["memory", "Disks and memory"],
  ],
};

function memoryField(offered?: boolean): Record<string, FieldSpec> {
  return offered ? { memory: MEMORY_FIELD } : {};
}

export const ALL_VOLUMES = "all-exclusive";
const VOLUMES_FIELD: FieldSpec = {
  label: "Volumes",
  choices: [
    [ALL_VOLUMES, "The root disk and the instance's own custom volumes"],
    ["root", "Only the root disk"],
  ],
};

export function volumesField(offered?: boolean): Record<string, FieldSpec> {
  return offered ? { volumes: VOLUMES_FIELD } : {};
}

/** The server's default includes the volumes. Unlike `ALL_VOLUMES`, it lets a restore leave out shared ones. */
export function volumesMode(volumes?: string): string | undefined {
  return volumes === "root" ? volumes : undefined;
}

function describeRestore(volumes: InstanceSnapshot["volumes"] = []): string {
  const names = [...new Set(volumes.filter((one) => one.rolls_back).map(({ name }) => name))];
  const others = volumes
    .filter((one) => !one.rolls_back && !names.includes(one.name))
    .map(({ name, reason }) => `Volume ${name} does not roll back, because ${reason}.`);
  return [
    "All changes since the snapshot are lost.",
    ...(names.length > 0 ? [`These volumes roll back with the root disk: ${names.join(", ")}.`] : []),
    ...new Set(others),
  ].join(" ");
}

/** Only the single snapshot says what its restore does with each volume. */
async function askRestore(url: OwnerUrl, snapshot: Snapshot): Promise<void> {
  const { volumes } = await get<Partial<InstanceSnapshot>>(url(segments`/snapshots/${nameOf(snapshot)}`));
  ask({
    title: `Restore ${nameOf(snapshot)}?`,
    button: "Restore",
    danger: true,
    text: describeRestore(volumes),
    fields: { ...memoryField(snapshot.stateful), ...volumesField(hasVolumes(snapshot)) },
    submit: (values) =>
      change<UpdateInstanceRequest>("PUT", url(""), {
        restore: nameOf(snapshot),
        stateful: values.memory ? true : undefined,
        restore_disk_volumes_mode: volumesMode(values.volumes),
      }),
  });
}

interface SnapshotsProps<T> {
  url: OwnerUrl;
  /** The owner is a running machine, whose snapshots can include its memory. */
  hasMemory?: boolean;
  /** The owner is an instance that attaches custom volumes. */
  attachesVolumes?: boolean;
  copyButton: (snapshot: T) => JSX.Element;
}

export function Snapshots<T extends Snapshot>(props: SnapshotsProps<T>): JSX.Element {
  const { url, hasMemory, attachesVolumes, copyButton } = props;
  const snapshots = useResource<T[]>(url("/snapshots", { recursion: "1" }), /-snapshot-/);
  return (
    <Card
      title="Snapshots"
      actions={
        <AskButton<string>
          label="Take snapshot"
          title="Take a snapshot"
          primary
          fields={{ ...OPTIONAL_NAME, ...memoryField(hasMemory), ...volumesField(attachesVolumes) }}
          submit={({ name, memory, volumes }) =>
            change<CreateInstanceSnapshotRequest>("POST", url("/snapshots"), {
              name,
              stateful: memory ? true : undefined,
              disk_volumes_mode: volumesMode(volumes),
            })
          }
        />
      }
    >
      <ResourceTable
        from={snapshots}
        columns={COLUMNS}
        empty={["No snapshots", "Take one before a risky change, or set a schedule."]}
        bulk={bulkDelete(
          "snapshot",
          nameOf,
          (one) => url(segments`/snapshots/${nameOf(one)}`),
          snapshots.value?.some(hasVolumes) ? "The snapshots of their volumes are deleted too." : "",
        )}
        actions={(snapshot) => (
          <>
            <Action run={() => askRestore(url, snapshot)}>Restore</Action>
            {copyButton(snapshot)}
            <AskButton
              label="Delete"
              title={`Delete snapshot ${nameOf(snapshot)}?`}
              danger
              text="This cannot be undone."
              fields={volumesField(hasVolumes(snapshot))}
              submit={({ volumes }) =>
                change(
                  "DELETE",
                  url(segments`/snapshots/${nameOf(snapshot)}`, { "disk-volumes": volumesMode(volumes) }),
                )
              }
            />
          </>
        )}
      />
    </Card>
  );
}

interface BackupsProps {
  url: OwnerUrl;
  /** Creates a new instance or volume from a backup's file. */
  restoreBackup: (archive: Blob, name: string, member?: string) => Promise<unknown>;
  /** Lets the user choose the member for that. */
  memberField?: FieldSpec;
  restoreWarning?: string;
}

export function LocalBackups({ url, restoreBackup, memberField, restoreWarning = "" }: BackupsProps): JSX.Element {
  const backups = useResource<Backup[]>(url("/backups", { recursion: "1" }), /-backup-/);
  const writable = useWritable();
  return (
    <Card
      title="Backups on the member"
      actions={
        <AskButton
          label="Create backup"
          title="Create a backup"
          fields={OPTIONAL_NAME}
          submit={({ name }) =>
            change<CreateInstanceBackupRequest | CreateVolumeBackupRequest>("POST", url("/backups"), { name })
          }
        />
      }
    >
      <ResourceTable
        from={backups}
        columns={COLUMNS}
        empty={["No backups", "A backup is an archive that you can download and import elsewhere."]}
        bulk={bulkDelete("backup", nameOf, (one) => url(segments`/backups/${nameOf(one)}`))}
        actions={(backup) => (
          <>
            <AskButton
              label="Restore"
              title={`Restore ${nameOf(backup)} under a new name`}
              text={`The backup passes through this browser, so keep the page open. ${restoreWarning}`}
              fields={
                { name: { ...NAME_FIELD, label: "New name" }, ...(memberField && { member: memberField }) } as Record<
                  string,
                  FieldSpec
                >
              }
              submit={async ({ name = "", member }) =>
                restoreBackup(
                  await (await request(url(segments`/backups/${nameOf(backup)}/export`))).blob(),
                  name,
                  member,
                )
              }
            />
            {writable && (
              <a class="button" download href={url(segments`/backups/${nameOf(backup)}/export`)}>
                Download
              </a>
            )}
            <DeleteButton what={`backup ${nameOf(backup)}`} url={url(segments`/backups/${nameOf(backup)}`)} />
          </>
        )}
      />
    </Card>
  );
}
