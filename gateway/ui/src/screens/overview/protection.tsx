/** The age of backups and replicas, which the leader reports among its metrics. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";

import { Card, Loaded, Table } from "../../components/basics";
import { apiUrl, messageOf, request } from "../../data/api";
import { formatDuration, plural } from "../../data/format";
import { instanceKey, instances } from "../../data/instances";
import type { Resource } from "../../data/resource";
import { link } from "../../data/route";
import { isClustered, members } from "../../data/session";
import { repeat, useStore } from "../../data/store";

const POLL_MS = 30_000;
const ROWS_FIRST = 10;
const METRIC = /^covey_(replica|backup|volume_backup|database_backup)_age_seconds\{(.*)\} (\S+)$/gm;

interface Age {
  kind: string;
  labels: Record<string, string>;
  seconds: number;
}

function parseAges(text: string): Age[] {
  return [...text.matchAll(METRIC)].map(([, kind = "", labels = "", seconds]) => ({
    kind,
    seconds: Number(seconds),
    labels: Object.fromEntries(
      [...labels.matchAll(/(\w+)="((?:\\.|[^"\\])*)"/g)].map(([, name = "", value = ""]) => [
        name,
        value.replace(/\\(.)/g, "$1"),
      ]),
    ),
  }));
}

function useAges(): Resource<Age[]> {
  const leader = useStore(members).find(({ roles }) => roles.includes("database-leader"))?.server_name;
  const [ages, setAges] = useState<Resource<Age[]>>({ error: "" });
  const load = async (): Promise<void> => {
    try {
      const text = await (await request(apiUrl("/metrics", { target: leader }))).text();
      setAges({ value: parseAges(text).sort((a, b) => b.seconds - a.seconds), error: "" });
    } catch (error) {
      setAges({ error: messageOf(error) });
    }
  };
  useEffect(() => (leader || !isClustered() ? repeat(load, POLL_MS) : undefined), [leader]);
  return ages;
}

function Subject({ age: { kind, labels } }: { age: Age }): JSX.Element {
  const { project = "", pool = "", name = "" } = labels;
  if (kind === "database_backup") {
    return <>The cluster's database</>;
  }
  return kind === "volume_backup" ? (
    <a href={link("storage", pool)}>Volume {name}</a>
  ) : (
    <a href={link("instances", project, name, "snapshots")}>{name}</a>
  );
}

function Ages({ ages }: { ages: Age[] }): JSX.Element {
  const [limit, setLimit] = useState(ROWS_FIRST);
  const covered = new Set(
    ages
      .filter(({ kind }) => kind === "replica" || kind === "backup")
      .map(({ labels: { project = "", name = "" } }) => instanceKey({ project, name })),
  );
  const uncovered = [...(useStore(instances).value?.keys() ?? [])].filter((key) => !covered.has(key)).length;
  return (
    <>
      {uncovered > 0 && ages.length > 0 && (
        <span>Without a replica or a backup in a bucket: {plural(uncovered, "instance")}.</span>
      )}
      <Table
        rows={ages.slice(0, limit)}
        empty={["No replicas, and no backups in a bucket", "Schedule them on an instance's Snapshots tab."]}
        columns={[
          ["Object", (age) => <Subject age={age} />],
          ["Project", (age) => age.labels.project],
          ["Copy", (age) => (age.kind === "replica" ? "Replica" : "Backup")],
          ["Age of the newest", (age) => formatDuration(age.seconds)],
        ]}
      />
      {ages.length > limit && <button onClick={() => setLimit(10 * limit)}>Show more ({ages.length - limit})</button>}
    </>
  );
}

export function Protection(): JSX.Element {
  return (
    <Card title="Backups and replicas" actions={<small>Oldest first</small>}>
      <Loaded from={useAges()}>{(ages) => <Ages ages={ages} />}</Loaded>
    </Card>
  );
}
