/** The dialogs that add, edit, test and remove a backup target. The server has the rules. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Bandwidth } from "../components/amounts";
import { Notice, Table } from "../components/basics";
import { NAME_FIELD } from "../components/collection";
import { AskButton, Dialog, Field, type FieldSpec, openDialog } from "../components/dialog";
import { Action, notify } from "../components/feedback";
import { ScheduleInput } from "../components/schedules";
import { useWritable } from "../components/writable";
import { apiUrl, change, patch, post, segments } from "../data/api";
import { plural } from "../data/format";
import { HIDDEN } from "../data/secrets";
import type {
  BackupTarget,
  BackupTargetReport as Report,
  Config,
  CreateBackupTargetRequest,
  UpdateBackupTargetRequest,
} from "../data/types";

const SCHEDULE = { control: ScheduleInput, placeholder: "Default: weekly", hint: "Only for restic." };

const OF_BUCKET: Record<string, FieldSpec> = {
  url: { label: "URL of the S3 server", required: true },
  bucket: { label: "Bucket", required: true, hint: "It must exist." },
  access_key: { label: "Access key", required: true },
  secret_key: { label: "Secret key", required: true, secret: true },
};
const OF_DIRECTORY: Record<string, FieldSpec> = {
  directory: {
    label: "Directory",
    required: true,
    hint: "The same file system must be mounted there on every member.",
  },
};
const MORE_OF_BUCKET: Record<string, FieldSpec> = {
  region: { label: "Region", hint: "Empty means us-east-1, or the one that the server requests." },
  addressing: { label: "Addressing", hint: "Empty means path. Some providers need virtual-host." },
  session_token: { label: "Session token", hint: "For temporary keys.", secret: true },
  ca_cert: { label: "Private certificate authority", hint: "In PEM. Usually empty.", multiline: true },
};
const MORE: Record<string, FieldSpec> = {
  path: { label: "Subdirectory" },
  bandwidth_limit: {
    label: "Bandwidth limit",
    control: Bandwidth,
    placeholder: "No limit",
    hint: "For each transfer.",
  },
  verify_schedule: { label: "Verification schedule", ...SCHEDULE },
  verify_percent: { label: "Percentage that each verification reads", hint: "Empty means 10.", digits: true },
  prune_schedule: { label: "Schedule for freeing space", ...SCHEDULE },
  grace_period: { label: "Minutes until a backup is late", hint: "Empty means 60.", digits: true },
};
const FORMATS: [string, string][] = [
  ["restic", "Incremental (restic)"],
  ["archive", "Complete archives"],
];

function Notes({ report }: { report: Report }): JSX.Element {
  return (
    <>
      {report.notes.map((note) => (
        <Notice key={note} tone="warn">
          {note}
        </Notice>
      ))}
    </>
  );
}

/** Opens a dialog only if the user must read something. */
function announce(title: string, report: Report): void {
  const { encryption_key: key, backups, notes } = report;
  const found = backups > 0 ? ` It has ${plural(backups, "backup")}.` : "";
  if (!key && notes.length === 0) {
    notify(`${title}.${found}`);
    return;
  }
  openDialog(
    <Dialog title={title}>
      {found && <p>{found}</p>}
      {key && (
        <>
          <p>
            <strong>Keep this encryption key outside the cluster.</strong> Without it, nobody can restore the backups.
          </p>
          <textarea
            aria-label="New encryption key"
            readOnly
            rows={2}
            value={key}
            onFocus={(event) => event.currentTarget.select()}
          />
        </>
      )}
      <Notes report={report} />
    </Dialog>,
  );
}

