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
import { isClustered, isDown, members } from "../data/session";
import { useStore } from "../data/store";
import type {
  CreateVolumeBackupRequest,
  Instance,
  RehearseBackupRequest,
  ServerInfo,
  StorageVolume,
  UpdateServerRequest,
} from "../data/types";
import { type VolumeName, volumeUrl } from "../data/volumes";
import { sendTest } from "./alerts";
import { backUpDatabase } from "./backups";
import { MaintenanceButton } from "./cluster/maintenance";
import { backUp } from "./instance/bulk";
import { updateReplicas } from "./instance/copies";
import { setState, start } from "./instance/power";
import { ReplicasButton } from "./instance/protect";

const FENCING =
  "This applies to all instances with replicas or on shared storage. To prevent two copies from running, a member " +
  "kills these instances if it is cut off from the cluster, or its daemon is not running, for almost that long.";

interface Subject {
  /** The words after the command's own. */
  words: string[];
  /** The condition's URL; empty if it concerns the cluster. */
  url: string;
  instance?: Instance;
}

function instanceAt(url: string): Instance | undefined {
  const { path, project } = parseApiUrl(url);
  const [kind, name = ""] = path;
  return kind === "instances" ? instances.value.value?.get(instanceKey({ project, name })) : undefined;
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

/** A volume without a target is backed up to that of its instance. */
async function backUpVolume(volume: VolumeName): Promise<unknown> {
  const { config, used_by: users } = await get<StorageVolume>(volumeUrl(volume));
  const configs = [config, ...users.map((url) => instanceAt(url)?.expanded_config)];
  const name = configs.map((one) => one?.["backups.target"]).find(Boolean);
  if (!name) {
    throw new Error(`The volume ${volume.name} has no backup target`);
  }
  return change<CreateVolumeBackupRequest>("POST", volumeUrl(volume, "/backups"), { target: { name } });
}

function backUpRemedy({ url, instance }: Subject): JSX.Element | undefined {
  const { path, project } = parseApiUrl(url);
  const [kind, pool = "", , , name] = path;
  if (kind === "storage-pools" && name) {
    return act("Back up now", `${name} was backed up.`, () => backUpVolume({ pool, project, name, location: "" }));
  }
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

function startRemedy({ instance }: Subject): JSX.Element | undefined {
  return instance && act("Start", `${instance.name} was started.`, () => start(instance));
}

function restartRemedy(subject: Subject): JSX.Element | undefined {
  const { instance, words } = subject;
  if (!instance || words.includes("--force")) {
    return undefined;
  }
  if (instance.status === "Stopped") {
    return startRemedy(subject);
  }
  return <AskButton label="Restart" title={`Restart ${instance.name}?`} submit={() => setState(instance, "restart")} />;
}

const REMEDIES: Record<string, (subject: Subject) => JSX.Element | false | undefined> = {
  start: startRemedy,
  stop: ({ instance }) =>
    instance?.status === "Stopped" &&
    act("Leave stopped", `${instance.name} stays stopped.`, () => setState(instance, "stop")),
  restart: restartRemedy,
  console: ({ instance }) => instance && visit("Show the log", "instances", instance.project, instance.name, "logs"),
  protect: ({ instance }) => instance && isClustered() && <ReplicasButton instance={instance} />,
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

/** `url` is that of the object which the advice concerns. */
export function Remedies({ advice, url }: { advice: string; url: string }): JSX.Element | null {
  useStore(instances);
  useStore(members);
  const instance = instanceAt(url);
  const buttons = Object.entries(REMEDIES).map(([command, remedy]) => {
    const rest = new RegExp(`"covey ${command}((?: [^"]*)?)"`).exec(advice)?.[1];
    return rest !== undefined && remedy({ words: rest.split(" ").slice(1), url, instance });
  });
  return useWritable() ? <>{buttons}</> : null;
}
