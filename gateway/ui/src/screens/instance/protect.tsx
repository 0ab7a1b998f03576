/** Sets up failover and backups, and shows what a loss would cost. The server has the rules and the sentences. */
import type { JSX } from "preact";
import { useRef, useState } from "preact/hooks";

import { Card, Loaded, Notice, Tags } from "../../components/basics";
import { Dialog, DialogButton, Field, openDialog } from "../../components/dialog";
import { Progress } from "../../components/progress";
import { TargetInput } from "../../components/schedules";
import { useWritable } from "../../components/writable";
import { apiUrl, change } from "../../data/api";
import { isRunning, operations } from "../../data/events";
import { plural, shellWord } from "../../data/format";
import { instanceUrl } from "../../data/instances";
import { usePreview } from "../../data/preview";
import { type Resource, useResource } from "../../data/resource";
import { operates } from "../../data/roles";
import { describeSchedule } from "../../data/schedules";
import { isAdministrator, isClustered } from "../../data/session";
import { useStore } from "../../data/store";
import type {
  Input,
  Instance,
  InstanceProtection as Report,
  LossCost,
  ProtectInstancesRequest,
  ProtectionPlan as Plan,
  ServerInfo,
  UnprotectInstancesRequest,
} from "../../data/types";

/** Each report reads the backup target. */
const REPORT_POLL_MS = 60_000;
const NONE = "(none)"; // no backup target can have this name
const TONES: Record<string, "good" | "warn" | "bad"> = { automatic: "good", manual: "warn" };

type Options = Input<ProtectInstancesRequest>;

function useReport(instance: Instance): Resource<Report> {
  return useResource<Report>(instanceUrl(instance, "/protection"), /^instance-updated/, REPORT_POLL_MS);
}

function Warnings({ texts }: { texts: string[] }): JSX.Element {
  return (
    <>
      {texts.map((text) => (
        <Notice key={text} tone="warn">
          {text}
        </Notice>
      ))}
    </>
  );
}

function Cost({ title, cost, tones }: { title: string; cost: LossCost; tones: typeof TONES }): JSX.Element {
  return (
    <div class={`notice ${tones[cost.outcome] ?? "bad"}`}>
      <span>
        <strong>{title}</strong> {cost.summary}
      </span>
    </div>
  );
}

function Costs({ from }: { from: Resource<Report> }): JSX.Element {
  return (
    <Loaded from={from}>
      {({ host_loss, total_loss, volumes, warnings }) => (
        <div class="stack">
          {host_loss && <Cost title="If its host is lost:" cost={host_loss} tones={TONES} />}
          {total_loss && (
            <Cost
              title={host_loss ? "If all hosts are lost:" : "If the host is lost:"}
              cost={total_loss}
              tones={{ manual: "good" }}
            />
          )}
          {volumes?.map(({ pool, name, summary }) => (
            <span key={`${pool}/${name}`}>
              <strong>
                Volume {pool}/{name}:
              </strong>{" "}
              {summary}
            </span>
          ))}
          <Warnings texts={warnings} />
        </div>
      )}
    </Loaded>
  );
}

function Result({ instance }: { instance: Instance }): JSX.Element {
  return (
    <section class="stack" aria-label={instance.name}>
      <h3>{instance.name}</h3>
      <Costs from={useReport(instance)} />
    </section>
  );
}

/** The cluster comes first, so that a long list of instances cannot hide it. */
function Steps({ plan }: { plan: Plan }): JSX.Element {
  const steps = [...plan.steps].sort((a, b) => Number(a.instance !== "") - Number(b.instance !== ""));
  return (
    <>
      {steps.map(({ instance, config, effects, warnings }) => (
        <section key={instance} class="stack" aria-label={instance || "The whole cluster"}>
          <h3>{instance || "The whole cluster"}</h3>
          {effects.map((text) => (
            <p key={text}>{text}</p>
          ))}
          <Warnings texts={warnings} />
          <Tags names={Object.entries(config).map(([key, value]) => `${key}=${value || "(unset)"}`)} />
        </section>
      ))}
    </>
  );
}

