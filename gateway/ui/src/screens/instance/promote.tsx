/** Starts an instance from its replica. The server's dry run is the plan. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { HostIsOff } from "../../components/advice";
import { Notice } from "../../components/basics";
import { Dialog, DialogButton, Field } from "../../components/dialog";
import { notify } from "../../components/feedback";
import { change } from "../../data/api";
import { command, formatDuration, formatUtc, plural } from "../../data/format";
import { type InstanceName, instanceUrl, markStale } from "../../data/instances";
import { usePreview } from "../../data/preview";
import { isAdministrator } from "../../data/session";
import type { PromoteInstanceReplicaRequest as Request, ReplicaPromotionPlan as Plan } from "../../data/types";

const REPLICAS: [string, string][] = [
  ["", "Only a complete replica"],
  ["as-is", "Also one that is damaged or lacks volumes"],
];

interface Props {
  instance: InstanceName;
  /** Those of the advised command. */
  flags?: string[];
}

function Loss({ plan }: { plan: Plan }): JSX.Element {
  const { lossless, data_loss_seconds: seconds, former_location: former } = plan;
  if (lossless) {
    return <Notice tone="good">The replica has the last changes, so none of the replicated data would be lost.</Notice>;
  }
  const until = plan.former_location_online ? "" : `, until ${former} was last heard`;
  const amount = seconds > 0 ? `: about ${formatDuration(seconds)}${until}` : "";
  return <Notice tone="warn">All changes since then would be lost{amount}.</Notice>;
}

function Consequences({ name, plan }: { name: string; plan: Plan }): JSX.Element {
  const { replica, former_location: former, notes = [] } = plan;
  const parts = ["the root disk", ...(replica?.volumes ?? []).map((volume) => `volume ${volume}`)];
  return (
    <>
      <p>
        {name} would {plan.starts ? "start" : "stay stopped and continue"} on <strong>{replica?.location}</strong>, from
        the replica of <strong>{formatUtc(replica?.taken_at, true)}</strong>.
      </p>
      <Loss plan={plan} />
      {notes.map((note) => (
        <Notice key={note} tone="warn">
          {note}.
        </Notice>
      ))}
      {Boolean(replica?.missing_snapshots) && (
        <p>The replica lacks {plural(replica?.missing_snapshots ?? 0, "snapshot")}.</p>
      )}
      <p>
        The replica has {parts.join(", ")}. Any other local volume stays on {former}, which also keeps its data and
        local backups as a separate, stopped instance.
      </p>
    </>
  );
}

function PromoteDialog({ instance, flags = [] }: Props): JSX.Element {
  const { name, project } = instance;
  const url = instanceUrl(instance, "/replicas/promote");
  const [accepted, setAccepted] = useState(flags.includes("as-is") ? "as-is" : "");
  const request = accepted ? { as_is: true } : {};
  const preview = usePreview<Plan, Request>(url, { ...request, host_is_off: true });
  // The confirmation is needed if the server refuses the same request without it.
  const isAdvised = flags.includes("host-is-off");
  const unconfirmed = usePreview<Plan, Request>(isAdvised ? "" : url, request);
  const needsOff = isAdvised || Boolean(unconfirmed.error);
  const plan = needsOff || unconfirmed.value ? preview.value : undefined;
  const submit = async (): Promise<void> => {
    await change<Request>("POST", url, { ...request, location: plan?.replica?.location, host_is_off: needsOff });
    markStale(instance);
    notify(`The replica of ${name} was promoted.`);
  };
  const words = [command`replica promote ${name} --project ${project}`, accepted && "--as-is"];
  return (
    <Dialog
      title={`Promote the replica of ${name}?`}
      button="Promote"
      danger
      incomplete={!plan}
      command={[...words, plan && needsOff && "--host-is-off"].filter(Boolean).join(" ")}
      submit={submit}
    >
      {(accepted || preview.error) && <Field label="Use" choices={REPLICAS} value={accepted} onChange={setAccepted} />}
      {preview.error && <Notice>{preview.error}</Notice>}
      {!preview.error && !plan && <p class="loading">Checking the replicas…</p>}
      {plan && <Consequences name={name} plan={plan} />}
      {plan && needsOff && <HostIsOff member={plan.former_location} />}
    </Dialog>
  );
}

export function PromoteButton(props: Props): JSX.Element | null {
  return isAdministrator() ? (
    <DialogButton label="Promote replica">
      <PromoteDialog {...props} />
    </DialogButton>
  ) : null;
}
