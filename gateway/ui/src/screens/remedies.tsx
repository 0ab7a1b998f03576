/**
 * Buttons for the remedies of a condition. The server's advice names them as commands. A command that can lose data,
 * such as a forced removal or a promotion, has no button.
 */
import type { JSX } from "preact";

import { AskButton } from "../components/dialog";
import { Action, notify } from "../components/feedback";
import { useWritable } from "../components/writable";
import { apiUrl, change, get, segments } from "../data/api";
import { instanceKey, instances } from "../data/instances";
import { link, parseApiUrl } from "../data/route";
import { isDown, members } from "../data/session";
import { useStore } from "../data/store";
import type { Instance, Problem, RehearseBackupRequest, ServerInfo, UpdateServerRequest, Warning } from "../data/types";
import { sendTest } from "./alerts";
import { backUpDatabase } from "./backups";
import { MaintenanceButton } from "./cluster/maintenance";
import { backUp } from "./instance/bulk";
import { updateReplicas } from "./instance/copies";
import { setState, start } from "./instance/power";
import { ReplicasButton } from "./instance/protect";

const FENCING =
  "This applies to all instances with replicas or on shared storage. So that none runs twice, a member kills them " +
  "when it has had no quorum, or no running daemon, for almost that long.";

interface Subject {
  /** The words after the command's own. */
  words: string[];
  /** The condition's URL; empty if it concerns the cluster. */
  url: string;
  instance?: Instance;
}

function act(label: string, done: string, run: () => Promise<unknown>): JSX.Element {
  return <Action run={() => run().then(() => notify(done))}>{label}</Action>;
}

function visit(label: string, ...path: string[]): JSX.Element {
  return (
    <a class="button" href={link(...path)}>
      {label}
    </a>
  );
}

async function backUpDatabaseToItsTarget(): Promise<unknown> {
  const { config } = await get<ServerInfo>(apiUrl(""));
  return backUpDatabase(config?.["backups.database.target"] as string);
}

function backUpRemedy({ url, instance }: Subject): JSX.Element | undefined {
  const target = instance?.expanded_config["backups.target"];
  if (instance && target) {
    return act("Back up now", `${instance.name} was backed up.`, () => backUp(instance, target));
  }
  return url ? undefined : act("Back up now", "The database was backed up.", backUpDatabaseToItsTarget);
}

function rehearsalRemedy({ instance }: Subject): JSX.Element | undefined {
  const target = instance?.expanded_config["backups.target"];
  if (!instance || !target) {
    return undefined;
  }
  const url = apiUrl(segments`/backup-targets/${target}/rehearse`, { project: instance.project });
  return act("Rehearse again", `The rehearsal of ${instance.name} has passed.`, () =>
    change<RehearseBackupRequest>("POST", url, { instance: instance.name }),
  );
}

function failoverRemedy({ words: [assignment = ""] }: Subject): JSX.Element | false {
  const [key = "", value = ""] = assignment.split("=");
  return (
    key === "cluster.healing_threshold" && (
      <AskButton
        label="Turn on failover"
        title={`Fail over after ${value} seconds?`}
        text={FENCING}
        submit={() => change<UpdateServerRequest>("PATCH", apiUrl(""), { config: { [key]: value } })}
      />
    )
  );
}

const REMEDIES: Record<string, (subject: Subject) => JSX.Element | false | undefined> = {
  start: ({ instance }) => instance && act("Start", `${instance.name} was started.`, () => start(instance)),
  stop: ({ instance }) =>
    instance?.status === "Stopped" &&
    act("Leave stopped", `${instance.name} stays stopped.`, () => setState(instance, "stop")),
  restart: ({ instance, words }) =>
    instance &&
    !words.includes("--force") && (
      <AskButton label="Restart" title={`Restart ${instance.name}?`} submit={() => setState(instance, "restart")} />
    ),
  console: ({ instance }) => instance && visit("Show the log", "instances", instance.project, instance.name, "logs"),
  protect: ({ instance }) => instance && <ReplicasButton instance={instance} />,
  "replica update": ({ instance }) =>
    instance &&
    act("Update replicas", `The replicas of ${instance.name} were updated.`, () => updateReplicas(instance)),
  "cluster restore": ({ words: [name] }) => {
    const member = members.value.find((one) => one.server_name === name);
    return member?.status === "Evacuated" && !isDown(member) && <MaintenanceButton member={member} />;
  },
  "cluster what-if": ({ words: [name = ""] }) => visit("What if", "cluster", "what-if", name),
  "config set": failoverRemedy,
  "backup create": backUpRemedy,
  "backup rehearse": rehearsalRemedy,
  "backup verify": () => visit("Show the targets", "backups"),
  "alert test": ({ words: [name] }) =>
    name ? <Action run={() => sendTest(name)}>Send a test</Action> : visit("Show the receivers", "alerts"),
  "acme renew": () => act("Order again", "The certificate was renewed.", () => change("POST", apiUrl("/acme/renew"))),
};

export function Remedies({ condition }: { condition: Problem | Warning }): JSX.Element | null {
  const { fix = "", entity_url: url } = condition;
  const {
    path: [kind, name = ""],
    project,
  } = parseApiUrl(url);
  const all = useStore(instances).value;
  const instance = kind === "instances" ? all?.get(instanceKey({ project, name })) : undefined;
  useStore(members);
  const buttons = Object.entries(REMEDIES).map(([command, remedy]) => {
    const rest = new RegExp(`"covey ${command}((?: [^"]*)?)"`).exec(fix)?.[1];
    return rest !== undefined && remedy({ words: rest.split(" ").slice(1), url, instance });
  });
  return useWritable() ? <>{buttons}</> : null;
}
