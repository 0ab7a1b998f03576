/** The editor of schedules, with their retention and their backup target. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { apiUrl, change } from "../data/api";
import { ON_MEMBER } from "../data/backup_targets";
import { useResource } from "../data/resource";
import { viewsServer } from "../data/roles";
import {
  ALIASES,
  INTERVALS,
  type Schedule,
  WEEKDAYS,
  describeInterval,
  describeSchedule,
  formatSchedule,
  parseSchedule,
} from "../data/schedules";
import type {
  BackupTarget,
  Config,
  ServerInfo,
  UpdateInstanceRequest,
  UpdateServerRequest,
  UpdateStorageVolumeRequest,
} from "../data/types";
import { Expiry } from "./amounts";
import { Card, Facts } from "./basics";
import { AskButton, type ControlProps, type FieldSpec } from "./dialog";

type Choices = [string, string][];
export type ScheduleKeys = Record<string, FieldSpec & { choices?: Choices }>;

const KINDS: Choices = [
  ["minutes", "Every few minutes"],
  ["daily", "Daily at a set time"],
  ["weekly", "Weekly at a set time"],
  ["cron", "By a cron expression"],
];

function Options({ choices }: { choices: Choices }): JSX.Element {
  return (
    <>
      {choices.map(([id, text]) => (
        <option key={id} value={id}>
          {text}
        </option>
      ))}
    </>
  );
}

function TimeZone(): JSX.Element {
  const config = useResource<ServerInfo>(viewsServer() ? apiUrl("") : "").value?.config;
  return <small>{config ? ((config["core.timezone"] as string | undefined) ?? "UTC") : "cluster time"}</small>;
}

export function ScheduleInput({ attributes, label, placeholder = "", value, onChange }: ControlProps): JSX.Element {
  const [schedule, setSchedule] = useState(() => parseSchedule(value));
  const { kind } = schedule;
  const control = (part: keyof Schedule) => ({
    value: schedule[part],
    onInput: ({ currentTarget }: { currentTarget: { value: string } }): void => {
      const changed = { ...schedule, cron: value, [part]: currentTarget.value };
      setSchedule(changed);
      onChange(formatSchedule(changed));
    },
  });
  return (
    <span class="compound wraps">
      <select {...attributes} {...control("kind")}>
        <Options choices={[["", placeholder], ...Object.entries(ALIASES), ...KINDS]} />
      </select>
      {kind === "minutes" && (
        <select aria-label={`${label}: interval`} {...control("minutes")}>
          <Options choices={INTERVALS.map((minutes) => [minutes, describeInterval(minutes)])} />
        </select>
      )}
      {kind === "weekly" && (
        <select aria-label={`${label}: day`} {...control("weekday")}>
          <Options choices={WEEKDAYS.map((day, index) => [`${index}`, day])} />
        </select>
      )}
      {(kind === "daily" || kind === "weekly") && (
        <>
          <input type="time" required aria-label={`${label}: time`} {...control("time")} />
          <TimeZone />
        </>
      )}
      {kind === "cron" && (
        <input required aria-label={`${label}: expression`} placeholder="0 2 * * 1-5" {...control("cron")} />
      )}
    </span>
  );
}

/** Users without a role on the server cannot list the targets, so they type the name. */
export function TargetInput(props: ControlProps & { others?: Choices }): JSX.Element {
  const { attributes, placeholder = "", value, onChange, others = [] } = props;
  const known = useResource<BackupTarget[]>(viewsServer() ? apiUrl("/backup-targets", { recursion: 1 }) : "");
  const control = {
    ...attributes,
    value,
    onInput: (event: { currentTarget: { value: string } }) => onChange(event.currentTarget.value.trim()),
  };
  if (!viewsServer() || known.error) {
    return <input {...control} placeholder={placeholder} autocomplete="off" />;
  }
  const choices = new Map(known.value?.map(({ name, location }) => [name, `${name} (${location})`]));
  for (const [name, label] of others) {
    choices.set(name, label);
  }
  return (
    <select {...control}>
      <Options choices={[["", placeholder], ...(value && !choices.has(value) ? choices.set(value, value) : choices)]} />
    </select>
  );
}

