/** The rolling reboot: the server's plan before, and its progress afterwards. */
import type { JSX } from "preact";

import { Notice } from "../../components/basics";
import { Dialog, DialogButton } from "../../components/dialog";
import { notify } from "../../components/feedback";
import { CancelButton, Progress } from "../../components/progress";
import { apiUrl, failureOf, post } from "../../data/api";
import { isRunning, operations } from "../../data/events";
import { command } from "../../data/format";
import { useResource } from "../../data/resource";
import { isAdministrator, isClustered, members, server } from "../../data/session";
import { useStatus } from "../../data/status";
import { useStore } from "../../data/store";
import type { HostReboot, Operation, RebootClusterRequest, RebootPlan } from "../../data/types";
import { PlanTable } from "./maintenance";

const DESCRIPTION = "Rebooting cluster hosts";

function HostPlan({ host, number }: { host: HostReboot; number: number }): JSX.Element {
  return (
    <section class="stack" aria-label={host.name}>
      <strong>
        {number}. {host.name}: {host.evacuated ? "reboot; it stays evacuated" : "evacuate, reboot, return to service"}
        {host.newer_kernel && `; newer kernel ${host.newer_kernel}`}
      </strong>
      {host.instances.length > 0 && <PlanTable outcomes={host.instances} />}
    </section>
  );
}

function RebootDialog({ member }: { member?: string }): JSX.Element {
  const { value, error } = useResource<RebootPlan>(apiUrl("/cluster/reboot", { members: member }));
  const own = server.value?.environment?.server_name;
  // The operation outlasts this dialog, and perhaps the member that serves the page.
  const submit = async (): Promise<void> => {
    const request = { confirm: "reboot-hosts", members: member ? [member] : [] };
    await post<Operation, RebootClusterRequest>(apiUrl("/cluster/reboot"), request);
    notify("The reboot has begun. It continues if you close this page.");
  };
  return (
    <Dialog
      title={member ? `Reboot ${member}?` : "Reboot all hosts, one after another?"}
      button="Reboot"
      danger
      wide={Boolean(value?.hosts.some(({ instances }) => instances.length > 0))}
      incomplete={!value || Boolean(error)}
      command={member ? command`cluster reboot ${member}` : command`cluster reboot`}
      submit={submit}
    >
      {error && <Notice>{error}</Notice>}
      {!error && !value && <p class="loading">Reading the plan…</p>}
      {value?.hosts.map((host, index) => (
        <HostPlan key={host.name} host={host} number={index + 1} />
      ))}
      {value?.hosts.some(({ name }) => name === own) && (
        <p>{own} serves this page, which reconnects when that host is back.</p>
      )}
    </Dialog>
  );
}

/** Without a member, all hosts are rebooted. */
export function RebootButton({ member }: { member?: string }): JSX.Element | null {
  return useStore(members).length > 1 && isAdministrator() ? (
    <DialogButton label={member ? "Reboot host" : "Reboot hosts"}>
      <RebootDialog member={member} />
    </DialogButton>
  ) : null;
}

/** The last rolling reboot while it runs or after its failure, and otherwise the kernels that wait for one. */
export function RebootNotice(): JSX.Element | null {
  const waiting = (useStatus()?.members ?? []).filter((one) => one.newer_kernel).map(({ name }) => name);
  const [last] = useStore(operations)
    .filter(({ description }) => description === DESCRIPTION)
    .sort((a, b) => Date.parse(b.created_at) - Date.parse(a.created_at));
  if (last && isRunning(last)) {
    return (
      <Notice tone="info">
        <span>The hosts are being rebooted.</span>
        <Progress operation={last} />
        {isAdministrator() && <CancelButton operation={last} label="Stop after this host" />}
      </Notice>
    );
  }
  if (last?.status === "Failure") {
    return <Notice tone="warn">The last rolling reboot has failed: {failureOf(last)}</Notice>;
  }
  return waiting.length > 0 ? (
    <Notice tone="info">
      <span>A newer kernel waits for a reboot on {waiting.join(", ")}.</span>
      {isClustered() && <RebootButton member={waiting.length === 1 ? waiting[0] : undefined} />}
    </Notice>
  ) : null;
}
