/** Moving an instance to another member or pool. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Notice } from "../../components/basics";
import { Dialog, Field, openDialog } from "../../components/dialog";
import { CancelButton, Progress } from "../../components/progress";
import { useWritable } from "../../components/writable";
import { change } from "../../data/api";
import { isRunning, operations } from "../../data/events";
import { MACHINE, command } from "../../data/format";
import { instanceUrl, isMoveOf } from "../../data/instances";
import { useResource } from "../../data/resource";
import { isClustered, members } from "../../data/session";
import { useStore } from "../../data/store";
import type { Instance, InstanceState, RenameInstanceRequest } from "../../data/types";
import { takesDisks, usePools } from "../../data/volumes";

const METHODS: [string, string][] = [
  ["live", "Live: it keeps running"],
  ["cold", "With a restart"],
];

/** An empty member or pool stays as it is. Unless the move is live, a running instance is restarted. */
export function moveInstance(
  instance: Instance,
  to: { target?: string; pool?: string; live: boolean },
): Promise<unknown> {
  const { target, pool, live } = to;
  const url = instanceUrl(instance, "", { target });
  return change<RenameInstanceRequest>("POST", url, { name: instance.name, migration: true, live, pool });
}

/** Shows nothing unless the instance is moving. */
export function MoveProgress({ instance }: { instance: Instance }): JSX.Element | null {
  const move = useStore(operations).find((one) => isRunning(one) && isMoveOf(one, instance));
  return move ? (
    <Notice tone="good">
      <span>{move.description}</span>
      <Progress operation={move} />
      <CancelButton operation={move} label="Cancel the move" />
    </Notice>
  ) : null;
}

interface Props {
  instance: Instance;
  /** The member that the dialog proposes. */
  target?: string;
}

function MoveDialog({ instance, target: proposed }: Props): JSX.Element {
  const { name, project, location, status } = instance;
  const [others] = useState(() =>
    members.value
      .filter((one) => one.status === "Online" && one.server_name !== location)
      .map((one) => one.server_name),
  );
  const [target, setTarget] = useState(others.find((one) => one === proposed) ?? others[0] ?? "");
  const [pool, setPool] = useState("");
  const [method, setMethod] = useState("live");
  const pools = usePools().filter(takesDisks);
  const runs = status !== "Stopped";
  const isRunningMachine = runs && instance.type === MACHINE;
  const state = useResource<InstanceState>(isRunningMachine ? instanceUrl(instance, "/state") : "");
  const obstacle = state.value?.live_migration_obstacle;
  const live = isRunningMachine && !obstacle && method === "live";
  const move = async (): Promise<void> => {
    if (!target && !pool) {
      throw new Error(`Choose another ${isClustered() ? "member or " : ""}pool.`);
    }
    await moveInstance(instance, { target, pool, live });
  };
  const flags = [!live && "--stateless", target && `--target ${target}`, pool && `--storage ${pool}`];
  return (
    <Dialog
      title={`Move ${name}`}
      button="Move"
      command={[command`move ${name} --project ${project}`, ...flags.filter(Boolean)].join(" ")}
      submit={move}
    >
      {isClustered() && (
        <Field label="Member" choices={[...others, ["", "Unchanged"]]} value={target} onChange={setTarget} />
      )}
      <Field
        label="Pool"
        choices={[["", "Unchanged"], ...pools.map((one) => one.name)]}
        value={pool}
        onChange={setPool}
      />
      {isRunningMachine && !obstacle && <Field label="Method" choices={METHODS} value={method} onChange={setMethod} />}
      {obstacle && <Notice tone="warn">It cannot move live, because {obstacle}.</Notice>}
      {runs && !live && <p>The instance is stopped for the last part of the move, and started again.</p>}
      <MoveProgress instance={instance} />
    </Dialog>
  );
}

export function MoveButton(props: Props): JSX.Element | null {
  return useWritable() ? (
    <button type="button" onClick={() => openDialog(<MoveDialog {...props} />)}>
      Move
    </button>
  ) : null;
}
