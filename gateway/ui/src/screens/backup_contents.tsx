/** The dialogs for the contents of backups: the files of restic backups, and verification. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Loaded, Table } from "../components/basics";
import { AskButton, Dialog, Field, type FieldSpec, openDialog } from "../components/dialog";
import { notify } from "../components/feedback";
import { Progress } from "../components/progress";
import { useWritable } from "../components/writable";
import { ApiError, type Query, apiUrl, change, get, request, segments } from "../data/api";
import { isRunning, operations } from "../data/events";
import { command, formatBytes, formatTime } from "../data/format";
import { instanceUrl } from "../data/instances";
import { useLoaded } from "../data/resource";
import { useStore } from "../data/store";
import type { BackupFile, ListBackupFilesResponse, StoredBackup, VerifyBackupsRequest } from "../data/types";
import { useVolumes, volumeUrl } from "../data/volumes";

/** The directory that has each file system of a disk on its own. */
const FILE_SYSTEMS = "@filesystems";

/** The first list of a disk waits for a virtual machine to start. */
const LIST_TIMEOUT_MS = 20 * 60_000;

interface FilesProps {
  /** The target's path in the API. */
  path: string;
  backup: StoredBackup;
}

function pathOf(files: BackupFile[]): string {
  return "/" + files.map(({ name }) => name).join("/");
}

/** Writes the last of `files` to today's instance or volume. The others are its directories, from the root. */
async function restoreFile(
  backup: StoredBackup & { location: string },
  source: string,
  files: BackupFile[],
): Promise<void> {
  const write = (file: BackupFile, content: Blob): Promise<unknown> => {
    const query = { path: pathOf(files.slice(0, files.indexOf(file) + 1)) };
    const url = backup.kind === "volume" ? volumeUrl(backup, "/files", query) : instanceUrl(backup, "/files", query);
    return change("POST", url, content, {
      "X-LXD-type": file.type,
      "X-LXD-write": "replace",
      "X-LXD-uid": `${file.uid}`,
      "X-LXD-gid": `${file.gid}`,
      "X-LXD-mode": file.mode.toString(8).padStart(4, "0"),
    });
  };
  // The present file stays until the whole of the old one has arrived.
  const content = await (await request(source)).blob();
  await write(files.at(-1) as BackupFile, content).catch(async (error: unknown) => {
    if (!(error instanceof ApiError && error.status === 404)) {
      throw error;
    }
    for (const file of files) {
      await write(file, file.type === "directory" ? new Blob() : content);
    }
  });
  notify(`${pathOf(files)} was restored in ${backup.name}.`);
}

function FilesDialog({ path, backup }: FilesProps): JSX.Element {
  const [directory, setDirectory] = useState<BackupFile[]>([]);
  const [snapshot, setSnapshot] = useState("");
  // The last name of each page before the present one.
  const [pages, setPages] = useState<string[]>([]);
  const query = (...files: BackupFile[]): Query => ({
    key: backup.key,
    snapshot,
    path: pathOf([...directory, ...files]),
  });
  const url = apiUrl(`${path}/files`, { ...query(), after: pages.at(-1) });
  const listing = useLoaded(url, () => get<ListBackupFilesResponse>(url, LIST_TIMEOUT_MS));
  // A directory that a snapshot lacks must not remove the choice of another one.
  const [snapshots, setSnapshots] = useState<string[]>([]);
  if (listing.value && listing.value.snapshots.length > snapshots.length) {
    setSnapshots(listing.value.snapshots);
  }
  const [hasDisk, setHasDisk] = useState(false);
  if (!hasDisk && directory.length === 0 && listing.value?.files.some(({ name }) => name === FILE_SYSTEMS)) {
    setHasDisk(true);
  }
  const enter = (files: BackupFile[]): void => {
    setDirectory(files);
    setPages([]);
  };
  const nameOf = (file: BackupFile): JSX.Element | string =>
    file.type === "directory" ? (
      <button type="button" class="plain link" onClick={() => enter([...directory, file])}>
        {file.name}/
      </button>
    ) : (
      file.name + (file.link_target ? ` → ${file.link_target}` : "")
    );
  const places = (useVolumes(backup.kind === "volume" ? backup.project : "").value ?? [])
    .filter(({ pool, name }) => pool === backup.pool && name === backup.name)
    .map(({ location }) => location);
  const member: FieldSpec = {
    label: "Member",
    hint: "Several have a volume of this name.",
    required: true,
    choices: [["", "Choose…"], ...places],
  };
  // Files cannot be written to a block volume, and a machine does not have that directory.
  const isInGuest = directory[0]?.name !== FILE_SYSTEMS && !(backup.kind === "volume" && hasDisk);
  const actionsOf = (file: BackupFile): JSX.Element => (
    <>
      {isInGuest && (
        <AskButton<string>
          label="Restore"
          title={`Restore ${pathOf([...directory, file])}?`}
          text={
            `The file is written to the ${backup.kind} ${backup.name} of the project ${backup.project}, where it ` +
            "replaces a file or link of that name. It passes through this browser, so keep the page open."
          }
          danger
          fields={places.length > 1 ? { member } : {}}
          submit={({ member: location = "" }) =>
            restoreFile({ ...backup, location }, apiUrl(`${path}/file`, query(file)), [...directory, file])
          }
        />
      )}
      <a class="button" download={file.name} href={apiUrl(`${path}/file`, query(file))}>
        Download
      </a>
    </>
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
        {["/", ...directory.map(({ name }) => name)].map((name, depth) => (
          <button type="button" class="plain link" onClick={() => enter(directory.slice(0, depth))}>
            {name}
          </button>
        ))}
      </nav>
      <Loaded from={listing}>
        {({ files, next, volume }) => (
          <>
            {volume && <p class="muted">These files are in the backup of the volume {volume}.</p>}
            <Table
              rows={files}
              empty={["This directory is empty", ""]}
              columns={[
                ["Name", nameOf],
                ["Size", ({ type, size }) => (type === "file" ? formatBytes(size) : "")],
                ["Mode", ({ mode }) => mode.toString(8).padStart(4, "0")],
                ["Owner", ({ uid, gid }) => `${uid}:${gid}`],
                ["Modified", (file) => formatTime(file.modified_at)],
              ]}
              actions={(file) => file.type === "file" && actionsOf(file)}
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
    await change<VerifyBackupsRequest>("POST", apiUrl(segments`/backup-targets/${name}/verify`), {
      percent: Number(percent),
    });
    notify(`No damage was found in the backups of ${name}.`);
  };
  return (
    <Dialog
      title={`Verify the backups in ${name}`}
      button="Verify"
      command={command`backup verify ${name} --percent ${percent}`}
      submit={submit}
    >
      <p>Reads the data of the backups back. The verification continues if you close this dialog.</p>
      <Field label="Percentage of the data" names={["percent"]} digits required value={percent} onChange={setPercent} />
      {isSent && running && <Progress operation={running} />}
    </Dialog>
  );
}

export function VerifyButton({ name }: { name: string }): JSX.Element | null {
  return useWritable() ? (
    <button type="button" onClick={() => openDialog(<VerifyDialog name={name} />)}>
      Verify
    </button>
  ) : null;
}
