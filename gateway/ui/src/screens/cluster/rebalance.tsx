/** A preview of rebalancing, and the button that carries it out. */
import type { JSX } from "preact";

import { Card, Loaded, Notice, Table } from "../../components/basics";
import { Meter } from "../../components/charts";
import { AskButton } from "../../components/dialog";
import { apiUrl, change } from "../../data/api";
import { command, formatPercent, plural } from "../../data/format";
import { useResource } from "../../data/resource";
import type { RebalanceClusterRequest, RebalancePlan as Plan } from "../../data/types";
import { reportOutcomes } from "./maintenance";

const REASONS: Record<string, string> = {
  rules: "It breaks a placement rule",
  count: "Balances the number of instances",
  memory: "Balances memory use",
  cpu: "Balances CPU load",
};

function beforeAndAfter(before: number, after: number): JSX.Element {
  return <Meter used={after} total={100} label={`${formatPercent(before)} → ${formatPercent(after)}`} />;
}

function PlanCards({ plan }: { plan: Plan }): JSX.Element {
  return (
    <>
      <Card
        title="Planned moves"
        actions={
          <AskButton
            label="Rebalance"
            title={`Move ${plural(plan.moves.length, "instance")}?`}
            primary
            disabled={plan.moves.length === 0}
            command={() => command`cluster rebalance`}
            text="Running instances that cannot move live are restarted. The plan is computed again first."
            submit={() =>
              change<RebalanceClusterRequest>("POST", apiUrl("/cluster/rebalance"), {}).then(reportOutcomes)
            }
          />
        }
      >
        {plan.more && <Notice tone="warn">The plan has reached its maximum length. Further moves will follow.</Notice>}
        <Table
          rows={plan.moves}
          empty={["Nothing to move", "The cluster is balanced, or no movable instance would improve it."]}
          columns={[
            ["Instance", (move) => move.instance],
            ["Project", (move) => move.project],
            ["Move", (move) => `${move.from} → ${move.to}`],
            ["Reason", ({ why }) => <span class={why === "rules" ? "status bad" : ""}>{REASONS[why] ?? why}</span>],
          ]}
        />
      </Card>
      <Card title="Members before and after">
        <Table
          rows={plan.members}
          empty={["No member accepts instances", "Check scheduler.instance on the members."]}
          columns={[
            ["Member", (row) => row.member],
            ["Instances", (row) => `${row.instances} → ${row.instances_after}`],
            ["Memory", (row) => beforeAndAfter(row.memory, row.memory_after)],
            ["CPU", (row) => beforeAndAfter(row.cpu, row.cpu_after)],
          ]}
        />
      </Card>
    </>
  );
}

export function Rebalance(): JSX.Element {
  const plan = useResource<Plan>(apiUrl("/cluster/rebalance"), /^(instance-(created|deleted|updated)|cluster-)/);
  return <Loaded from={plan}>{(value) => <PlanCards plan={value} />}</Loaded>;
}
