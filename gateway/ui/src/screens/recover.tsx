/** Restores an instance with its volumes, or a volume, from a backup target. The server's dry run is the preview. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Notice, Table } from "../components/basics";
import { NAME_FIELD } from "../components/collection";
import { Dialog, Field, openDialog } from "../components/dialog";
import { notify } from "../components/feedback";
import { Progress } from "../components/progress";
import { useWritable } from "../components/writable";
import { apiUrl, change, segments } from "../data/api";
import { isRunning, operations } from "../data/events";
import { formatTime } from "../data/format";
import { usePreview } from "../data/preview";
import { type Resource } from "../data/resource";
import { isAdministrator, isClustered, members } from "../data/session";
import { useStore } from "../data/store";
import type { Input, RecoverBackupRequest, RecoveryPlan as Plan, StoredBackup } from "../data/types";
import { takesDisks, usePools } from "../data/volumes";

const ACTIONS: Record<string, string> = { create: "New", replace: "Replaced", keep: "Attached as it is" };

/** Without a key, the newest backup of the instance. */
type Backup = Pick<StoredBackup, "kind" | "project" | "name"> & Partial<Pick<StoredBackup, "key">>;

function Preview({ plan: { value, error } }: { plan: Resource<Plan> }): JSX.Element {
  if (!value) {
    return error ? <Notice tone="warn">{error}</Notice> : <p>Checking the backup…</p>;
  }
  return (
    <>
      <p>
        From the backup of <strong>{formatTime(value.objects[0]?.created_at ?? "")}</strong>:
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

function RecoverDialog({ target, backup }: { target: string; backup: Backup }): JSX.Element {
  const { key, kind, project } = backup;
  const pools = usePools().filter((pool) => kind === "volume" || takesDisks(pool));
  const memberNames = useStore(members).map(({ server_name }) => server_name);
  const [mode, setMode] = useState("copy");
  const [copy, setCopy] = useState(`${backup.name}-copy`);
  const [place, setPlace] = useState({ target: "", pool: "" });
  const inPlace = mode === "original" || mode === "root";
  const name = inPlace ? backup.name : copy;
  const url = apiUrl(segments`/backup-targets/${target}/recover`, { project, target: inPlace ? "" : place.target });
  const source: Input<RecoverBackupRequest> = key ? { key } : { source: backup.name };
  const result: typeof source = inPlace
    ? { in_place: true, keep_volumes: mode === "root" }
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
      submit={submit}
    >
      <Field
        label="Restore as"
        choices={kind === "instance" ? modes : modes.slice(0, 2)}
        value={mode}
        onChange={setMode}
      />
      {inPlace ? (
        <p>
          All changes {mode === "root" && "to the instance "}since the backup are lost, except snapshots. The present
          data stays until the backup has arrived.
        </p>
      ) : (
        <>
          <Field {...NAME_FIELD} value={copy} onChange={setCopy} />
          {isClustered() && (
            <Field
              label="Member"
              choices={[["", "Automatic"], ...memberNames]}
              value={place.target}
              onChange={(member) => setPlace({ ...place, target: member })}
            />
          )}
          <Field
            label="Pool"
            choices={[["", "As in the backup"], ...pools.map((pool) => pool.name)]}
            value={place.pool}
            onChange={(pool) => setPlace({ ...place, pool })}
          />
        </>
      )}
      <Preview plan={plan} />
      {running && <Progress operation={running} />}
    </Dialog>
  );
}

export function RecoverButton(props: { target: string; backup: Backup; label?: string }): JSX.Element | null {
  const { target, backup, label = "Restore" } = props;
  return useWritable() && isAdministrator() ? (
    <button type="button" onClick={() => openDialog(<RecoverDialog target={target} backup={backup} />)}>
      {label}
    </button>
  ) : null;
}
