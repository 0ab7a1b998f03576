/**
 * Turns the commands that the server advises into buttons. A button that gives something up opens a dialog with the
 * plan and the question of its command. A command that needs a host's shell has no button.
 */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { AskButton } from "../../components/dialog";
import { Action } from "../../components/feedback";
import { useWritable } from "../../components/writable";
import { apiUrl, change, segments } from "../../data/api";
import { command } from "../../data/format";
import { instanceKey, instances } from "../../data/instances";
import { isDown, isOffline, members } from "../../data/session";
import { useStore } from "../../data/store";
import type { AdvisedAction } from "../../data/types";
import { sendTest } from "../alerts";
import { AddMemberButton } from "../cluster/cluster";
import { MaintenanceButton } from "../cluster/maintenance";
import { RebootButton } from "../cluster/reboot";
import { GiveUpButton, RemoveButton } from "../cluster/removal";
import { MoveButton } from "../instance/move";
import { setState, start } from "../instance/power";
import { CephRemovalButton } from "../storage/ceph";
import { RecreateButton } from "../storage/repair";
import { COPY_REMEDIES } from "./copies";
import { OBJECT_REMEDIES } from "./objects";
import { SETTING_REMEDIES } from "./settings";
import { type Remedy, type Subject, act, instanceTab, visit } from "./subject";

const OBJECTS_AT_FIRST = 4;
const KILLING = "The instance is killed, and loses the data that it has not written yet.";

function startRemedy({ found }: Subject): JSX.Element | undefined {
  return found && act("Start", `${found.name} was started.`, () => start(found));
}

function stopRemedy({ found, flags }: Subject): ReturnType<Remedy> {
  if (found?.status === "Stopped") {
    return act("Leave stopped", `${found.name} stays stopped.`, () => setState(found, "stop"));
  }
  return (
    found &&
    flags.includes("force") && (
      <AskButton
        label="Kill"
        title={`Kill ${found.name}?`}
        text={KILLING}
        danger
        submit={() => setState(found, "stop", { force: true })}
      />
    )
  );
}

function restartRemedy(subject: Subject): JSX.Element | undefined {
  const { found, flags } = subject;
  const force = flags.includes("force");
  if (!found || found.status === "Stopped") {
    return startRemedy(subject);
  }
  return (
    <AskButton
      label={force ? "Restart by force" : "Restart"}
      title={`Restart ${found.name}?`}
      text={force ? KILLING : undefined}
      danger={force}
      submit={() => setState(found, "restart", { force })}
    />
  );
}

function maintenanceRemedy(status: string): Remedy {
  return ({ member: name }) => {
    const member = members.value.find((one) => one.server_name === name);
    return member?.status === status && !isDown(member) && <MaintenanceButton member={member} />;
  };
}

function resumeRemedy({ member }: Subject): JSX.Element {
  return (
    <AskButton
      label="Stop waiting"
      title={`Stop waiting for ${member}?`}
      text="Its instances then fail over, and lose the changes that their replicas lack."
      danger
      command={() => command`cluster resume-failover ${member}`}
      submit={() => change("DELETE", apiUrl(segments`/cluster/members/${member}/suspension`))}
    />
  );
}

function objectOf({ instance, pool, volume }: Subject): string {
  return instance || (volume && `${pool}/${volume}`);
}

