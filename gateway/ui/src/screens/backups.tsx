/** Backup targets, their backups, and the schedules that fill them. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Card, Empty, Facts, Loaded, Notice, Page, Search, Table, Tabs } from "../components/basics";
import { bulkDelete } from "../components/collection";
import { DeleteButton } from "../components/dialog";
import { Action } from "../components/feedback";
import { apiUrl, change, segments } from "../data/api";
import { formatBytes, formatSize, formatTime, plural } from "../data/format";
import { type Resource, useResource } from "../data/resource";
import type { BackupRepository, BackupTarget, CreateDatabaseBackupRequest, StoredBackup } from "../data/types";
import { CleanupButton } from "./backup_cleanup";
import { FilesButton, VerifyButton } from "./backup_contents";
import { BackupNotes, BackupVerdict } from "./backup_notes";
import { BackupSchedules } from "./backup_schedules";
import { AddTargetButton, TargetButtons } from "./backup_target";
import { RecoverButton } from "./recover";

const ROWS_PER_PAGE = 100;

const nameOf = ({ pool, name }: StoredBackup): string => (pool ? `${pool}/${name}` : name);

export function backUpDatabase(target: string): Promise<unknown> {
  return change<CreateDatabaseBackupRequest>("POST", apiUrl(segments`/backup-targets/${target}/database`), {});
}

function describe(backup: StoredBackup): string {
  return `the backup of ${nameOf(backup) || `the ${backup.kind}`} from ${formatTime(backup.created_at)}`;
}

function BackupActions({ target, backup }: { target: string; backup: StoredBackup }): JSX.Element {
  const { key, kind } = backup;
  const path = segments`/backup-targets/${target}`;
  return (
    <>
      {(kind === "instance" || kind === "volume") && <RecoverButton target={target} backup={backup} />}
      {backup.format === "restic" && <FilesButton path={path} backup={backup} />}
      <DeleteButton what={describe(backup)} url={apiUrl(`${path}/backups`, { key })} />
    </>
  );
}

/** The time by which all repositories had been verified. */
function lastVerified(repositories: BackupRepository[]): string {
  const oldest = repositories.map(({ verified_at }) => verified_at).sort()[0] ?? "";
  return Date.parse(oldest) > 0 ? formatTime(oldest) : "Never";
}

export function useStoredBackups(target: string): Resource<StoredBackup[]> {
  return useResource<StoredBackup[]>(target && apiUrl(segments`/backup-targets/${target}/backups`), /^config-|backup/);
}

/** Later backups first. */
function byOrder(a: StoredBackup, b: StoredBackup): number {
  return (b.order ?? 0) - (a.order ?? 0) || Date.parse(b.created_at) - Date.parse(a.created_at);
}

interface TableProps {
  target: string;
  stored: Resource<StoredBackup[]>;
  matches: (backup: StoredBackup) => boolean;
  empty: [title: string, hint: string];
}

export function StoredBackups({ target, stored, matches, empty }: TableProps): JSX.Element {
  const rows = (stored.value ?? []).filter(matches).sort(byOrder);
  const hasSeveralClusters = new Set(stored.value?.map(({ cluster }) => cluster)).size > 1;
  return (
    <Loaded from={stored}>
      {() => (
        <Table
          rows={rows}
          pageSize={ROWS_PER_PAGE}
          empty={empty}
          columns={[
            ["Created", (backup) => formatTime(backup.created_at)],
            ["Kind", (backup) => backup.kind],
            ["Name", nameOf],
            ["Project", (backup) => backup.project],
            hasSeveralClusters && ["Cluster", (backup) => backup.cluster.slice(0, 8)],
            ["Size", (backup) => (backup.format === "restic" ? "Incremental" : formatBytes(backup.size))],
            ["Note", (backup) => <BackupNotes backup={backup} />],
            ["Verdict", (backup) => <BackupVerdict backup={backup} />],
          ]}
          bulk={bulkDelete<StoredBackup>("backup", describe, ({ key }) =>
            apiUrl(segments`/backup-targets/${target}/backups`, { key }),
          )}
          actions={(backup) => <BackupActions target={target} backup={backup} />}
        />
      )}
    </Loaded>
  );
}

function Target({ target }: { target: BackupTarget }): JSX.Element {
  const { name } = target;
  const stored = useStoredBackups(name);
  const hasRestic = stored.value?.some(({ format }) => format === "restic");
  const repositoriesUrl = apiUrl(segments`/backup-targets/${name}/repositories`);
  const repositories = useResource<BackupRepository[]>(hasRestic ? repositoriesUrl : "");
  const [filter, setFilter] = useState("");
  const limit = target.config.bandwidth_limit?.replace(/\/s$/, "");
  const facts: [string, string][] = [
    ["Location", target.location],
    ["Format", target.format === "restic" ? "Incremental (restic)" : "Complete archives"],
    ["Encrypted", target.encrypted ? "Yes" : "No"],
    ["Bandwidth limit", limit ? `${formatSize(limit)}/s for each transfer` : "None"],
  ];
  if (repositories.value) {
    facts.push(["Last verified", lastVerified(repositories.value)]);
  }
  const damagedCount = stored.value?.filter(({ verdict }) => verdict === "damaged").length ?? 0;
  const unreadCount = stored.value?.filter(({ verdict_failed }) => verdict_failed).length ?? 0;
  return (
    <Card
      title={name}
      actions={
        <>
          <Search label={`Search ${name}`} value={filter} onChange={setFilter} />
          <Action run={() => backUpDatabase(name)}>Back up the database</Action>
          {Boolean(stored.value?.length) && <VerifyButton name={name} />}
          <CleanupButton target={name} backups={stored.value ?? []} />
          <TargetButtons target={target} />
        </>
      }
    >
      <Facts rows={facts} />
      {repositories.error && <Notice>{repositories.error}</Notice>}
      {damagedCount > 0 && <Notice>The last verification found {plural(damagedCount, "damaged backup")}.</Notice>}
      {unreadCount > 0 && (
        <Notice tone="warn">The last verification could not read {plural(unreadCount, "backup")}.</Notice>
      )}
      <StoredBackups
        target={name}
        stored={stored}
        matches={({ key, kind, verdict }) =>
          (kind !== "configuration" || verdict === "damaged") && key.includes(filter)
        }
        empty={filter ? ["No backups match", ""] : ["No backups", "Select instances, and choose Protect or Back up."]}
      />
    </Card>
  );
}

function Targets(): JSX.Element {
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
    <Loaded from={useResource<BackupTarget[]>(apiUrl("/backup-targets", { recursion: 1 }), /^config-/)}>{cards}</Loaded>
  );
}

export function BackupsScreen({ tab }: { tab: string }): JSX.Element {
  return (
    <Page title="Backups" actions={<AddTargetButton />}>
      <Tabs base={["backups"]} names={["Targets", "Schedules"]} current={tab} />
      {tab === "schedules" ? <BackupSchedules /> : <Targets />}
    </Page>
  );
}
