/** Deletes the superseded backups of a target. The server's dry run is the preview. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Notice, Table } from "../components/basics";
import { Dialog, Field, openDialog } from "../components/dialog";
import { notify } from "../components/feedback";
import { useWritable } from "../components/writable";
import { apiUrl, change, segments } from "../data/api";
import { formatUtc, plural } from "../data/format";
import { usePreview } from "../data/preview";
import { isAdministrator } from "../data/session";
import type { BackupCleanup, CleanStoredBackupsRequest, StoredBackup } from "../data/types";

const ROWS_PER_PAGE = 20;

function Plan({ plan }: { plan: BackupCleanup }): JSX.Element {
  const losses = plan.backups.filter(({ deleted, reason }) => deleted && reason).length;
  return (
    <>
      <Table
        rows={plan.backups}
        pageSize={ROWS_PER_PAGE}
        empty={["No superseded backups", ""]}
        columns={[
          ["Created", ({ backup }) => formatUtc(backup?.created_at ?? "")],
          [
            "Backup",
            ({ backup }) => [backup?.project, backup?.pool, backup?.name || backup?.kind].filter(Boolean).join("/"),
          ],
          ["Result", ({ deleted }) => (deleted ? "Deleted" : "Stays")],
          ["Note", ({ reason }) => reason],
        ]}
      />
      {losses > 0 && <Notice>Nothing replaces {plural(losses, "backup")} that will be deleted.</Notice>}
      {plan.notes.map((text) => (
        <Notice key={text} tone="warn">
          {text}
        </Notice>
      ))}
    </>
  );
}

interface Props {
  target: string;
  backups: StoredBackup[];
}

function CleanupDialog({ target, backups }: Props): JSX.Element {
  const others = new Set(backups.filter((one) => one.superseded === "other-cluster").map((one) => one.cluster));
  const [cluster, setCluster] = useState("");
  const [last, setLast] = useState("keep");
  const url = apiUrl(segments`/backup-targets/${target}/clean`);
  const request = { cluster, include_last: last === "delete" };
  const { value: plan, error } = usePreview<BackupCleanup, CleanStoredBackupsRequest>(url, request);
  const submit = async (): Promise<void> => {
    if (!plan) {
      throw new Error(error || "The plan is not ready yet");
    }
    await change<CleanStoredBackupsRequest>("POST", url, { ...request, plan_id: plan.plan_id });
    notify(`Deleted ${plural(plan.backups.filter(({ deleted }) => deleted).length, "backup")}.`);
  };
  return (
    <Dialog title={`Delete the superseded backups in ${target}`} button="Delete" danger wide submit={submit}>
      <p>Retention leaves the backups from before a rename, a move, a restore or a deletion alone.</p>
      {others.size > 0 && (
        <Field label="Cluster" choices={[["", "This cluster"], ...others]} value={cluster} onChange={setCluster} />
      )}
      <Field
        label="The last sound backup of each object"
        choices={[
          ["keep", "Keep it"],
          ["delete", "Delete it too"],
        ]}
        value={last}
        onChange={setLast}
      />
      {plan ? <Plan plan={plan} /> : error ? <Notice tone="warn">{error}</Notice> : <p>Checking the backups…</p>}
    </Dialog>
  );
}

export function CleanupButton(props: Props): JSX.Element | null {
  return useWritable() && isAdministrator() && props.backups.some(({ superseded }) => superseded) ? (
    <button type="button" onClick={() => openDialog(<CleanupDialog {...props} />)}>
      Clean up
    </button>
  ) : null;
}