interface PlanProps {
  targets: Instance[];
  undo?: boolean;
  options?: Options;
  children?: (plan?: Plan) => JSX.Element;
}

function PlanDialog({ targets, undo = false, options = {}, children }: PlanProps): JSX.Element {
  const names = targets.map(({ name }) => name);
  const project = targets[0]?.project ?? "";
  const subject = names.length === 1 ? names.join() : plural(names.length, "instance");
  const url = apiUrl(undo ? "/protection/undo" : "/protection", { project });
  const request = { ...options, instances: names };
  const [attempt, setAttempt] = useState(0);
  const [busy, setBusy] = useState(false);
  const preview = usePreview<Plan, ProtectInstancesRequest | UnprotectInstancesRequest>(url, request, attempt);
  const plan = preview.value;
  const running = useStore(operations).find(
    (one) => isRunning(one) && one.project === project && one.metadata?.protection_progress,
  );
  const submit = async (): Promise<void> => {
    setBusy(true);
    try {
      await change<ProtectInstancesRequest | UnprotectInstancesRequest>("POST", url, { ...request, plan_id: plan?.id });
    } finally {
      setBusy(false);
      setAttempt(attempt + 1);
    }
    openDialog(
      <Dialog title={`Protection of ${subject}`} wide>
        {targets.map((instance) => (
          <Result key={instance.name} instance={instance} />
        ))}
      </Dialog>,
    );
  };
  const flags = Object.entries(options)
    .filter(([, value]) => value)
    .map(([name, value]) => `--${name.replaceAll("_", "-")}${value === true ? "" : `=${String(value)}`}`);
  const words = [undo ? "unprotect" : "protect", ...names, ...flags, "--project", project];
  return (
    <Dialog
      title={undo ? `Unprotect ${subject}?` : `Protect ${subject}`}
      button={undo ? "Unprotect" : "Protect"}
      danger={undo}
      wide
      incomplete={!plan}
      command={`covey ${words.map(shellWord).join(" ")}`}
      submit={submit}
    >
      {children?.(plan)}
      {plan && <Steps plan={plan} />}
      {!plan && (preview.error ? <Notice tone="warn">{preview.error}</Notice> : <p>Planning…</p>)}
      {busy && running && <Progress operation={running} />}
    </Dialog>
  );
}

/** The key that each field of the form sets. */
const KEYS = {
  replicas: "replica.members",
  loss: "replica.schedule",
  delay: "cluster.healing_threshold",
  backups: "backups.schedule",
  target: "backups.target",
  keep: "backups.keep",
};
type FieldName = keyof typeof KEYS;

/** The values that a key has after the plan, given the present configuration of each instance or of the cluster. */
function plannedValues(
  plan: Plan,
  key: string,
  present: [instance: string, config?: Record<string, unknown>][],
): string[] {
  const changes = new Map(plan.steps.map(({ instance, config }) => [instance, config[key]]));
  return [...new Set(present.map(([name, config]) => changes.get(name) ?? String(config?.[key] ?? "")))];
}

