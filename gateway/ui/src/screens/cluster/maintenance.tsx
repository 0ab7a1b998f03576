/** Evacuating and restoring a member: the server's plan before, and the result afterwards. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Loaded, Notice, Table } from "../../components/basics";
import { Dialog, Field, openDialog } from "../../components/dialog";
import { notify } from "../../components/feedback";
import { useWritable } from "../../components/writable";
import { apiUrl, change, segments } from "../../data/api";
import { command, plural } from "../../data/format";
import { useResource } from "../../data/resource";
import { isDown } from "../../data/session";
import type {
  InstanceOutcome as Outcome,
  Member,
  MemberStatePlan,
  Operation,
  UpdateMemberStateRequest,
} from "../../data/types";

const LABELS = { evacuate: "Evacuate", restore: "Return to service" };
type Maintenance = keyof typeof LABELS;

const MODES: Record<string, [string, string][]> = {
  evacuate: [
    ["", "As each one's cluster.evacuate says"],
    ["live-migrate", "Move all, and virtual machines live"],
    ["migrate", "Move all, with a restart"],
    ["stop", "Stop all"],
    ["stateful-stop", "Stop all, and save the memory of virtual machines"],
  ],
  restore: [
    ["", "Bring them back"],
    ["skip", "Leave them where they are"],
  ],
};

function isLeftStopped({ was_running: wasRunning, running }: Outcome): boolean {
  return wasRunning && !running;
}

function fateOf({ running, from, to }: Outcome): string {
  if (!running) {
    return "is stopped";
  }
  return from === to ? "stays" : "was restarted";
}

/** Reports the result of an evacuation, a restore or a rebalance. What it left undone stays on the screen. */
export function reportOutcomes(operation: Operation): void {
  const outcomes = (operation.metadata as Partial<MemberStatePlan> | null)?.instances;
  if (!outcomes) {
    return;
  }
  const undone = outcomes
    .filter((one) => one.why && (one.was_running || one.running))
    .map((one) => `${one.name} ${fateOf(one)} on ${one.to}: ${one.why}.`);
  const moved = plural(outcomes.filter(({ from, to }) => from !== to).length, "instance");
  notify([`Moved ${moved}.`, ...undone].join(" "), undone.length > 0 ? "bad" : "good");
}

export function PlanTable({ outcomes }: { outcomes: Outcome[] }): JSX.Element {
  const stopped = outcomes.filter(isLeftStopped).length;
  const state = (one: Outcome): JSX.Element | string => {
    if (one.running) {
      return one.frozen ? "Frozen" : "Running";
    }
    return isLeftStopped(one) ? <span class="status bad">Left stopped</span> : "Stopped";
  };
  return (
    <>
      {stopped > 0 && <Notice tone="warn">{plural(stopped, "running instance")} would be left stopped.</Notice>}
      <Table
        rows={outcomes}
        empty={["No instance is affected", "Only the member's state changes."]}
        columns={[
          ["Instance", (one) => one.name],
          ["Project", (one) => one.project],
          [
            "Member",
            ({ from, to, live }) => (from === to ? `Stays on ${from}` : `${from} → ${to}${live ? ", live" : ""}`),
          ],
          ["Afterwards", state],
          ["Reason", (one) => one.why],
        ]}
      />
    </>
  );
}

function MaintenanceDialog({ name, action }: { name: string; action: Maintenance }): JSX.Element {
  const path = segments`/cluster/members/${name}/state`;
  const [mode, setMode] = useState("");
  const plan = useResource<MemberStatePlan>(apiUrl(`${path}/plan`, { action, mode }));
  // The dialog's button accepts the stops that the plan shows.
  const stops = action === "evacuate" && (plan.value?.instances.some(isLeftStopped) ?? false);
  const request = { action, mode, allow_stop: stops };
  return (
    <Dialog
      title={action === "restore" ? `Return ${name} to service?` : `Evacuate ${name}?`}
      button={LABELS[action]}
      wide
      command={command`cluster ${action} ${name}` + (mode && ` --action ${mode}`)}
      submit={() => change<UpdateMemberStateRequest>("POST", apiUrl(path), request).then(reportOutcomes)}
    >
      <p>Unless it moves live, a running instance is stopped for its move and started again.</p>
      <Field label="Instances" choices={MODES[action]} value={mode} onChange={setMode} />
      <Loaded from={plan}>{({ instances }) => <PlanTable outcomes={instances} />}</Loaded>
    </Dialog>
  );
}

export function MaintenanceButton({ member }: { member: Member }): JSX.Element | null {
  const action = member.status === "Evacuated" ? "restore" : "evacuate";
  return !useWritable() ? null : (
    <button
      type="button"
      disabled={isDown(member) || (member.status !== "Evacuated" && member.status !== "Online")}
      onClick={() => openDialog(<MaintenanceDialog name={member.server_name} action={action} />)}
    >
      {LABELS[action]}
    </button>
  );
}
