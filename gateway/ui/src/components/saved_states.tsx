/** The snapshots and backups of an instance or a custom volume. */
import type { JSX } from "preact";

import { change, request, segments } from "../data/api";
import { formatTime } from "../data/format";
import { useResource } from "../data/resource";
import type { Config, SavedState } from "../data/types";
import { Card, type Column, ResourceTable } from "./basics";
import { NAME_FIELD, NAME_WORDS } from "./collection";
import { AskButton, DeleteButton, type FieldSpec } from "./dialog";
import { useWritable } from "./writable";

/** Returns the URL of the owner, followed by an encoded suffix. */
export type OwnerUrl = (suffix: string, query?: Record<string, string>) => string;

/** Volumes name theirs "VOLUME/NAME". */
function nameOf(state: SavedState): string {
  return state.name.slice(state.name.indexOf("/") + 1);
}

function hasVolumes(snapshot: SavedState): boolean {
  return (snapshot.config?.["volatile.attached_volumes"] ?? "{}") !== "{}";
}

/** Marks a snapshot, a backup or a replica. */
export function ConsistencyTag({ consistency }: { consistency?: string }): JSX.Element | null {
  return consistency === "crash" ? (
    <span class="tag" title="The guest had not frozen its file systems, so the disks are as after a power loss.">
      crash-consistent
    </span>
  ) : null;
}

const COLUMNS: Column<SavedState>[] = [
  [
    "Name",
    (state) => (
      <>
        {nameOf(state)} {state.stateful && <span class="tag">with memory</span>}{" "}
        {hasVolumes(state) && <span class="tag">with volumes</span>} <ConsistencyTag consistency={state.consistency} />
      </>
    ),
  ],
  ["Created", (state) => formatTime(state.created_at)],
  ["Expires", (state) => formatTime(state.expires_at)],
];
const OPTIONAL_NAME = { name: { label: "Name", hint: "Leave empty for an automatic name.", names: NAME_WORDS } };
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

const ALL_VOLUMES = "all-exclusive";
const VOLUMES_FIELD: FieldSpec = {
  label: "Volumes",
  choices: [
    [ALL_VOLUMES, "The root disk and the instance's own custom volumes"],
    ["root", "Only the root disk"],
  ],
};

function volumesField(offered?: boolean): Record<string, FieldSpec> {
  return offered ? { volumes: VOLUMES_FIELD } : {};
}

function volumesIf(field: string, volumes?: string): Config {
  return volumes === ALL_VOLUMES ? { [field]: volumes } : {};
}

/** The requests for volumes have no such field. */
function statefulIf(memory?: string): object {
  return memory ? { stateful: true } : {};
}

interface Props {
  /** The owner is a running machine, whose snapshots can include its memory. */
  hasMemory?: boolean;
  /** The owner is an instance that attaches custom volumes. */
  attachesVolumes?: boolean;
  url: OwnerUrl;
  /** Creates a new instance or volume from a backup's file. */
  restoreBackup: (archive: Blob, name: string, member?: string) => Promise<unknown>;
  /** Lets the user choose the member for that. */
  memberField?: FieldSpec;
  restoreWarning?: string;
}

export function SavedStates(props: Props): JSX.Element {
  const { url, restoreBackup, hasMemory, attachesVolumes, memberField, restoreWarning = "" } = props;
  const snapshots = useResource<SavedState[]>(url("/snapshots", { recursion: "1" }), /-snapshot-/);
  const backups = useResource<SavedState[]>(url("/backups", { recursion: "1" }), /-backup-/);
  const writable = useWritable();
  return (
    <>
      <Card
        title="Snapshots"
        actions={
          <AskButton
            label="Take snapshot"
            title="Take a snapshot"
            primary
            fields={{ ...OPTIONAL_NAME, ...memoryField(hasMemory), ...volumesField(attachesVolumes) }}
            submit={({ name, memory, volumes }: Config) =>
              change("POST", url("/snapshots"), {
                name,
                ...statefulIf(memory),
                ...volumesIf("disk_volumes_mode", volumes),
              })
            }
          />
        }
      >
        <ResourceTable
          from={snapshots}
          columns={COLUMNS}
          empty={["No snapshots", "Take one before a risky change, or set snapshots.schedule."]}
          actions={(snapshot) => (
            <>
              <AskButton
                label="Restore"
                title={`Restore ${nameOf(snapshot)}?`}
                danger
                text="All changes since the snapshot are lost."
                fields={{ ...memoryField(snapshot.stateful), ...volumesField(hasVolumes(snapshot)) }}
                submit={({ memory, volumes }) =>
                  change("PUT", url(""), {
                    restore: nameOf(snapshot),
                    ...statefulIf(memory),
                    ...volumesIf("restore_disk_volumes_mode", volumes),
                  })
                }
              />
              <AskButton
                label="Delete"
                title={`Delete snapshot ${nameOf(snapshot)}?`}
                danger
                text="This cannot be undone."
                fields={volumesField(hasVolumes(snapshot))}
                submit={({ volumes }) =>
                  change("DELETE", url(segments`/snapshots/${nameOf(snapshot)}`, volumesIf("disk-volumes", volumes)))
                }
              />
            </>
          )}
        />
      </Card>
      <Card
        title="Backups"
        actions={
          <AskButton
            label="Create backup"
            title="Create a backup"
            fields={OPTIONAL_NAME}
            submit={({ name }) => change("POST", url("/backups"), { name })}
          />
        }
      >
        <ResourceTable
          from={backups}
          columns={COLUMNS}
          empty={["No backups", "A backup is an archive that you can download and import elsewhere."]}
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
    </>
  );
}
