/** Backup targets, and their backups. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Card, Empty, Facts, Loaded, Notice, Page, Search, Table } from "../components/basics";
import { DeleteButton } from "../components/dialog";
import { Action } from "../components/feedback";
import { ConsistencyTag } from "../components/saved_states";
import { apiUrl, change, segments } from "../data/api";
import { formatBytes, formatTime, plural } from "../data/format";
import { useResource } from "../data/resource";
import { FilesButton, VerifyButton } from "./backup_contents";
import { AddTargetButton, type BackupTarget, TargetButtons } from "./backup_target";
import { RecoverButton } from "./recover";

const ROWS_PER_PAGE = 100;

interface StoredBackup {
  key: string;
  cluster: string;
  kind: string;
  project: string;
  pool: string;
  name: string;
  created_at: string;
  size: number;
  scheduled: boolean;
  consistency?: string;
  format: string;
}

interface Repository {
  verified_at: string | null;
  damaged: string[];
}

const nameOf = ({ pool, name }: StoredBackup): string => (pool ? `${pool}/${name}` : name);

function BackupActions({ target, backup }: { target: string; backup: StoredBackup }): JSX.Element {
  const { key, kind } = backup;
  const path = segments`/backup-targets/${target}`;
  return (
    <>
      {(kind === "instance" || kind === "volume") && <RecoverButton target={target} backup={backup} />}
      {backup.format === "restic" && <FilesButton path={path} backup={backup} />}
      <DeleteButton
        what={`the backup of ${nameOf(backup) || "the database"} from ${formatTime(backup.created_at)}`}
        url={apiUrl(`${path}/backups`, { key })}
      />
    </>
  );
}

/** The time by which all repositories had been verified. */
function lastVerified(repositories: Repository[]): string {
  const oldest = repositories.map(({ verified_at }) => verified_at ?? "").sort()[0] ?? "";
  return Date.parse(oldest) > 0 ? formatTime(oldest) : "Never";
}

function Target({ target }: { target: BackupTarget }): JSX.Element {
  const { name } = target;
  const path = segments`/backup-targets/${name}`;
  const stored = useResource<StoredBackup[]>(apiUrl(`${path}/backups`), /^config-|backup/);
  const hasRestic = stored.value?.some(({ format }) => format === "restic") ?? false;
  const repositories = useResource<Repository[]>(hasRestic ? apiUrl(`${path}/repositories`) : "");
  const damaged = new Set(repositories.value?.flatMap((repository) => repository.damaged));
  const [filter, setFilter] = useState("");
  const [limit, setLimit] = useState(ROWS_PER_PAGE);
  const rows = (stored.value ?? [])
    .filter(({ key, kind }) => kind !== "configuration" && key.includes(filter))
    .sort((a, b) => Date.parse(b.created_at) - Date.parse(a.created_at));
  const hasSeveralClusters = new Set(stored.value?.map(({ cluster }) => cluster)).size > 1;
  const bandwidth = target.config.bandwidth_limit?.replace(/(\/s)?$/, "/s for each transfer");
  const facts: [string, string][] = [
    ["Location", target.location],
    ["Format", target.format === "restic" ? "Incremental (restic)" : "Complete archives"],
    ["Encrypted", target.encrypted ? "Yes" : "No"],
    ["Bandwidth limit", bandwidth ?? "None"],
  ];
  if (repositories.value) {
    facts.push(["Last verified", lastVerified(repositories.value)]);
  }
  const damagedCount = stored.value?.filter(({ key }) => damaged.has(key)).length ?? 0;
  return (
    <Card
      title={name}
      actions={
        <>
          <Search label={`Search ${name}`} value={filter} onChange={setFilter} />
          <Action run={() => change("POST", apiUrl(`${path}/database`), {})}>Back up the database</Action>
          {hasRestic && <VerifyButton name={name} />}
          <TargetButtons target={target} />
        </>
      }
    >
      <Facts rows={facts} />
      {repositories.error && <Notice>{repositories.error}</Notice>}
      {damagedCount > 0 && <Notice>The last verification found {plural(damagedCount, "damaged backup")}.</Notice>}
      <Loaded from={stored}>
        {() => (
          <Table
            rows={rows.slice(0, limit)}
            empty={
              filter ? ["No backups match", ""] : ["No backups", "Name this target on an instance's Snapshots tab."]
            }
            columns={[
              ["Created", (backup) => formatTime(backup.created_at)],
              ["Kind", (backup) => backup.kind],
              ["Name", nameOf],
              ["Project", (backup) => backup.project],
              hasSeveralClusters && ["Cluster", (backup) => backup.cluster.slice(0, 8)],
              ["Size", (backup) => (backup.format === "restic" ? "Incremental" : formatBytes(backup.size))],
              [
                "Note",
                ({ key, scheduled, consistency }) => (
                  <>
                    {damaged.has(key) && <span class="status bad">Damaged</span>}
                    {!damaged.has(key) && (scheduled ? "Scheduled" : "Manual")}{" "}
                    <ConsistencyTag consistency={consistency} />
                  </>
                ),
              ],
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
  const cards = (targets: BackupTarget[]): JSX.Element =>
    targets.length > 0 ? (
      <>
        {targets.map((target) => (
          <Target key={target.name} target={target} />
        ))}
      </>
    ) : (
      <div class="card">
        <Empty title="No backup targets">
          Backups in an S3 bucket or a mounted directory survive the loss of all hosts.
        </Empty>
      </div>
    );
  return (
    <Page title="Backups" actions={<AddTargetButton />}>
      <Loaded from={useResource<BackupTarget[]>(apiUrl("/backup-targets", { recursion: 1 }), /^config-/)}>
        {cards}
      </Loaded>
    </Page>
  );
}