function TargetDialog({ target }: { target?: BackupTarget }): JSX.Element {
  const stored = target?.config ?? {};
  const [name, setName] = useState("");
  const [kind, setKind] = useState(stored.directory ? "directory" : "bucket");
  const [changes, setChanges] = useState<Config>({});
  const [force, setForce] = useState(false);
  const isBucket = kind === "bucket";
  const field = ([key, spec]: [string, FieldSpec]): JSX.Element => {
    const isKept = stored[key] === HIDDEN;
    return (
      <Field
        key={key}
        {...spec}
        {...(isKept && { required: false, hint: `Set, and not shown. Empty keeps it. ${spec.hint ?? ""}` })}
        names={[`.${key}`, ...(key.includes("_") ? [key] : [])]}
        value={changes[key] ?? (isKept ? "" : (stored[key] ?? spec.initial ?? ""))}
        onChange={(value) => setChanges({ ...changes, [key]: value })}
      />
    );
  };
  const submit = async (): Promise<void> => {
    const unused = Object.keys(isBucket ? OF_DIRECTORY : { ...OF_BUCKET, ...MORE_OF_BUCKET });
    const config = Object.fromEntries([
      ...Object.entries(changes).filter(([key, value]) => value || stored[key] !== HIDDEN),
      ...unused.map((key) => [key, ""]),
    ]) as Config;
    if (target) {
      const url = apiUrl(segments`/backup-targets/${target.name}`);
      announce(
        `The target ${target.name} was saved`,
        await patch<Report, UpdateBackupTargetRequest>(url, { config, force }),
      );
    } else {
      const report = await post<Report, CreateBackupTargetRequest>(apiUrl("/backup-targets"), { name, config, force });
      announce(`The target ${name} was added`, report);
    }
  };
  const keyHint = target ? "To change it, enter NEW,OLD." : "Needed if the location has backups. Empty generates one.";
  const format: FieldSpec = target
    ? { label: "Format of new backups", choices: FORMATS, initial: "archive" }
    : { label: "Format", choices: [["", "That of existing backups, or else restic if possible"], ...FORMATS] };
  return (
    <Dialog
      title={target ? `Edit the backup target ${target.name}` : "Add a backup target"}
      button={target ? "Save" : "Test and add"}
      unsaved={name !== "" || Object.keys(changes).length > 0}
      submit={submit}
    >
      {!target && (
        <Field
          {...NAME_FIELD}
          names={["name", "invalid target name", "target with the name"]}
          value={name}
          onChange={setName}
        />
      )}
      <Field
        label="Storage"
        choices={[
          ["bucket", "S3 bucket"],
          ["directory", "Mounted directory"],
        ]}
        value={kind}
        onChange={setKind}
      />
      {Object.entries(isBucket ? OF_BUCKET : OF_DIRECTORY).map(field)}
      {field(["encryption_key", { label: "Encryption key", hint: keyHint, secret: true }])}
      <details>
        <summary>More options</summary>
        <div class="key-form">
          {Object.entries({ format, ...(isBucket && MORE_OF_BUCKET), ...MORE }).map(field)}
          <label class="choice">
            <input type="checkbox" checked={force} onChange={(event) => setForce(event.currentTarget.checked)} />
            Save it even if the test fails
          </label>
        </div>
      </details>
    </Dialog>
  );
}

export function AddTargetButton(): JSX.Element | null {
  return useWritable() ? (
    <button class="primary" onClick={() => openDialog(<TargetDialog />)}>
      Add target
    </button>
  ) : null;
}

async function testTarget(name: string): Promise<void> {
  const report = await post<Report>(apiUrl(segments`/backup-targets/${name}/test`));
  openDialog(
    <Dialog title={`Test of the backup target ${name}`} wide>
      <Table
        rows={report.members}
        empty={["No members", ""]}
        columns={[
          ["Member", (member) => member.name || "This server"],
          ["restic", (member) => member.restic || "–"],
          ["Result", ({ problem }) => (problem ? <Notice>{problem}</Notice> : <span class="status good">OK</span>)],
        ]}
      />
      <Notes report={report} />
    </Dialog>,
  );
}

export function TargetButtons({ target }: { target: BackupTarget }): JSX.Element | null {
  const { name, encrypted } = target;
  const keyNote = ` The cluster keeps their encryption key in backups.retired_keys.${name}.`;
  return useWritable() ? (
    <>
      <Action run={() => testTarget(name)}>Test</Action>
      <button onClick={() => openDialog(<TargetDialog target={target} />)}>Edit</button>
      <AskButton
        label="Remove"
        title={`Remove the backup target ${name}?`}
        text={`Its backups stay where they are.${encrypted ? keyNote : ""}`}
        danger
        submit={() => change("DELETE", apiUrl(segments`/backup-targets/${name}`))}
      />
    </>
  ) : null;
}
