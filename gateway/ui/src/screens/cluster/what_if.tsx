/** What would happen if some members died now. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Card, Empty, Loaded, Notice, Status, Table } from "../../components/basics";
import { apiUrl } from "../../data/api";
import { command, formatDuration, plural } from "../../data/format";
import { useResource } from "../../data/resource";
import { link } from "../../data/route";
import { members } from "../../data/session";
import { useStore } from "../../data/store";
import type { FailureForecast } from "../../data/types";

const REFRESH_MS = 10_000;

function Result({ forecast }: { forecast: FailureForecast }): JSX.Element {
  const voters = `${forecast.voters_left} of ${plural(forecast.voters, "voter")} left`;
  const down = forecast.instances.filter((instance) => !instance.fails_over).length;
  const loss = (seconds: number): string => (seconds > 0 ? `the last ${formatDuration(seconds)}` : "none");
  return (
    <>
      {forecast.quorum ? (
        <Notice tone="good">Quorum holds, with {voters}.</Notice>
      ) : (
        <Notice>Quorum is lost, with {voters}. The API stops, and no instance can fail over.</Notice>
      )}
      {forecast.database_lost && <Notice>No remaining member would have a current copy of the database.</Notice>}
      {forecast.ceph_outage && <Notice>Ceph would stop serving: {forecast.ceph_outage}.</Notice>}
      {down > 0 && <Notice tone="warn">{plural(down, "instance")} would stay down.</Notice>}
      <Table
        rows={forecast.instances}
        empty={["No instance is affected", "These members have no instances."]}
        columns={[
          ["Instance", ({ project, name }) => <a href={link("instances", project, name)}>{name}</a>],
          ["Project", (row) => row.project],
          ["Member", (row) => (row.target ? `${row.location} → ${row.target}` : row.location)],
          ["Outcome", (row) => <Status text={row.fails_over ? "Fails over" : "Stays down"} />],
          ["Lost in the failover", (row) => (row.fails_over ? loss(row.data_loss_seconds) : "–")],
          ["Reason", (row) => row.reason],
        ]}
      />
    </>
  );
}

export function WhatIf({ member }: { member?: string }): JSX.Element {
  const all = useStore(members);
  const [lost, setLost] = useState(member ? [member] : []);
  const url = lost.length > 0 ? apiUrl("/cluster/what-if", { members: lost.join() }) : "";
  const forecast = useResource<FailureForecast>(url, /^(instance|cluster)-/, REFRESH_MS);
  const choice = (label: string, names: string[]): JSX.Element => {
    const chosen = names.every((name) => lost.includes(name));
    const others = lost.filter((name) => !names.includes(name));
    return (
      <button key={label} aria-pressed={chosen} onClick={() => setLost(chosen ? others : [...others, ...names])}>
        {label}
      </button>
    );
  };
  const domains = [...new Set(all.map((member) => member.failure_domain))];
  return (
    <Card title="What if these members die now?">
      {domains.map((domain) => {
        const names = all.filter((member) => member.failure_domain === domain).map((member) => member.server_name);
        return (
          <div key={domain} class="toolbar">
            {choice(`Failure domain ${domain}`, names)}
            <span class="muted">or</span>
            {names.map((name) => choice(name, [name]))}
          </div>
        );
      })}
      {url ? (
        <Loaded from={forecast}>{(value) => <Result forecast={value} />}</Loaded>
      ) : (
        <Empty title="Select members or a failure domain">This is a forecast. Nothing is changed.</Empty>
      )}
      {url && <code class="command">{command`cluster what-if` + " " + lost.join(" ")}</code>}
    </Card>
  );
}
