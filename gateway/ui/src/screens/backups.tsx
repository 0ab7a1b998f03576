/** Backup targets, and the backups in their buckets. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Card, Empty, Loaded, Page, Search, Table } from "../components/basics";
import { NAME_FIELD } from "../components/collection";
import { AskButton, DeleteButton, type FieldSpec } from "../components/dialog";
import { Action } from "../components/feedback";
import { apiUrl, change, get, segments } from "../data/api";
import { formatBytes, formatTime } from "../data/format";
import { useResource } from "../data/resource";
import type { Config } from "../data/types";
import { RecoverButton } from "./recover";

const ROWS_PER_PAGE = 100;
const TARGET_URL = /^backups\.target\.(.+)\.url$/;

const TARGET_OPTIONS: Record<string, FieldSpec> = {
  url: { label: "URL of the S3 server", required: true },
  bucket: { label: "Bucket", required: true },
  region: { label: "Region", hint: "Empty means us-east-1." },
  access_key: { label: "Access key", required: true },
  secret_key: { label: "Secret key", required: true, secret: true },
  encryption_key: { label: "Encryption key", hint: "Empty means no encryption.", secret: true },
  ca_cert: { label: "Private certificate authority", hint: "In PEM. Usually empty.", multiline: true },
};

interface StoredBackup {
  key: string;
  kind: string;
  project: string;
  name: string;
  created_at: string;
  size: number;
  encrypted: boolean;
}

async function addTarget({ name = "", ...options }: Config): Promise<void> {
  // Other keys would make the target's existing backups unreadable.
  if (`backups.target.${name}.url` in (await get<{ config: Config }>(apiUrl(""))).config) {
    throw new Error(`A target with the name ${name} exists. Change it in Settings.`);
  }
  const given = Object.entries(options).filter(([, value]) => value);
  await change("PATCH", apiUrl(""), {
    config: Object.fromEntries(given.map(([option, value]) => [`backups.target.${name}.${option}`, value])),
  });
}

function AddTarget(): JSX.Element {
  return (
    <AskButton
      label="Add target"
      title="Add a backup target"
      button="Add"
      primary
      text="Create the bucket first. A restore needs these keys, so keep them outside the cluster too."
      fields={{
        name: { ...NAME_FIELD, names: ["invalid target name", "a target with the name"] },
        ...Object.fromEntries(
          Object.entries(TARGET_OPTIONS).map(([option, spec]) => [option, { ...spec, names: [`.${option}`] }]),
        ),
      }}
      submit={addTarget}
    />
  );
}

function BackupActions({ target, backup }: { target: string; backup: StoredBackup }): JSX.Element {
  const { key, kind } = backup;
  const path = segments`/backup-targets/${target}`;
  return (
    <>
      {(kind === "instance" || kind === "volume") && <RecoverButton target={target} backup={backup} />}
      <DeleteButton what={`backup ${key}`} url={apiUrl(`${path}/backups`, { key })} />
    </>
  );
}

function Target({ name }: { name: string }): JSX.Element {
  const path = segments`/backup-targets/${name}`;
  const stored = useResource<StoredBackup[]>(apiUrl(`${path}/backups`));
  const [filter, setFilter] = useState("");
  const [limit, setLimit] = useState(ROWS_PER_PAGE);
  const rows = (stored.value ?? [])
    .filter(({ key, kind }) => kind !== "configuration" && key.includes(filter))
    .sort((a, b) => Date.parse(b.created_at) - Date.parse(a.created_at));
  return (
    <Card
      title={name}
      actions={
        <>
          <Search label={`Search ${name}`} value={filter} onChange={setFilter} />
          <Action run={() => change("POST", apiUrl(`${path}/database`), {})}>Back up the database</Action>
        </>
      }
    >
      <Loaded from={stored}>
        {() => (
          <Table
            rows={rows.slice(0, limit)}
            empty={["No backups", "Name this target on an instance's Snapshots tab."]}
            columns={[
              ["Created", (backup) => formatTime(backup.created_at)],
              ["Kind", (backup) => backup.kind],
              ["Name", (backup) => backup.name],
              ["Project", (backup) => backup.project],
              ["Size", (backup) => formatBytes(backup.size) + (backup.encrypted ? ", encrypted" : "")],
            ]}
            actions={(backup) => <BackupActions target={name} backup={backup} />}
          />
        )}
      </Loaded>
      {rows.length > limit && (
        <button onClick={() => setLimit(limit + ROWS_PER_PAGE)}>Show more ({rows.length - limit} left)</button>
      )}
    </Card>
  );
}

export function BackupsScreen(): JSX.Element {
  const targets = ({ config }: { config: Config }): JSX.Element => {
    const names = Object.keys(config).flatMap((key) => TARGET_URL.exec(key)?.[1] ?? []);
    return names.length > 0 ? (
      <>
        {names.map((name) => (
          <Target key={name} name={name} />
        ))}
      </>
    ) : (
      <div class="card">
        <Empty title="No backup targets">Backups in an S3 bucket survive the loss of all hosts.</Empty>
      </div>
    );
  };
  return (
    <Page title="Backups" actions={<AddTarget />}>
      <Loaded from={useResource<{ config: Config }>(apiUrl(""), /^config-/)}>{targets}</Loaded>
    </Page>
  );
}