function ScheduleTargetInput(props: ControlProps): JSX.Element {
  return <TargetInput {...props} others={[[ON_MEMBER, "The member's disk"]]} />;
}

const YES_OR_NO: Choices = [
  ["true", "Yes"],
  ["false", "No"],
];

export const SNAPSHOT_KEYS: ScheduleKeys = {
  "snapshots.schedule": { label: "Take snapshots", control: ScheduleInput, placeholder: "Not scheduled" },
  "snapshots.expiry": { label: "Keep snapshots for", control: Expiry, placeholder: "No limit" },
};

export function retentionKeys(prefix: string, usual: string): ScheduleKeys {
  return {
    [prefix]: { label: "Number of backups to keep", digits: true, placeholder: usual },
    [`${prefix}.daily`]: { label: "Daily backups to keep", digits: true, placeholder: "0" },
    [`${prefix}.weekly`]: { label: "Weekly backups to keep", digits: true, placeholder: "0" },
    [`${prefix}.monthly`]: { label: "Monthly backups to keep", digits: true, placeholder: "0" },
  };
}

export function backupKeys(unscheduled: string): ScheduleKeys {
  return {
    "backups.schedule": { label: "Create backups", control: ScheduleInput, placeholder: unscheduled },
    "backups.target": {
      label: "Backup target",
      control: ScheduleTargetInput,
      placeholder: "Default: the only target, or else the member's disk",
    },
    ...retentionKeys("backups.keep", "3"),
    "backups.snapshots": { label: "Include snapshots", choices: YES_OR_NO, placeholder: "Default: yes" },
  };
}

export const INSTANCE_BACKUP_KEYS: ScheduleKeys = {
  ...backupKeys("Not scheduled"),
  "backups.freeze": {
    label: "Freeze during a backup",
    hint: "The instance and its volumes then show one instant, even in pools without snapshots.",
    choices: YES_OR_NO,
    placeholder: "Default: yes",
  },
};

export function describeValue({ control, choices, placeholder }: ScheduleKeys[string], value?: string): string {
  if (!value) {
    return placeholder ?? "";
  }
  return control === ScheduleInput ? describeSchedule(value) : (new Map(choices).get(value) ?? value);
}

interface Props {
  /** For the dialog's title. */
  what: string;
  url: string;
  keys: ScheduleKeys;
  config: Config;
  /** With the values of the profiles. */
  expanded?: Config;
}

export function ScheduleButton({ what, url, keys, config, expanded = config }: Props): JSX.Element {
  const fieldOf = (key: string, spec: ScheduleKeys[string]): FieldSpec => {
    const initial = config[key] ?? "";
    const inherited = initial ? undefined : expanded[key];
    const placeholder = inherited ? `From a profile: ${describeValue(spec, inherited)}` : spec.placeholder;
    const choices = spec.choices && new Map([["", placeholder ?? ""], ...spec.choices]);
    if (choices && !choices.has(initial)) {
      choices.set(initial, initial);
    }
    return { ...spec, initial, placeholder, choices: choices && [...choices] };
  };
  // Only changed keys are sent, so that another user's change of the others stays. An empty value removes a key.
  const save = (values: Config): Promise<unknown> =>
    change<UpdateInstanceRequest | UpdateStorageVolumeRequest | UpdateServerRequest>("PATCH", url, {
      config: Object.fromEntries(Object.entries(values).filter(([key, value]) => value !== (config[key] ?? ""))),
    });
  return (
    <AskButton
      label="Set schedule"
      title={`Schedule the ${what}`}
      button="Save"
      fields={Object.fromEntries(Object.entries(keys).map(([key, spec]) => [key, fieldOf(key, spec)]))}
      submit={save}
    />
  );
}

export function ScheduleCard(props: Props & { title: string }): JSX.Element {
  const { title, keys, config, expanded = config } = props;
  const [main = ""] = Object.keys(keys); // without it, the defaults of the others have no effect
  return (
    <Card title={title} actions={<ScheduleButton {...props} />}>
      <Facts
        rows={Object.entries(keys)
          .filter(([key]) => key === main || key in expanded || (main in expanded && !key.includes(".keep.")))
          .map(([key, spec]) => [spec.label, describeValue(spec, expanded[key])])}
      />
    </Card>
  );
}
