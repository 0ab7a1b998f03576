/** The age of backups and replicas, which the leader reports among its metrics. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Card, Loaded, Table } from "../../components/basics";
import { apiUrl, messageOf, request } from "../../data/api";
import { formatDuration, plural } from "../../data/format";
import { instanceKey, instances } from "../../data/instances";
import type { Resource } from "../../data/resource";
import { link } from "../../data/route";
import { isClustered, members } from "../../data/session";
import { useRepeat, useStore } from "../../data/store";

const POLL_MS = 30_000;
const ROWS_PER_PAGE = 10;
const METRIC = /^covey_(?:(volume|database)_)?(replica|backup|copy|rehearsal)_age_seconds\{(.*)\} (\S+)$/gm;
const COPIES: Record<string, string> = {
  replica: "Replica",
  bucket: "Backup in a target",
  backup: "Backup on a member",
};

interface Age {
  kind: string;
  copy: string;
  labels: Record<string, string>;
  /** Infinity if such a copy is wanted, but there is none. */
  seconds: number;
  /** The time since a rehearsal last restored such a copy, if one has. */
  restoredSeconds?: number;
}

function parseLabels(text: string): Record<string, string> {
  return Object.fromEntries(
    [...text.matchAll(/(\w+)="((?:\\.|[^"\\])*)"/g)].map(([, name = "", value = ""]) => [
      name,
      value.replace(/\\(.)/g, "$1"),
    ]),
  );
}

/** Only the `copy` metrics say what exists. The others say what is wanted, and have a value also without a copy. */
function parseAges(text: string): Age[] {
  const ages = new Map<string, Age>();
  const restored = new Map<string, number>();
  for (const [, kind = "instance", metric, labelText = "", value] of text.matchAll(METRIC)) {
    const labels = parseLabels(labelText);
    const copy = labels.copy ?? (metric === "replica" ? "replica" : "bucket");
    const key = JSON.stringify([kind, copy, labels.project, labels.pool, labels.name, labels.member]);
    if (metric === "rehearsal") {
      restored.set(key, Number(value));
    }
    if (copy in COPIES && (metric === "copy" || !ages.has(key))) {
      ages.set(key, { kind, copy, labels, seconds: metric === "copy" ? Number(value) : Infinity });
    }
  }
  return [...ages].map(([key, age]) => ({ ...age, restoredSeconds: restored.get(key) }));
}

function useAges(): Resource<Age[]> {
  const leader = useStore(members).find(({ roles }) => roles.includes("database-leader"))?.server_name;
  const [ages, setAges] = useState<Resource<Age[]>>({ error: "" });
  const load = async (): Promise<void> => {
    try {
      const text = await (await request(apiUrl("/metrics", { target: leader }))).text();
      setAges({ value: parseAges(text).sort((a, b) => b.seconds - a.seconds || 0), error: "" });
    } catch (error) {
      setAges({ error: messageOf(error) });
    }
  };
  useRepeat(async () => (leader || !isClustered() ? load() : undefined), POLL_MS, leader);
  return ages;
}

function Subject({ age: { kind, copy, labels } }: { age: Age }): JSX.Element {
  const { project = "", pool = "", name = "" } = labels;
  if (kind === "database") {
    return <>The cluster's database</>;
  }
  return kind === "volume" ? (
    <a href={link("storage", pool)}>Volume {name}</a>
  ) : (
    <a href={link("instances", project, name, copy === "replica" ? "replicas" : "backups")}>{name}</a>
  );
}

function ageText({ copy, seconds }: Age): string {
  if (seconds < Infinity) {
    return formatDuration(seconds);
  }
  return copy === "replica" ? "None is usable" : "None";
}

function restoredText({ kind, copy, restoredSeconds }: Age): string {
  if (kind !== "instance" || copy !== "bucket") {
    return "";
  }
  return restoredSeconds === undefined ? "Never" : `${formatDuration(restoredSeconds)} ago`;
}

function Ages({ ages }: { ages: Age[] }): JSX.Element {
  const covered = new Set(
    ages
      .filter(({ kind, copy, seconds }) => kind === "instance" && copy !== "backup" && seconds < Infinity)
      .map(({ labels: { project = "", name = "" } }) => instanceKey({ project, name })),
  );
  const uncovered = [...(useStore(instances).value?.keys() ?? [])].filter((key) => !covered.has(key)).length;
  return (
    <>
      {uncovered > 0 && ages.length > 0 && (
        <span>Without a replica or a backup in a target: {plural(uncovered, "instance")}.</span>
      )}
      <Table
        rows={ages}
        pageSize={ROWS_PER_PAGE}
        empty={["No replicas or backups", "Select instances, and choose Protect."]}
        columns={[
          ["Object", (age) => <Subject age={age} />],
          ["Project", (age) => age.labels.project],
          ["Copy", (age) => COPIES[age.copy]],
          ["Age of the newest", ageText],
          ["Last restored", restoredText],
        ]}
      />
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
