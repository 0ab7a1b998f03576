/** Restores an instance with its volumes, or a volume, from a backup target. The server's dry run is the preview. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { HostIsOff } from "../components/advice";
import { Notice, Table } from "../components/basics";
import { NAME_FIELD } from "../components/collection";
import { Dialog, Field, openDialog } from "../components/dialog";
import { notify } from "../components/feedback";
import { Progress } from "../components/progress";
import { useWritable } from "../components/writable";
import { apiUrl, change, segments } from "../data/api";
import { isRunning, operations } from "../data/events";
import { formatUtc } from "../data/format";
import { instanceKey, instances } from "../data/instances";
import { usePreview } from "../data/preview";
import { type Resource } from "../data/resource";
import { isAdministrator, isClustered, isDown, isOffline, members } from "../data/session";
import { useStore } from "../data/store";
import type { Input, RecoverBackupRequest, RecoveryPlan as Plan, StoredBackup } from "../data/types";
import { takesDisks, usePools, useVolumes } from "../data/volumes";

const ACTIONS: Record<string, string> = { create: "New", replace: "Replaced", keep: "Attached as it is" };

/** Without a key, the newest backup of the instance or volume. */
type Backup = Pick<StoredBackup, "kind" | "project" | "name"> & Partial<Pick<StoredBackup, "key" | "pool">>;

interface Props {
  target: string;
  backup: Backup;
  /** The member and the flags of an advised command. */
  advised?: { member: string; flags: string[] };
}

/** The offline member that has the original; empty if there is none. */
function useLostMember({ kind, project, pool, name }: Backup): string {
  const instance = useStore(instances).value?.get(instanceKey({ project, name }));
  const volumes = useVolumes(kind === "volume" && members.value.some(isDown) ? project : "").value ?? [];
  const originals = kind === "volume" ? volumes.filter((one) => one.pool === pool && one.name === name) : [instance];
  const places = originals.map((one) => one?.location ?? "");
  return places.every(isOffline) ? (places[0] ?? "") : "";
}

function Preview({ plan: { value, error } }: { plan: Resource<Plan> }): JSX.Element {
  if (!value) {
    return error ? <Notice tone="warn">{error}</Notice> : <p>Checking the backup…</p>;
  }
  return (
    <>
      <p>
        From the backup of <strong>{formatUtc(value.objects[0]?.created_at ?? "")}</strong>:
      </p>
      <Table
        rows={value.objects}
        empty={["Nothing to restore", ""]}
        columns={[
          ["Object", ({ kind, pool, name }) => (kind === "volume" ? `Volume ${pool}/${name}` : `Instance ${name}`)],
          ["Result", ({ action }) => `${ACTIONS[action]}${isClustered() ? `, on ${value.location}` : ""}`],
        ]}
      />
      {value.notes.map(({ text, incomplete }) => (
        <Notice key={text} tone={incomplete ? "bad" : "warn"}>
          {text}
        </Notice>
      ))}
    </>
  );
}

function RecoverDialog({ target, backup, advised }: Props): JSX.Element {
  const { key, kind, project } = backup;
  const pools = usePools().filter((pool) => kind === "volume" || takesDisks(pool));
  const memberNames = useStore(members)
    .filter((member) => !isDown(member))
    .map(({ server_name }) => server_name);
  const [mode, setMode] = useState(advised?.flags.includes("in-place") ? "original" : "copy");
  const [copy, setCopy] = useState(`${backup.name}-copy`);
  const [place, setPlace] = useState({ target: advised?.member ?? "", pool: "" });
  const inPlace = mode === "original" || mode === "root";
  const name = inPlace ? backup.name : copy;
  const lost = useLostMember(backup);
  const replacesLost = inPlace && lost !== "";
  const [starts, setStarts] = useState(advised?.flags.includes("start") ?? false);
  const member = inPlace && !lost ? "" : place.target;
  const url = apiUrl(segments`/backup-targets/${target}/recover`, { project, target: member });
  const original = kind === "volume" ? `${backup.pool}/${backup.name}` : backup.name;
  const source: Input<RecoverBackupRequest> = key ? { key } : { source: original };
  const result: typeof source = inPlace
    ? { in_place: true, keep_volumes: mode === "root", ...(replacesLost && { host_is_off: true, start: starts }) }
    : { name, pool: place.pool, disk: mode === "disk" };
  const request = { ...source, ...result };
  const preview = usePreview<{ plan: Plan }, RecoverBackupRequest>(url, request);
  const plan = { value: preview.value?.plan, error: preview.error };
  const running = useStore(operations).find(
    (one) =>
      isRunning(one) &&
      one.project === project &&
      (one.metadata?.plan as Plan | undefined)?.objects?.[0]?.name === name,
  );
  // The user accepts only the omissions that the preview has shown.
  const incomplete = plan.value?.notes.some((note) => note.incomplete) ?? false;
  const submit = async (): Promise<void> => {
    await change<RecoverBackupRequest>("POST", url, { ...request, allow_incomplete: incomplete });
    notify(`${name} was restored in the project ${project}${incomplete ? ", but is incomplete" : ""}.`);
  };
  const modes: [string, string][] = [
    ["copy", "A copy beside the original"],
    ["original", "The original, in place"],
    ["root", "The original, with the present data of its volumes"],
    ["disk", "A block volume with a virtual machine's root disk"],
  ];
  return (
    <Dialog
      title={key ? `Restore ${backup.name}` : `Restore the newest backup of ${backup.name}`}
      button="Restore"
      danger={inPlace}
      incomplete={replacesLost && !plan.value}
      submit={submit}
    >
      <Field
        label="Restore as"
        choices={kind === "instance" ? modes : modes.slice(0, 2)}
        value={mode}
        onChange={setMode}
      />
      {inPlace && (
        <p>
          All changes {mode === "root" && "to the instance "}since the backup are lost
          {lost ? "." : ", except snapshots. The present data stays until the backup has arrived."}
        </p>
      )}
      {!inPlace && <Field {...NAME_FIELD} value={copy} onChange={setCopy} />}
      {isClustered() && (!inPlace || lost) && (
        <Field
          label="Member"
          choices={[["", "Automatic"], ...memberNames]}
          value={place.target}
          onChange={(chosen) => setPlace({ ...place, target: chosen })}
        />
      )}
      {!inPlace && (
        <Field
          label="Pool"
          choices={[["", "As in the backup"], ...pools.map((pool) => pool.name)]}
          value={place.pool}
          onChange={(pool) => setPlace({ ...place, pool })}
        />
      )}
      {replacesLost && kind === "instance" && (
        <label class="confirmation">
          <input type="checkbox" checked={starts} onChange={() => setStarts(!starts)} />
          Start it afterwards
        </label>
      )}
      <Preview plan={plan} />
      {replacesLost && <HostIsOff member={lost} />}
      {running && <Progress operation={running} />}
    </Dialog>
  );
}

export function RecoverButton({ label = "Restore", ...props }: Props & { label?: string }): JSX.Element | null {
  return useWritable() && isAdministrator() ? (
    <button type="button" onClick={() => openDialog(<RecoverDialog {...props} />)}>
      {label}
    </button>
  ) : null;
}
