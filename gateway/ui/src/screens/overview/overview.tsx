/** The first page: what needs attention, and what the cluster has. */
import type { JSX } from "preact";

import { Card, Loaded, Notice, Page, Status, Table } from "../../components/basics";
import { AmountMeter } from "../../components/charts";
import { UsageHistory } from "../../components/history";
import { apiUrl, segments } from "../../data/api";
import { type Amount, type Capacity, useCapacities } from "../../data/capacity";
import { formatSource, plural } from "../../data/format";
import { instances, isActive } from "../../data/instances";
import { type Resource, useResource } from "../../data/resource";
import { link, linkToObject } from "../../data/route";
import { isClustered, isDown, isOffline, members, outage } from "../../data/session";
import { useStore } from "../../data/store";
import type { Member, Problem, StoragePool } from "../../data/types";
import { isSharedDriver } from "../../data/volumes";
import { Remedies } from "../remedies";
import { Fix, bySeverity } from "../warnings";
import { MemberLosses } from "./losses";
import { Protection } from "./protection";

const PROBLEMS_POLL_MS = 10_000;

function offlineProblem({ server_name: name }: Member): Problem {
  return {
    check: "member",
    severity: "high",
    location: name,
    entity_url: apiUrl(segments`/cluster/members/${name}`),
    description: `${name} is offline.`,
    fix: "Check its host, daemon and network.",
  };
}

/** The checks wait many seconds for a member that is dead, so the member list supplements their last result. */
function useProblems(): Resource<Problem[]> {
  const { value, error } = useResource<Problem[]>(apiUrl("/cluster/problems"), /^warning-/, PROBLEMS_POLL_MS);
  const reason = useStore(outage);
  // After a failure, an earlier result would claim a health that nobody has checked.
  const checked = error || (reason && value?.length === 0) ? undefined : value;
  const offline = useStore(members)
    .filter(isDown)
    .map(offlineProblem)
    .filter((own) => !checked?.some(({ check, location }) => check === own.check && location === own.location));
  return { value: offline.length > 0 ? [...offline, ...(checked ?? [])] : checked, error };
}

function Subject({ problem: { entity_url: url, location } }: { problem: Problem }): JSX.Element {
  const href = linkToObject(url) ?? (location && isClustered() ? link("cluster", "members", location) : undefined);
  const text = formatSource(url) || location;
  return href ? <a href={href}>{text}</a> : <>{text}</>;
}

function Health(): JSX.Element {
  const problems = useProblems();
  const list = (found: Problem[]): JSX.Element => (
    <Table
      rows={bySeverity(found)}
      empty={["", ""]}
      columns={[
        ["Severity", (problem) => <Status text={problem.severity} />],
        ["Object", (problem) => <Subject problem={problem} />],
        isClustered() && ["Member", (problem) => problem.location],
        [
          "Condition and remedy",
          (problem) => (
            <div class="conditions">
              {problem.description}
              <small>
                <Fix text={problem.fix} />
              </small>
            </div>
          ),
        ],
      ]}
      actions={(problem) => <Remedies condition={problem} />}
    />
  );
  return (
    <Card title="Health">
      <Loaded from={problems}>
        {(found) => (found.length > 0 ? list(found) : <Notice tone="good">No problems found.</Notice>)}
      </Loaded>
    </Card>
  );
}

function Figure(props: { title: string; href: string; value: string; children?: JSX.Element | string }): JSX.Element {
  return (
    <section class="card figure" aria-label={props.title}>
      <a href={props.href}>{props.title}</a>
      <strong>{props.value}</strong>
      <small>{props.children}</small>
    </section>
  );
}

function InstanceCount(): JSX.Element {
  const all = useStore(instances).value;
  const reachable = [...(all?.values() ?? [])].filter(({ location }) => !isOffline(location));
  const running = reachable.filter(isActive).length;
  const unknown = (all?.size ?? 0) - reachable.length;
  return (
    <Figure title="Instances" href={link("instances")} value={all ? `${running} of ${all.size}` : "–"}>
      {unknown > 0 ? `running; ${unknown} on ${unknown === 1 ? "an offline member" : "offline members"}` : "running"}
    </Figure>
  );
}

function sum(amounts: Amount[]): Amount {
  return amounts.reduce((a, b) => ({ used: a.used + b.used, total: a.total + b.total }), { used: 0, total: 0 });
}

function share({ used, total }: Amount): string {
  return total > 0 ? `${Math.round((100 * used) / total)} %` : "–";
}

function ClusterFigures({ measured }: { measured: Capacity[] }): JSX.Element {
  const all = useStore(members);
  const pools = useResource<StoragePool[]>(apiUrl("/storage-pools", { recursion: 1 }), /^storage-pool-/).value ?? [];
  const memory = sum(measured.flatMap(({ resources }) => resources?.memory ?? []));
  const cores = measured.reduce((total, { resources }) => total + (resources?.cpu?.total ?? 0), 0);
  const load = measured.reduce((total, { sysinfo }) => total + (sysinfo?.load_averages[0] ?? 0), 0);
  const evacuated = all.filter(({ status }) => status === "Evacuated").length;
  // Every member reports the whole of a shared pool.
  const space = ({ name, driver }: StoragePool): Amount =>
    sum(
      measured
        .flatMap(({ storage_pools: spaces }) => spaces[name]?.space ?? [])
        .slice(0, isSharedDriver(driver) ? 1 : undefined),
    );
  return (
    <>
      <Figure
        title="Online members"
        href={link("cluster")}
        value={`${all.filter((member) => !isDown(member)).length} of ${all.length}`}
      >
        {evacuated > 0 ? `${evacuated} evacuated` : ""}
      </Figure>
      <Figure title="Load" href={link("cluster")} value={measured.length > 0 ? load.toFixed(2) : "–"}>
        {`on ${plural(cores, "CPU thread")}`}
      </Figure>
      <Figure title="Memory in use" href={link("cluster")} value={share(memory)}>
        <AmountMeter amount={memory} />
      </Figure>
      {pools.map((pool) => (
        <Figure key={pool.name} title={`Pool ${pool.name}`} href={link("storage")} value={share(space(pool))}>
          <AmountMeter amount={space(pool)} />
        </Figure>
      ))}
    </>
  );
}

export function OverviewScreen(): JSX.Element {
  const names = useStore(members).map((member) => member.server_name);
  const capacities = useCapacities(names);
  return (
    <Page title="Overview">
      <div class="grid figures">
        <InstanceCount />
        {isClustered() && <ClusterFigures measured={names.flatMap((name) => capacities[name] ?? [])} />}
      </div>
      <Health />
      {isClustered() ? (
        <MemberLosses capacities={capacities} />
      ) : (
        <UsageHistory member url={(range) => apiUrl("/history", { range })} />
      )}
      <Protection />
    </Page>
  );
}