/** Other modules import this one in a cycle, so the tables are joined only when they are used. */
function remedies(): Record<string, Remedy> {
  return {
    ...COPY_REMEDIES,
    ...OBJECT_REMEDIES,
    ...SETTING_REMEDIES,
    start: startRemedy,
    stop: stopRemedy,
    restart: restartRemedy,
    console: instanceTab("Show the log", "logs"),
    logs: instanceTab("Show the log", "logs"),
    info: instanceTab("Show the instance", "summary"),
    move: ({ found, member }) => found && <MoveButton instance={found} target={member} />,
    "cluster evacuate": maintenanceRemedy("Online"),
    "cluster restore": maintenanceRemedy("Evacuated"),
    "cluster what-if": ({ member }) => visit("Show why", "cluster", "what-if", member),
    "cluster resume-failover": (subject) => subject.member && resumeRemedy(subject),
    "cluster reboot": ({ member }) => <RebootButton member={member || undefined} />,
    "cluster form": () => <AddMemberButton />,
    "cluster remove": ({ member, flags }) =>
      isOffline(member) && (
        <RemoveButton name={member} label={flags.includes("dry-run") ? "Show all copies" : `Remove ${member}`} />
      ),
    "cluster give-up": (subject) =>
      isOffline(subject.member) && (
        <GiveUpButton member={subject.member} project={subject.project} object={objectOf(subject)} />
      ),
    "storage info": ({ pool }) => pool && visit("Show what uses it", "storage", pool),
    "storage show": ({ pool }) => pool && visit("Show the pool", "storage", pool),
    "storage list": () => visit("Show the pools", "storage"),
    "storage create": ({ pool, member, flags }) =>
      flags.includes("recreate") && <RecreateButton pool={pool} member={member} />,
    "ceph status": () => visit("Show Ceph", "storage"),
    "ceph remove": ({ name }) => name && <CephRemovalButton osd={name} />,
    "ceph remove-host": ({ member }) => member && <CephRemovalButton host={member} />,
    "network show": ({ name }) => name && visit("Show the network", "networks", name),
    "operation list": () => visit("Show the operations", "activity", "operations"),
    "operation delete": ({ name }) =>
      name && (
        <AskButton
          label="Cancel the operation"
          title="Cancel the operation that blocks this work?"
          danger
          submit={() => change("DELETE", apiUrl(segments`/operations/${name}`))}
        />
      ),
    "warning list": () => visit("Show the warnings", "warnings"),
    "alert test": ({ name }) =>
      name ? <Action run={() => sendTest(name)}>Send a test</Action> : visit("Show the receivers", "alerts"),
    "acme renew": () => act("Order again", "The certificate was renewed.", () => change("POST", apiUrl("/acme/renew"))),
  };
}

function subjectOf(action: AdvisedAction, advice: string): Subject {
  const empty = { project: "", instance: "", pool: "", volume: "", member: "", backup_target: "", name: "" };
  const rest = { part: "", command_line: "", last_resort: false, flags: [], config: {} };
  const subject = { ...empty, ...rest, ...action, advice };
  const key = instanceKey({ project: subject.project, name: subject.instance });
  return { ...subject, found: instances.value.value?.get(key) };
}

function Buttons({ subjects }: { subjects: Subject[] }): JSX.Element {
  const table = remedies();
  return (
    <>
      {subjects.map((subject) => (
        <Button key={JSON.stringify({ ...subject, found: undefined, advice: "" })}>
          {table[subject.command]?.(subject)}
        </Button>
      ))}
    </>
  );
}

/** Its key keeps a busy button with its object when the advice changes. */
function Button({ children }: { children: ReturnType<Remedy> }): JSX.Element | null {
  return children || null;
}

/** A step about several objects has the same buttons for each, so each row names its object. */
function ButtonsByObject({ subjects }: { subjects: Subject[] }): JSX.Element {
  const [showsAll, setShowsAll] = useState(false);
  const groups = new Map<string, Subject[]>();
  for (const subject of subjects) {
    const object = objectOf(subject) || subject.member;
    const name = object && !["", "default"].includes(subject.project) ? `${subject.project}/${object}` : object;
    groups.set(name, [...(groups.get(name) ?? []), subject]);
  }
  const shown = [...groups].slice(0, showsAll ? undefined : OBJECTS_AT_FIRST);
  return (
    <span class="remedy-rows">
      {shown.map(([name, own]) => (
        <span key={name} class="actions" role="group" aria-label={name || "All objects"}>
          <span>{name}</span>
          <Buttons subjects={own} />
        </span>
      ))}
      {shown.length < groups.size && (
        <button type="button" onClick={() => setShowsAll(true)}>
          Show {groups.size - shown.length} more
        </button>
      )}
    </span>
  );
}

/** `advice` is the text that names the actions. */
export function Remedies(props: { actions?: AdvisedAction[]; advice: string }): JSX.Element | null {
  useStore(instances);
  useStore(members);
  // A new host needs "cluster form" on both sides, and one button stands for both.
  const keyOf = (action: AdvisedAction): string =>
    action.command === "cluster form" ? action.command : JSON.stringify(action);
  const unique = new Map(props.actions?.map((action) => [keyOf(action), action]));
  const subjects = [...unique.values()].map((action) => subjectOf(action, props.advice));
  const repeats = new Set(subjects.map((one) => one.command)).size < subjects.length;
  if (!useWritable()) {
    return null;
  }
  return repeats ? <ButtonsByObject subjects={subjects} /> : <Buttons subjects={subjects} />;
}