function ProtectDialog({ targets, onlyReplicas }: { targets: Instance[]; onlyReplicas?: boolean }): JSX.Element {
  const [values, setValues] = useState({
    replicas: "",
    loss: "",
    delay: "",
    backups: onlyReplicas ? NONE : "",
    target: "",
    keep: "",
  });
  const control = (name: keyof typeof values) => ({
    value: values[name],
    onChange: (value: string) => setValues({ ...values, [name]: value }),
  });
  const noFailover = values.replicas === NONE;
  const noBackups = values.backups === NONE;
  const failover: Options = noFailover
    ? { no_failover: true }
    : { replicas: Number(values.replicas), max_loss: Number(values.loss), failover_after: Number(values.delay) };
  const backups: Options = noBackups
    ? { no_backups: true }
    : { backup_target: values.target, backup_schedule: values.backups, backup_keep: Number(values.keep) };
  const cluster = useResource<ServerInfo>(isAdministrator() ? apiUrl("") : "").value;
  // A plan shows what an empty field means only while that field is empty, so the answer is remembered.
  const meanings = useRef<Partial<Record<FieldName, string>>>({}).current;
  const meaning = (name: FieldName, plan?: Plan): string => {
    if (plan && !values[name] && (name !== "delay" || cluster)) {
      const found = plannedValues(
        plan,
        KEYS[name],
        name === "delay" ? [["", cluster?.config]] : targets.map((one) => [one.name, one.expanded_config]),
      );
      const [value = ""] = found;
      const text = value && (name === "backups" || name === "loss") ? describeSchedule(value) : value;
      meanings[name] = found.length > 1 ? "Each instance's own" : text || "Not set";
    }
    return meanings[name] ?? "Automatic";
  };
  const form = (plan?: Plan): JSX.Element => (
    <div class="fields">
      {isClustered() && (
        <Field
          label="Replicas for failover"
          choices={[
            ["", meaning("replicas", plan)],
            "1",
            "2",
            "3",
            ...(onlyReplicas ? [] : [[NONE, "No failover"] satisfies [string, string]]),
          ]}
          {...control("replicas")}
        />
      )}
      {isClustered() && !noFailover && (
        <Field
          label="Updates of the replicas"
          choices={[
            ["", meaning("loss", plan)],
            ["5", "Lose at most 5 s"],
            ["15", "Lose at most 15 s"],
            ["60", "Lose at most 1 min"],
            ["900", "Lose at most 15 min"],
          ]}
          {...control("loss")}
        />
      )}
      {isClustered() && isAdministrator() && !noFailover && (
        <Field label="Seconds until a failover" placeholder={meaning("delay", plan)} digits {...control("delay")} />
      )}
      {!onlyReplicas && (
        <Field
          label="Backups"
          choices={[
            ["", meaning("backups", plan)],
            ["@hourly", "Hourly"],
            ["@daily", "Daily"],
            ["@weekly", "Weekly"],
            [NONE, "No backups"],
          ]}
          {...control("backups")}
        />
      )}
      {!noBackups && (
        <>
          <Field
            label="Backup target"
            control={TargetInput}
            placeholder={meaning("target", plan)}
            {...control("target")}
          />
          <Field label="Backups to keep" placeholder={meaning("keep", plan)} digits {...control("keep")} />
        </>
      )}
    </div>
  );
  return (
    <PlanDialog targets={targets} options={{ ...failover, ...backups }}>
      {form}
    </PlanDialog>
  );
}

/** The instances must be in one project. */
export function ProtectButton({ targets }: { targets: Instance[] }): JSX.Element | null {
  const projects = [...new Set(targets.map(({ project }) => project))];
  return useWritable() && projects.every(operates) ? (
    <button
      type="button"
      disabled={projects.length !== 1}
      title={projects.length > 1 ? "Select instances of one project." : undefined}
      onClick={() => openDialog(<ProtectDialog targets={targets} />)}
    >
      Protect
    </button>
  ) : null;
}

/** The plan includes what replicas need to be of use, such as automatic failover. */
export function ReplicasButton({ instance }: { instance: Instance }): JSX.Element {
  return (
    <DialogButton label="Set replicas" primary>
      <ProtectDialog targets={[instance]} onlyReplicas />
    </DialogButton>
  );
}

export function ProtectionCard({ instance }: { instance: Instance }): JSX.Element {
  const report = useReport(instance);
  const undoable = useWritable() && report.value?.undoable;
  return (
    <Card
      title="Protection"
      actions={
        <>
          {undoable && (
            <button type="button" onClick={() => openDialog(<PlanDialog targets={[instance]} undo />)}>
              Unprotect
            </button>
          )}
          <ProtectButton targets={[instance]} />
        </>
      }
    >
      <Costs from={report} />
    </Card>
  );
}
