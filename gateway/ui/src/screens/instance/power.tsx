/** Starting, stopping and deleting one instance or many. */
import type { JSX } from "preact";

import { Notice } from "../../components/basics";
import { AskButton } from "../../components/dialog";
import { Action } from "../../components/feedback";
import { change, get } from "../../data/api";
import { runBatch } from "../../data/batch";
import { MACHINE, plural } from "../../data/format";
import { type InstanceName, instanceUrl, isActive } from "../../data/instances";
import { isTrue } from "../../data/keys";
import type { Instance, UpdateInstanceStateRequest } from "../../data/types";

const STOP_TIMEOUT_S = 60;
const STATEFUL_STOP: [string, string] = ["stateful", "Save the memory, to continue at the next start"];

export function setState(
  instance: InstanceName,
  action: string,
  { force = false, stateful = false } = {},
): Promise<unknown> {
  return change<UpdateInstanceStateRequest>("PUT", instanceUrl(instance, "/state"), {
    action,
    force,
    stateful,
    timeout: STOP_TIMEOUT_S,
  });
}

/** A start without `stateful` would discard a machine's saved state, which the list may not show yet. */
export async function start(instance: InstanceName & { type?: string }): Promise<unknown> {
  const stateful = instance.type !== "container" && (await get<Instance>(instanceUrl(instance))).stateful;
  return setState(instance, "start", { stateful });
}

export function SavedMemory({ instance }: { instance: Instance }): JSX.Element | null {
  return instance.stateful && instance.status === "Stopped" ? (
    <Notice tone="good">
      <span>Its memory is saved, so Start continues where it stopped.</span>
      <AskButton
        label="Boot instead"
        title={`Boot ${instance.name}?`}
        text="Its saved memory is discarded, as in a power failure."
        danger
        submit={() => setState(instance, "start")}
      />
    </Notice>
  ) : null;
}

export function describeTargets(list: Instance[]): string {
  return (list.length === 1 && list[0]?.name) || plural(list.length, "instance");
}

export function forAll(targets: Instance[], work: (instance: Instance) => Promise<unknown>): Promise<void> {
  return runBatch(targets, ({ name }) => name, work);
}

async function stopAndDelete(listed: Instance): Promise<void> {
  // The server checks the protection only at the deletion, and a refusal must leave the instance running.
  const instance = await get<Instance>(instanceUrl(listed));
  if (isTrue(instance.expanded_config["security.protection.delete"])) {
    throw new Error("It is protected by security.protection.delete");
  }
  if (isActive(instance) || instance.status === "Frozen") {
    await setState(instance, "stop", { force: true });
    if (instance.ephemeral) {
      return;
    }
  }
  await change("DELETE", instanceUrl(instance));
}

/** An application that has exited, and that boot.autorestart will start again. */
export function isBetweenRuns({ status, expanded_config: config }: Instance): boolean {
  return (
    status === "Stopped" &&
    config["volatile.last_state.power"] === "RUNNING" &&
    ["volatile.container.oci", "boot.autorestart"].every((key) => isTrue(config[key]))
  );
}

interface Props {
  targets: Instance[];
  /** They have failed, and a stop records that they are to stay stopped. */
  shouldRun?: boolean;
  deleted?: () => void;
}

export function PowerActions({ targets, shouldRun, deleted }: Props): JSX.Element {
  const startable = targets.filter(({ status }) => status === "Stopped" || status === "Frozen");
  const running = targets.filter((instance) => isActive(instance) || isBetweenRuns(instance));
  const stoppable = shouldRun ? targets : [...running, ...targets.filter(({ status }) => status === "Frozen")];
  return (
    <>
      <Action
        disabled={startable.length === 0}
        run={() => forAll(startable, (one) => (one.status === "Frozen" ? setState(one, "unfreeze") : start(one)))}
      >
        {startable.length > 0 && startable.every(({ status }) => status === "Frozen") ? "Resume" : "Start"}
      </Action>
      <AskButton
        label="Restart"
        title={`Restart ${describeTargets(running)}?`}
        disabled={running.length === 0}
        submit={() => forAll(running, (one) => setState(one, "restart"))}
      />
      <AskButton
        label="Stop"
        title={`Stop ${describeTargets(stoppable)}?`}
        disabled={stoppable.length === 0}
        fields={{
          how: {
            label: "Method",
            choices: [
              ["", "Shut down cleanly"],
              ["force", "Kill immediately"],
              ...(stoppable.every(({ type }) => type === MACHINE) ? [STATEFUL_STOP] : []),
            ],
          },
        }}
        submit={({ how }) =>
          forAll(stoppable, (one) => setState(one, "stop", { force: how === "force", stateful: how === "stateful" }))
        }
      />
      <AskButton
        label="Delete"
        title={`Delete ${describeTargets(targets)}?`}
        disabled={targets.length === 0}
        danger
        text="Running instances are stopped. Their files, snapshots and exposed ports are deleted permanently."
        submit={() => forAll(targets, stopAndDelete).then(deleted)}
      />
    </>
  );
}
