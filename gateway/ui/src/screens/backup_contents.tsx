/** The dialogs for the contents of restic backups: their files, and their verification. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Loaded, Table } from "../components/basics";
import { Dialog, Field, openDialog } from "../components/dialog";
import { notify } from "../components/feedback";
import { Progress } from "../components/progress";
import { useWritable } from "../components/writable";
import { apiUrl, change, segments } from "../data/api";
import { isRunning, operations } from "../data/events";
import { command, formatBytes, formatTime } from "../data/format";
import { useResource } from "../data/resource";
import { useStore } from "../data/store";

interface BackupFile {
  name: string;
  type: string;
  size: number;
  mode: number;
  uid: number;
  gid: number;
  modified_at: string;
  link_target: string;
}

interface Listing {
  files: BackupFile[];
  next: string;
  snapshots: string[];
}

interface FilesProps {
  /** The target's path in the API. */
  path: string;
  backup: { key: string; name: string; created_at: string };
}

function FilesDialog({ path, backup }: FilesProps): JSX.Element {
  const [directory, setDirectory] = useState<string[]>([]);
  const [snapshot, setSnapshot] = useState("");
  // The last name of each page before the present one.
  const [pages, setPages] = useState<string[]>([]);
  const query = (...names: string[]): Record<string, string> => ({
    key: backup.key,
    snapshot,
    path: "/" + [...directory, ...names].join("/"),
  });
  const listing = useResource<Listing>(apiUrl(`${path}/files`, { ...query(), after: pages.at(-1) }));
  // A directory that a snapshot lacks must not remove the choice of another one.
  const [snapshots, setSnapshots] = useState<string[]>([]);
  if (listing.value && listing.value.snapshots.length > snapshots.length) {
    setSnapshots(listing.value.snapshots);
  }
  const enter = (names: string[]): void => {
    setDirectory(names);
    setPages([]);
  };
  const nameOf = ({ name, type, link_target }: BackupFile): JSX.Element | string =>
    type === "directory" ? (
      <button type="button" class="plain link" onClick={() => enter([...directory, name])}>
        {name}/
      </button>
    ) : (
      name + (link_target ? ` → ${link_target}` : "")
    );
  return (
    <Dialog title={`Files of ${backup.name}, ${formatTime(backup.created_at)}`} wide>
      {snapshots.length > 0 && (
        <Field
          label="Snapshot"
          choices={[["", "None: the time of the backup"], ...snapshots]}
          value={snapshot}
          onChange={(value) => {
            setSnapshot(value);
            setPages([]);
          }}
        />
      )}
      <nav class="path" aria-label="Path">
        {["/", ...directory].map((name, depth) => (
          <button type="button" class="plain link" onClick={() => enter(directory.slice(0, depth))}>
            {name}
          </button>
        ))}
      </nav>
      <Loaded from={listing}>
        {({ files, next }) => (
          <>
            <Table
              rows={files}
              empty={["This directory is empty", "Attached volumes have their own backups."]}
              columns={[
                ["Name", nameOf],
                ["Size", ({ type, size }) => (type === "file" ? formatBytes(size) : "")],
                ["Mode", ({ mode }) => mode.toString(8).padStart(4, "0")],
                ["Owner", ({ uid, gid }) => `${uid}:${gid}`],
                ["Modified", (file) => formatTime(file.modified_at)],
              ]}
              actions={({ name, type }) =>
                type === "file" && (
                  <a class="button" download={name} href={apiUrl(`${path}/file`, query(name))}>
                    Download
                  </a>
                )
              }
            />
            <div class="actions">
              {pages.length > 0 && (
                <button type="button" onClick={() => setPages(pages.slice(0, -1))}>
                  Previous page
                </button>
              )}
              {next && (
                <button type="button" onClick={() => setPages([...pages, next])}>
                  Next page
                </button>
              )}
            </div>
          </>
        )}
      </Loaded>
    </Dialog>
  );
}

export function FilesButton(props: FilesProps): JSX.Element | null {
  return useWritable() ? <button onClick={() => openDialog(<FilesDialog {...props} />)}>Files</button> : null;
}

function VerifyDialog({ name }: { name: string }): JSX.Element {
  const [percent, setPercent] = useState("100");
  const [isSent, setSent] = useState(false);
  const running = useStore(operations).find((one) => isRunning(one) && one.metadata?.verify_backup_progress);
  const submit = async (): Promise<void> => {
    setSent(true);
    await change("POST", apiUrl(segments`/backup-targets/${name}/verify`), { percent: Number(percent) });
    notify(`No damage was found in the restic backups of ${name}.`);
  };
  return (
    <Dialog
      title={`Verify the backups in ${name}`}
      button="Verify"
      command={command`backup verify ${name} --percent ${percent}`}
      submit={submit}
    >
      <p>Reads the data of the restic backups back. The verification continues if you close this dialog.</p>
      <Field label="Percentage of the data" names={["percent"]} digits required value={percent} onChange={setPercent} />
      {isSent && running && <Progress operation={running} />}
    </Dialog>
  );
}

export function VerifyButton({ name }: { name: string }): JSX.Element | null {
  return useWritable() ? <button onClick={() => openDialog(<VerifyDialog name={name} />)}>Verify</button> : null;
}
